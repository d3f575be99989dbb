// What JavaScript can do in a module: each thing gives the result of Node.js, or an error.

import { beforeAll, describe, expect, test } from "vitest";
import { host, inside, project } from "./host.ts";
import { libraries } from "./src/libraries.ts";

process.env.TZ = "UTC";

async function expectAsNode(run: (scope: typeof libraries) => unknown) {
  expect(await inside(run)).toEqual(run(libraries));
}

const errorOf = (code: string) => inside<string>(`({ errorOf }) => errorOf(() => { ${code} })`);

test("top-level code has no time, randomness or state", async () => {
  const errors = await inside(({ atTopLevel }) => atTopLevel);
  expect(errors).toEqual(Array(7).fill(expect.stringMatching(/top.level/)));
});

test("a change to a global ends with its call", async () => {
  for (let i = 0; i < 3; i++) expect(await inside(({ counter }) => ++counter.calls)).toBe(1);
});

test("the time is that of the log, in UTC", async () => {
  await host.advance(86_400_123);
  const found = await inside(() => [Date.now(), +new Date(), Date(), new Date().getHours()]);
  const text = "Fri Jan 02 2026 00:00:00 GMT+0000 (Coordinated Universal Time)";
  expect(found).toEqual([host.nowMs, host.nowMs, text, 0]);
});

test("dates work as usual", () =>
  expectAsNode(() => {
    class Day extends Date {}
    return [
      [new Day() instanceof Day, new Day(5) instanceof Date, new Date().constructor === Date],
      [+new Date(2026, 6, 1, 12), +new Date("2026-07-01T12:00"), +new Date(undefined as never)],
      [Date.UTC(2026, 0), Date.parse("2026-01-01T00:00+02:00"), Date.name, Date.length],
      ["2026-00-10", "2026-03-00", "2026-13-01", "2026-01-01"].map(Date.parse),
      JSON.stringify(new Day(0)),
    ];
  }));

test("random numbers differ between calls, and are the same in a replay", async () => {
  const draw = () => inside(({ random }) => [random(), Math.random(), Math.random()]);
  await host.run({ mark: true });
  const numbers = [...(await draw()), ...(await draw())];
  expect(new Set(numbers.filter((it) => it >= 0 && it < 1)).size).toBe(6);
  await host.run({ reset: true });
  expect(await draw()).toEqual(numbers.slice(0, 3));
});

test("a UUID has version 4, and all its other digits vary", async () => {
  const ids = await inside(() => Array.from({ length: 200 }, () => crypto.randomUUID()));
  const seen = (at: number) => [...new Set(ids.map((id) => id[at]))].sort().join("");
  const digits: Record<string, string> = { x: "0123456789abcdef", y: "89ab", $: "" };
  const form = [..."xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx$"];
  expect(form.map((_, at) => seen(at))).toEqual(form.map((it) => digits[it] ?? it));
});

test.each([
  ["(1234.5).toLocaleString('de')", "no locales"],
  ["(1).toLocaleString(undefined, { style: 'percent' })", "no locales"],
  ["1n.toLocaleString('de')", "no locales"],
  ["[1].toLocaleString('de')", "no locales"],
  ["Uint8Array.of(1).toLocaleString('de')", "no locales"],
  ["new Date().toLocaleString('de')", "no locale de"],
  ["new Date().toLocaleDateString(undefined, { timeZone: 'Asia/Tokyo' })", "balsa-sdk/time-zones"],
  ["new Date().toLocaleTimeString('de')", "no locale de"],
  ["new Date().toLocaleDateString('sv', { weekday: 'long' })", "in the client"],
  ["/(a)/.test('a'); RegExp.$1", "exec()"],
  ["crypto.subtle.digest('SHA-256', new Uint8Array(1))", "node:crypto"],
  ["'I'.toLocaleLowerCase('tr')", "no locales"],
  ["'i'.toLocaleUpperCase('tr')", "no locales"],
  ["'ä'.localeCompare('z', 'sv')", "no locales"],
  ["'10'.localeCompare('9', undefined, { numeric: true })", "no locales"],
  ["new Intl.NumberFormat()", "Intl is not defined"],
  ["fetch('/')", "send an effect"],
  ["setTimeout(() => {})", "declare a timer"],
  ["setInterval(() => {})", "declare a timer"],
  ["queueMicrotask(() => {})", "synchronous"],
  ["crypto.getRandomValues(new Uint8Array(1))", "reads the log can reproduce"],
  ["new TextDecoder('latin1')", "only UTF-8"],
  ["new TextDecoder().decode(new Uint8Array(1), { stream: true })", "join its bytes"],
  ["Buffer.from('a')", "use a Uint8Array"],
  ["new Intl.DateTimeFormat()", 'import "balsa-sdk/time-zones"'],
])("%s fails the call, also if its error is caught", async (code, text) => {
  await expect(errorOf(code)).rejects.toThrow(text);
});

test("code can test for what is absent", async () => {
  const found = await inside(() => [typeof Intl, typeof Buffer, globalThis.Intl?.Collator]);
  expect(found).toEqual(["undefined", "undefined", undefined]);
});

test.each([
  ["performance.now()", "performance is not defined"],
  ["window.name", "window is not defined"],
  ["new TextDecoder().decode('a')", "takes bytes"],
  ["new TextDecoder('utf-8', { fatal: true }).decode(Uint8Array.of(255))", "TypeError"],
  ["structuredClone({ run() {} })", "DataCloneError: a function cannot be cloned"],
  ["structuredClone(new WeakMap())", "DataCloneError: a WeakMap cannot be cloned"],
])("%s throws", async (code, text) => {
  expect(await errorOf(code)).toContain(text);
});

test.each([
  ["return Promise.resolve({})", /promise/],
  ["Promise.resolve().then(() => {})", /promise/],
  ["[1].forEach(async () => { await 1 })", /promise/],
  ["[1].forEach(async () => { throw new Error('unseen') })", /unseen/],
  ["it.url.safeParse('https://example.com')", /has no URL/],
  ["if (!it.url.safeParse('https://example.com').success) throw it.Status.aborted('')", /no URL/],
])("%s fails the call", async (code, error) => {
  await expect(inside(`(it) => { it.words.set(it.ctx, "a", ""); ${code} }`)).rejects.toThrow(error);
  expect(await host.rows("environment", "words")).toEqual([]);
});

test("text is encoded and decoded as usual", () =>
  expectAsNode(() => {
    const bytes = new TextEncoder().encode("\ufeffa\0é😀\ud83d.");
    const broken = Uint8Array.of(0xf0, 0x9f, 97, 0xed, 0xa0, 0x80, 0xc0, 0x80);
    const inputs = [bytes, bytes.buffer, new DataView(bytes.buffer, 3, 3), broken, undefined];
    return [
      [bytes, new TextEncoder().encode()],
      inputs.map((input) => new TextDecoder().decode(input)),
      new TextDecoder("UTF-8", { ignoreBOM: true }).decode(bytes),
      [btoa("a\xff"), atob("Yf8=")],
    ];
  }));

test("structuredClone copies as usual", () =>
  expectAsNode(() => {
    const bytes = Uint8Array.of(1, 2, 3, 4);
    const list: unknown[] = [1n];
    const error = new RangeError("far", { cause: list });
    const map = new Map([[list, new Set([bytes])]]);
    const rest = { date: new Date(5), pattern: /a/gi, json: JSON.parse('{"__proto__":1}') };
    const value = { bytes, view: new Uint16Array(bytes.buffer, 2, 1), list, error, map, ...rest };
    list[2] = value;
    const copy = structuredClone(value);
    copy.view[0] = 0;
    return [
      [bytes, copy.bytes, Object.keys(copy.list), copy.list[0], copy.list[2] === copy],
      [copy.map.get(copy.list)?.has(copy.bytes), copy.map.has(list), Object.keys(copy.json)],
      [+copy.date, copy.date === rest.date, String(copy.pattern)],
      [String(copy.error), copy.error instanceof RangeError, copy.error.cause === copy.list],
    ];
  }));

test("console shows any value", async () => {
  await inside(({ Decimal, encode }) => {
    const circle: unknown[] = [];
    circle.push(circle);
    console.log("a", { b: 1n, c: ["d", null], e: Uint8Array.of(1) }, Object.create(null));
    console.warn("%s has %d%%", "ann", 5, circle, new Map([[1, new Date(0)]]), new Decimal("0.1"));
    console.info("100%s \ud83d");
    console.log(new Uint8Array(100_000));
    try {
      encode(1);
    } catch (error) {
      console.error(error);
    }
  });
  expect(host.reply.logs).toEqual([
    expect.stringContaining('a {b: 1n, c: ["d", null], e: Uint8Array [1]} {}'),
    expect.stringContaining('ann has 5% [[circular]] Map [[1, "1970-01-01T00:00:00.000Z"]] "0.1"'),
    expect.stringContaining("100%s \ufffd"),
    expect.stringContaining(`[${"0, ".repeat(100)}...]`),
    expect.stringMatching(/TypeError: kinds.All.*src\/index.ts:\d+/s),
  ]);
});

describe("createHash", () => {
  test("has the results of Node.js", () =>
    expectAsNode(({ createHash }) => {
      const hash = (length: number) => createHash("sha256").update("é\ud83d".repeat(length));
      const bytes = Uint16Array.of(1, 2, 3);
      const parts = createHash("SHA-256").update(bytes.subarray(1)).update("a", "utf8");
      bytes.fill(0);
      return [
        [0, 11, 12, 13, 500].map((length) => hash(length).digest("hex")),
        [hash(1).digest("base64"), hash(1).digest("base64url"), [...parts.digest()]],
        [hash(1).digest().subarray(0, 4).toString("hex"), JSON.stringify(hash(1).digest())],
      ];
    }));

  test("takes a fifth of a command's fuel for 32 KiB", async () => {
    await inside(({ createHash }) => createHash("sha256").update("a".repeat(32768)).digest("hex"));
    expect(host.fuel).toBeLessThan(10_000_000);
  });

  test.each(['createHash("md5")', 'createHash("sha256").update("ff", "hex")'])(
    "refuses %s",
    (code) => expect(inside(`({ createHash }) => ${code}`)).rejects.toThrow("a module"),
  );
});

describe("libraries", () => {
  test("zod", () =>
    expectAsNode(({ order, sample }) => [
      order.parse(sample),
      order.parse({ ...sample, pay: { kind: "bill", due: "2028-02-29" } }),
      order.safeParse({ ...sample, email: "ann", lines: [{ sku: "a", count: 0.5 }] }).error!.issues,
    ]));

  test("decimal.js", () =>
    expectAsNode(({ Decimal }) => [
      new Decimal("19.99").times(3).times("1.19").toFixed(2),
      new Decimal("0.035").div(12).plus(1).pow(360).toString(),
      new Decimal(2).sqrt().toString(),
    ]));

  test("date-fns", () =>
    expectAsNode(({ dates }) => {
      const day = dates.parseISO("2028-01-31T23:30:00+01:00");
      const due = dates.addBusinessDays(dates.addMonths(day, 1), 10);
      return [dates.format(due, "EEEE, do MMMM yyyy HH:mm xxx"), dates.differenceInDays(due, day)];
    }));
});

describe("the stack", () => {
  // Otherwise, fuel ends first in some cases.
  beforeAll(() => host.run({ activate: project, command_fuel: 1_000_000_000 }));

  test.each([
    [400, "down(n - 1)"],
    [150, "[n - 1].map(down)[0]"],
  ])("holds %d levels of %s", async (levels, call) => {
    const run = `() => { const down = (n) => (n ? 1 + ${call} : 0); return down(${levels}) }`;
    expect(await inside(run)).toBe(levels);
  });

  const deep = "let deep = []; for (let i = 0; i < 6000; i++) deep = [deep];";
  test.each([
    "function f() { f() } f()",
    "const f = () => [1].map(f); f()",
    "const f = () => [1, 2].sort(f); f()",
    "const f = () => 'a'.replace(/a/, f); f()",
    "class A { constructor() { new A() } } new A()",
    "({ get a() { return this.a } }).a",
    "String({ toString() { return `${this}` } })",
    "function* f() { yield* f() } f().next()",
    "const p = new Proxy({}, { get: () => p.a }); p.a",
    "JSON.parse('['.repeat(100000))",
    "const a = { toJSON: () => JSON.stringify(a) }; a.toJSON()",
    `${deep} structuredClone(deep)`,
    `${deep} deep.flat(Infinity)`,
    `${deep} String(deep)`,
  ])("ends with a RangeError in %s", async (code) => {
    expect(await errorOf(code)).toMatch(/^RangeError: .*stack/);
  });

  test("has room for the deepest message at its end", async () => {
    const isEqual = await inside(({ decode, encode }) => {
      let message = {};
      for (let i = 0; i < 50; i++) message = { lists: { children: [message] } };
      function down(): Uint8Array {
        try {
          return down();
        } catch {
          return encode(decode(encode(message)));
        }
      }
      return down().join() === encode(message).join();
    });
    expect(isEqual).toBe(true);
  });
});
