// `crypto`, with the random numbers of the call.

const { random } = __balsa;

/** Hexadecimal digits: a 1, which keeps leading zeros, and twelve random ones. */
const digits = (): string => (2 ** 48 + Math.floor(random() * 2 ** 48)).toString(16);

export const crypto = {
  randomUUID(): string {
    const a = digits();
    const b = digits();
    const variant = "89ab".charAt(random() * 4);
    const middle = `${a.slice(9)}-4${b.slice(1, 4)}-${variant}${b.slice(4, 7)}`;
    return `${a.slice(1, 9)}-${middle}-${digits().slice(1)}`;
  },

  // Libraries would make keys from it.
  getRandomValues(): never {
    throw new Error(
      "a module has no secret random numbers: use crypto.randomUUID() or Math.random(), " +
        "and make secrets in the client",
    );
  },
};
