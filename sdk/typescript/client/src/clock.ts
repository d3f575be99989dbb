// Idempotency keys with the cluster's time, since that of this device may be wrong.

/** Measures by both clocks: one stands still while a device sleeps, and the other can be set. */
export class Stopwatch {
  readonly #wall = Date.now();
  readonly #steady = performance.now();

  get ms(): number {
    return Math.max(Date.now() - this.#wall, performance.now() - this.#steady);
  }

  get isExact(): boolean {
    return Math.abs(Date.now() - this.#wall - (performance.now() - this.#steady)) < 1000;
  }
}

/** After this long, the device's clock may have drifted. */
const TRUSTED_MS = 3_600_000;

export class Clock {
  #last: { time: number; age: Stopwatch } | undefined;

  /** Notes the time of a response, or that it has none. A proxy's error erases no known time. */
  read(headers: Headers): void {
    // The header has whole seconds. Rounded down, a new key could be as old as a short window.
    const time = Date.parse(headers.get("date") ?? "") + 1000;
    if (time || !this.isRead) this.#last = { time, age: new Stopwatch() };
  }

  forget(): void {
    this.#last = undefined;
  }

  get isRead(): boolean {
    return this.#last !== undefined && this.#last.age.isExact && this.#last.age.ms < TRUSTED_MS;
  }

  /** A UUIDv7. If nodes tell no time, it has the device's, and is refused if that is far off. */
  newKey(): string {
    const now = this.#last?.time ? Math.floor(this.#last.time + this.#last.age.ms) : Date.now();
    // Pages without TLS have no crypto.randomUUID.
    const bytes = crypto.getRandomValues(new Uint8Array(9));
    const random = Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
    const digits = `${now.toString(16).padStart(12, "0")}7${random.slice(0, 3)}8${random.slice(3)}`;
    return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }
}

/** Whether nodes can tell the age of this key. Any other runs again once they have forgotten it. */
export function hasTime(key: string): boolean {
  return /^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/i.test(key);
}
