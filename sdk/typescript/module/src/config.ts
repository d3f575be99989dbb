import { Status } from "./status.ts";

interface Allowed {
  min?: number;
  max?: number;
}

/** A module's settings. One that is unset is `undefined`; a wrong one throws INVALID_ARGUMENT. */
export class Config {
  readonly #rows: string[][];

  constructor(rows: string[][]) {
    this.#rows = rows;
  }

  get(name: string): string | undefined {
    for (const row of this.#rows) if (row[0] === name) return row[1];
    return undefined;
  }

  number(name: string, allowed?: Allowed): number | undefined {
    const text = this.get(name);
    if (text === undefined) return undefined;
    const number = Number(text);
    if (!Number.isFinite(number) || text.trim() === "") throw this.#wrong(name, "a number");
    if (number < (allowed?.min ?? number)) throw this.#wrong(name, `at least ${allowed?.min}`);
    if (number > (allowed?.max ?? number)) throw this.#wrong(name, `at most ${allowed?.max}`);
    return number;
  }

  integer(name: string, allowed?: Allowed): number | undefined {
    const number = this.number(name, allowed);
    if (number === undefined || Number.isSafeInteger(number)) return number;
    throw this.#wrong(name, Number.isInteger(number) ? "between -2^53 and 2^53" : "an integer");
  }

  boolean(name: string): boolean | undefined {
    const text = this.get(name);
    if (text === undefined) return undefined;
    if (text !== "true" && text !== "false") throw this.#wrong(name, "true or false");
    return text === "true";
  }

  /** Throws if there is a setting with another name than these. */
  expectOnly(names: readonly string[]): void {
    for (const [name = ""] of this.#rows) {
      if (!names.includes(name)) {
        throw Status.invalidArgument(`config.${name} is unknown; there are: ${names.join(", ")}`);
      }
    }
  }

  #wrong(name: string, wanted: string): Status {
    return Status.invalidArgument(`config.${name} is "${this.get(name)}": it must be ${wanted}`);
  }
}
