// `localeCompare`, as in en-US.

import { refuse } from "./absent.ts";

const { collate } = __balsa;

/** Unlike other letters with an accent, й has a place of its own. */
function decompose(text: string): string {
  const parts = text.normalize("NFD");
  if (!parts.includes("\u0306")) return parts;
  return parts.replace(/[иИ][\u0300-\u036f]+/g, (letter) => {
    const whole = letter.normalize("NFC");
    return /^[йЙ]/.test(whole) ? whole : letter;
  });
}

export function localeCompare(this: unknown, other: unknown): number {
  const order = collate(String(this), String(other), decompose);
  if (typeof order === "number") return order;
  const cause = `localeCompare() in a module does not know the place of ${JSON.stringify(order)}`;
  refuse(new RangeError(`${cause}: compare with < and >, or sort in the client`));
}
