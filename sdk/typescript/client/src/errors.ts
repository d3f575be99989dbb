// The errors of nodes, and what they advise.

import { BinaryReader, WireType, base64Decode } from "@bufbuild/protobuf/wire";
import { Code, ConnectError } from "@connectrpc/connect";

/** A command may have been applied, or may still be. `cause` is the last failure. */
export class OutcomeUnknownError extends ConnectError {
  /**
   * To learn the outcome, send the same request with this `idempotency-key` within a day, and
   * with `reliable` before a later command has run. Only a response or the module's error settles
   * the outcome: a call with a given key ends with this error after any other failure, unless that
   * is `KEY_REUSED` and no attempt of the call is in doubt.
   */
  readonly key: string;
  /**
   * Whether the cluster knows that the command has succeeded, so that only its response is lost.
   * With `reliable`, that happens to a response above 16 KiB after two minutes offline.
   */
  readonly hasSucceeded: boolean;

  constructor(key: string, cause: ConnectError) {
    const hasSucceeded = reportsSuccess(cause);
    const message = hasSucceeded
      ? `response lost: the command with the key ${key} has succeeded`
      : `outcome unknown: the command with the key ${key} may have been applied`;
    super(`${message}: ${cause.rawMessage}`, Code.Unknown, cause.metadata, undefined, cause);
    this.key = key;
    this.hasSucceeded = hasSucceeded;
  }

  // The inherited test accepts every ConnectError.
  static override [Symbol.hasInstance](value: unknown): boolean {
    return value instanceof ConnectError && "key" in value;
  }
}

/** The reason of a node's error, such as `NOT_ALLOWED`. Errors of modules have none. */
export function reasonOf(error: unknown): string | undefined {
  return error instanceof ConnectError ? text(errorInfo(error), 1) || undefined : undefined;
}

export const CLOSED = new ConnectError("this cluster is closed", Code.Canceled);

export type Advice = "safe" | "same-key" | "never";

const failedLinks = new WeakMap<ConnectError, Advice>();

/** A failure on the way to a node, or back. */
export function linkError(message: string, advice: Advice = "same-key"): ConnectError {
  const error = new ConnectError(message, Code.Unavailable);
  failedLinks.set(error, advice);
  return error;
}

export function adviceOf(error: ConnectError): Advice {
  const advice = failedLinks.get(error) ?? fact(error, "retry");
  return advice === "safe" || advice === "same-key" ? advice : "never";
}

/** Whether a node reports that an earlier attempt has succeeded, and that its response is gone. */
function reportsSuccess(error: ConnectError): boolean {
  return fact(error, "outcome") === "succeeded";
}

/** A value in the metadata of a node's `ErrorInfo`; empty if there is none. */
function fact(error: ConnectError, name: string): string {
  const entry = fields(errorInfo(error), 3).find((entry) => text(entry, 1) === name);
  return text(entry, 2);
}

export interface JsonError {
  code: string;
  message?: string;
  details?: { type: string; value: string }[];
}

export function errorFromJson(json: JsonError, metadata: Headers): ConnectError {
  const name = json.code.replace(/(?:^|_)(.)/g, (_, letter: string) => letter.toUpperCase());
  const error = new ConnectError(json.message ?? "", Code[name as keyof typeof Code], metadata);
  error.details = (json.details ?? []).map((it) => ({ ...it, value: base64Decode(it.value) }));
  return error;
}

/** `status` is an encoded google.rpc.Status. */
export function errorFromStatus(code: Code, message: string, status: Uint8Array): ConnectError {
  const error = new ConnectError(message, code);
  error.details = fields(status, 3).map((any) => ({
    type: text(any, 1).replace(/.*\//, ""),
    value: fields(any, 2)[0] ?? new Uint8Array(),
  }));
  return error;
}

function errorInfo({ details }: ConnectError): Uint8Array | undefined {
  return details
    .flatMap((it) => ("type" in it && it.type === "google.rpc.ErrorInfo" ? [it.value] : []))
    .find((info) => text(info, 2) === "balsa");
}

/** The strings or messages in the field with this number. */
export function fields(message: Uint8Array | undefined, number: number): Uint8Array[] {
  const reader = new BinaryReader(message ?? new Uint8Array());
  const found = [];
  try {
    while (reader.pos < reader.len) {
      const [field, type] = reader.tag();
      if (field === number && type === WireType.LengthDelimited) found.push(reader.bytes());
      else reader.skip(type, field);
    }
  } catch {
    // A module's details can be any bytes. Its code and message still count.
    return [];
  }
  return found;
}

function text(message: Uint8Array | undefined, number: number): string {
  return new TextDecoder().decode(fields(message, number)[0]);
}
