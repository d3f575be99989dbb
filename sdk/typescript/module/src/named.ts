/** Names with any number of values each: claims, or metadata. */
export class Named {
  readonly #rows: string[][];

  constructor(rows: string[][]) {
    this.#rows = rows;
  }

  /** The first value with this name. */
  get(name: string): string | undefined {
    return this.#rows.find((row) => row[0] === name)?.[1];
  }

  /** All values with this name. */
  values(name: string): string[] {
    return this.#rows.flatMap((row) => (row[0] === name ? row.slice(1) : []));
  }
}
