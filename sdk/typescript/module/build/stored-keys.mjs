// @ts-check
// Stops the build of a project whose stored keys may have the results of an earlier SDK. The check
// is in the SDK, because npm can update the SDK while `balsa` stays as it is.

import { readFileSync } from "node:fs";

/** Throws unless the project in the current directory says that its keys fit this SDK. */
export function checkStoredKeys() {
  // Trimming removes a byte order mark.
  /** @type {{ balsa?: { since?: unknown, edition?: unknown } | null }} */
  const { balsa } = JSON.parse(readFileSync("package.json", "utf8").trimStart());
  if (balsa?.since === "0.6.0" || balsa?.edition === 3 || balsa?.edition === 4) return;

  const advice = readFileSync(new URL("stored-keys.txt", import.meta.url), "utf8");
  throw new Error(`the new SDK could change keys that this module has stored; ${advice}`);
}
