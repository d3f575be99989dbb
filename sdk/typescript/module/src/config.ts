import { native } from "./runtime.ts";
import { Status } from "./status.ts";

interface Allowed {
  min?: number;
  max?: number;
}

/** A module's settings. One that is unset is `undefined`; a wrong one throws INVALID_ARGUMENT. */
export class Config {
  /** The setting as text. */
  readonly get: (name: string) => string | undefined = native.setting;
  /** The setting as a whole number, optionally within `{ min, max }`. */
  readonly integer: (name: string, allowed?: Allowed) => number | undefined = native.integerSetting;

  /** The setting as a finite number, optionally within `{ min, max }`. */
  number(name: string, allowed?: Allowed): number | undefined {
    const text = this.get(name);
    if (text === undefined) return undefined;
    const number = Number(text);
    if (!Number.isFinite(number) || text.trim() === "") throw this.#wrong(name, "a number");
    if (number < (allowed?.min ?? number)) throw this.#wrong(name, `at least ${allowed?.min}`);
    if (number > (allowed?.max ?? number)) throw this.#wrong(name, `at most ${allowed?.max}`);
    return number;
  }

  /** The setting as `true` or `false`. */
  boolean(name: string): boolean | undefined {
    const text = this.get(name);
    if (text === undefined) return undefined;
    if (text !== "true" && text !== "false") throw this.#wrong(name, "true or false");
    return text === "true";
  }

  /** Throws if there is a setting with another name than these. */
  expectOnly(names: readonly string[]): void {
    for (const [name = ""] of native.config()) {
      if (!names.includes(name)) {
        throw Status.invalidArgument(`config.${name} is unknown; there are: ${names.join(", ")}`);
      }
    }
  }

  #wrong(name: string, wanted: string): Status {
    return Status.invalidArgument(`config.${name} is "${this.get(name)}": it must be ${wanted}`);
  }
}
