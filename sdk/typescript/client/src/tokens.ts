// Bearer tokens, and whose they are.

import { base64Decode } from "@bufbuild/protobuf/wire";
import { Code, ConnectError } from "@connectrpc/connect";
import { linkError } from "./errors.ts";
import type { ClusterOptions } from "./options.ts";

type Provider = NonNullable<ClusterOptions["token"]>;

const retriedErrors = new WeakSet<ConnectError>();

export async function tokenOf(token: Provider, isRefused: boolean): Promise<string | undefined> {
  try {
    return await token(isRefused);
  } catch (cause) {
    if (cause instanceof ConnectError && retriedErrors.has(cause)) throw cause;
    const message = `cannot get a token: ${ConnectError.from(cause).rawMessage}`;
    throw new ConnectError(message, Code.Unauthenticated, undefined, undefined, cause);
  }
}

/** A provider whose errors end no call. It may need the network, or a user who signs in again. */
export function retried(token: Provider): Provider {
  return async (isRefused) => {
    try {
      return await token(isRefused);
    } catch (cause) {
      const error = linkError(`cannot get a token: ${ConnectError.from(cause).rawMessage}`, "safe");
      retriedErrors.add(error);
      throw error;
    }
  };
}

/**
 * Keeps to the user of the first token, even if the provider goes on to the next one. If there is
 * none at first, that is the user of the `earlier` token.
 */
export function ofOneUser(token: Provider, isStrict = false, earlier?: string): Provider {
  let kept: { bearer: string | undefined } | undefined;
  return async (isRefused) => {
    let bearer;
    try {
      bearer = await token(isRefused);
    } catch (error) {
      if (earlier) kept ??= { bearer: earlier };
      throw error;
    }
    kept ??= { bearer };
    const user = userOf(kept.bearer);
    // Nothing tells whose an opaque token is, so it is replaced only if it must be.
    if (user ? user === userOf(bearer) : isRefused && !isStrict) kept = { bearer };
    else if (isRefused && bearer !== kept.bearer) {
      throw new Error(`the ${user ? "user" : "token"} has changed since the command was called`);
    }
    return kept.bearer;
  };
}

/** The issuer and the subject of a JWT. */
function userOf(bearer: string | undefined): string | undefined {
  try {
    const claims = new TextDecoder().decode(base64Decode(bearer?.split(".")[1] ?? ""));
    const { iss, sub } = JSON.parse(claims) as Record<string, unknown>;
    return sub === undefined ? undefined : JSON.stringify([iss, sub]);
  } catch {
    return undefined;
  }
}
