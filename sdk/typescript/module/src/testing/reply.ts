// The replies of `balsa module host`.

import { Buffer } from "node:buffer";
import { Code, Status } from "../status.ts";

/** Where fuel has gone. */
export interface Profile {
  /** A line for each function, the costliest first. */
  table: string;
  /** Folded stacks, which speedscope and inferno show as a flame graph. */
  folded: string;
}

/** docs/reference/sdks.md#replies lists all members. */
export interface Reply {
  code?: string;
  message?: string;
  details?: { type: string; value_base64: string }[];
  response_base64?: string;
  messages_base64?: string[];
  stream?: number;
  headers?: Record<string, string | string[]>;
  trailers?: Record<string, string | string[]>;
  fuel?: number;
  profile?: Profile;
  logs?: string[];
  errors?: string[];
  warnings?: string[];
  time_ms?: number;
  failed?: string;
  error?: string;
  [member: string]: unknown;
}

export const toBase64 = (data: Uint8Array | string): string => Buffer.from(data).toString("base64");
export const fromBase64 = (text = ""): Uint8Array => new Uint8Array(Buffer.from(text, "base64"));

/** Such as `NOT_FOUND`. */
export function nameOf(code: Code): string | undefined {
  const name = Object.entries(Code).find((entry) => entry[1] === code)?.[0];
  return name?.replace(/\B[A-Z]/g, "_$&").toUpperCase();
}

/** The error of a call or an activation. */
export function statusOf({ code = "OK", message = "", details = [] }: Reply): Status | undefined {
  if (code === "OK") return undefined;
  return new Status(
    Object.values(Code).find((known) => nameOf(known) === code) ?? Code.Unknown,
    message,
    details.map((detail) => ({ typeUrl: detail.type, value: fromBase64(detail.value_base64) })),
  );
}

export function accepted(reply: Reply): Reply {
  const status = statusOf(reply);
  if (status) throw status;
  return reply;
}
