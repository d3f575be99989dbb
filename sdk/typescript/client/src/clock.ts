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

  /** The cluster's time, if nodes tell it. */
  get nowMs(): number | undefined {
    return this.#last?.time ? Math.floor(this.#last.time + this.#last.age.ms) : undefined;
  }

  /** A UUIDv7, which nodes never run twice. Without their time, it is a UUIDv4. */
  newKey(): string {
    // Pages without TLS have no crypto.randomUUID.
    const bytes = crypto.getRandomValues(new Uint8Array(15));
    const random = Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
    const now = this.nowMs;
    const start = now ? `${now.toString(16).padStart(12, "0")}7` : `${random.slice(18)}4`;
    const digits = `${start}${random.slice(0, 3)}8${random.slice(3, 18)}`;
    return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }
}
