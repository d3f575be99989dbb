/* eslint-disable @typescript-eslint/no-unsafe-declaration-merging -- see `Status` */

import { type Init, type MessageType, decode, encode } from "./message.ts";

/** The error codes of gRPC. */
export const Code = {
  Cancelled: 1,
  Unknown: 2,
  InvalidArgument: 3,
  DeadlineExceeded: 4,
  NotFound: 5,
  AlreadyExists: 6,
  PermissionDenied: 7,
  ResourceExhausted: 8,
  FailedPrecondition: 9,
  Aborted: 10,
  OutOfRange: 11,
  Unimplemented: 12,
  Internal: 13,
  Unavailable: 14,
  DataLoss: 15,
  Unauthenticated: 16,
} as const;
export type Code = (typeof Code)[keyof typeof Code];

interface Detail {
  readonly typeUrl: string;
  readonly value: Uint8Array;
}

const { captureStackTrace } = (typeof __balsa === "undefined" ? Error : {}) as {
  captureStackTrace?: (error: object) => void;
};
const NO_DETAILS: readonly Detail[] = Object.freeze([]);

/**
 * An error for the caller. If a command throws one, all that it has done is undone.
 *
 * It is an `Error`, but inside a module it has no trace, which would cost more than most commands.
 */
export class Status {
  declare readonly code: Code;
  declare readonly details: readonly Detail[];

  constructor(code: Code, message: string, details: readonly Detail[] = NO_DETAILS) {
    this.code = code;
    this.message = message;
    if (details !== NO_DETAILS) this.details = details;
    captureStackTrace?.(this);
  }

  /** Returns a copy with one more detail, such as one of `google/rpc/error_details.proto`. */
  withDetail<T>(type: MessageType<T>, detail: NoInfer<Init<T>>): Status {
    const packed = { typeUrl: `type.googleapis.com/${type.typeName}`, value: encode(type, detail) };
    return new Status(this.code, this.message, [...this.details, packed]);
  }

  /** The first detail of this type. In a test, use `host.detail`. */
  detail<T>(type: MessageType<T>): T | undefined {
    const bytes = detailOf(this, type);
    return bytes && decode(type, bytes);
  }

  /** The request is invalid, regardless of the state. */
  static invalidArgument(message: string): Status {
    return new Status(Code.InvalidArgument, message);
  }

  /** The requested entity does not exist. */
  static notFound(message: string): Status {
    return new Status(Code.NotFound, message);
  }

  /** The entity to create already exists. */
  static alreadyExists(message: string): Status {
    return new Status(Code.AlreadyExists, message);
  }

  /** The caller lacks a permission. */
  static permissionDenied(message: string): Status {
    return new Status(Code.PermissionDenied, message);
  }

  /** A limit or quota is exceeded. */
  static resourceExhausted(message: string): Status {
    return new Status(Code.ResourceExhausted, message);
  }

  /** The state does not allow the operation. */
  static failedPrecondition(message: string): Status {
    return new Status(Code.FailedPrecondition, message);
  }

  /** The operation conflicts with another one. The caller should start again. */
  static aborted(message: string): Status {
    return new Status(Code.Aborted, message);
  }

  /** A value is beyond the valid range. */
  static outOfRange(message: string): Status {
    return new Status(Code.OutOfRange, message);
  }

  /** The module does not support the operation. */
  static unimplemented(message: string): Status {
    return new Status(Code.Unimplemented, message);
  }

  /** The module has a bug. */
  static internal(message: string): Status {
    return new Status(Code.Internal, message);
  }

  /** It may work later, but only with a new idempotency key. */
  static unavailable(message: string): Status {
    return new Status(Code.Unavailable, message);
  }

  /** Stored data is invalid. */
  static dataLoss(message: string): Status {
    return new Status(Code.DataLoss, message);
  }

  /** The caller is not authenticated. */
  static unauthenticated(message: string): Status {
    return new Status(Code.Unauthenticated, message);
  }
}
// eslint-disable-next-line @typescript-eslint/no-empty-object-type -- the type of the next line
export interface Status extends Error {}
Object.setPrototypeOf(Status.prototype, Error.prototype);
Object.assign(Status.prototype, { name: "Status", details: NO_DETAILS });

export function detailOf(status: Status, type: MessageType<unknown>): Uint8Array | undefined {
  return status.details.find(({ typeUrl }) => typeUrl.endsWith(`/${type.typeName}`))?.value;
}
