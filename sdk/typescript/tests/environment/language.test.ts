// Seeded dates, texts, numbers and JSON have the results of Node.js.

import { expect, test } from "vitest";
import { compare, inside } from "./host.ts";
import type { Random } from "./random.ts";

function printedDate(random: Random): string {
  const date = new Date((random.below(2 ** 32) - 1e9) * 1000);
  const [day = "", time = ""] = date.toISOString().split(/[T.]/);
  const [weekday, ...named] = date.toUTCString().split(" ").slice(0, 4);
  const hours = random.pick(["+", "-"]) + String(random.below(13)).padStart(2, "0");
  const minutes = random.pick(["00", "30", "45"]);
  const exact = time + random.pick(["", ".5", ".123", ".123456", ".123456789", ".123456789012"]);
  const offset = random.pick(["", "Z", `${hours}:${minutes}`, hours + minutes]);
  return random.pick([
    `${day}T${exact}${offset}`,
    `${day}t${exact}z`,
    `${day} ${exact}${offset}`, // Python, MySQL
    `${day} ${exact}${hours}`, // PostgreSQL
    `${day} ${exact} ${offset}`, // Ruby, SQL Server
    `${day} ${exact} ${hours}${minutes} EST`, // Go
    `${day} ${time.slice(0, 5)}${offset}`,
    `${day.replaceAll("-", "/")} ${time}${offset}`,
    `${weekday} ${named.join(" ")} ${time} ${random.pick([offset, "GMT", "PDT"])}`,
    `${named[1]} ${named[0]} ${time} ${random.pick([offset, "UTC"])} ${named[2]}`, // Java
    `${date.toDateString()} ${time} GMT${hours}${minutes} (Local Time)`,
    `${date.toDateString()} GMT${hours}${minutes}`,
    date.toLocaleString("en-US"),
  ]);
}

test("dates of databases and languages are parsed as in Node.js", () =>
  compare(1000, printedDate, (text) => String(Date.parse(text))));

test("texts that were joined behave like their plain copies", () =>
  compare(
    20,
    (random) => [random.pick(["x", "é", "😀", " 1"]), random.pick([9, 513, 1100])] as const,
    ([part, count]) => {
      const joined = () => "0" + part.repeat(count);
      const plain = ["0", part.repeat(count)].join("");
      return [
        [joined() == plain, plain != joined(), joined() == plain + "!", [plain] + "" == joined()],
        [Object(plain) == joined(), joined() <= plain, Object.is(joined(), plain)],
        [new Set([plain, joined()]).size, [plain].indexOf(joined()), { [plain]: 1 }[joined()]],
        [Object(joined()).length, "".concat(joined()).length, new String(joined())[0]],
        [JSON.stringify([joined()]).length, new Error(joined()).message === plain],
      ];
    },
  ));

test("numbers are parsed and printed as in Node.js", () =>
  compare(
    400,
    (random) => `${random.below(2e9) - 1e9}5e${random.below(50) - 30}`,
    (text) => {
      const number = Number(text);
      const rounded = [number.toFixed(2), number.toPrecision(9), number.toExponential(3)];
      return [number, parseInt(text), Math.round(number), number % 7, ...rounded].join();
    },
  ));

function json(random: Random, depth = 0): string {
  const key = () => random.pick(['"b"', '"10"', '"2"', '"__proto__"', '"\\ud800é\\u0000"']);
  if (depth > random.below(3)) return random.pick([key(), "-0", "1E400", "0.10", "null", "1e21"]);
  const [a, b] = [0, 1].map(() => json(random, depth + 1));
  return random.pick([`[${a}, ${b}]`, `{${key()}: ${a},\n${key()}: ${b}}`]);
}

test("JSON is read and written as in Node.js", () =>
  compare(200, json, (text) => JSON.stringify(JSON.parse(text), null, 1)));

test("dates have the same texts as in Node.js", () =>
  compare(
    20,
    (random) => random.pick([null, random.below(2 ** 32) * 1000]),
    (ms) => [`${new Date(ms ?? NaN)}`, new Date(ms ?? NaN).toTimeString()],
  ));

test.each(["1/32/2026", "Item 12", "0001-01-01 00:00:00", "Jan 5 2026 10:00 CET", "2026-005"])(
  "the date %s, which engines read differently, fails the call",
  async (text) => {
    for (const use of ["new Date", "Date.parse"]) {
      const code = `({ errorOf }) => errorOf(() => ${use}("${text}"))`;
      await expect(inside(code)).rejects.toThrow("ISO 8601");
    }
  },
);

test("a text that is no date is invalid", () =>
  compare(20, (random) => random.pick(["", "soon", "2026-13-45", "31/12/2026"]), (text) =>
    Date.parse(text),
  ));

test("a function that never returns 0 sorts as in Node.js", () =>
  compare(
    40,
    (random) => Array.from({ length: random.pick([3, 20, 70]) }, () => random.below(5)),
    (keys) => {
      const orders = [
        (a: number, b: number) => (keys[a]! > keys[b]! ? 1 : -1),
        (a: number, b: number) => (keys[a]! < keys[b]! ? -1 : 1),
        (a: number, b: number) => Number(keys[a]! > keys[b]!),
      ];
      const places = [...keys.keys()];
      return orders.map((it) => [places.toSorted(it).join(), Uint8Array.from(places).sort(it)]);
    },
  ));
