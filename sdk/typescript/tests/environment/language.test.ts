// Seeded dates, texts, numbers and JSON have the results of Node.js.

import { expect, test } from "vitest";
import { inside } from "./host.ts";
import { Random } from "./random.ts";

// A module's local time.
process.env.TZ = "UTC";

/** Compares a function's results for so many inputs. */
async function compare<T>(count: number, input: (random: Random) => T, run: (input: T) => unknown) {
  const random = new Random(count);
  const inputs = Array.from({ length: count }, () => input(random));
  while (inputs.length > 0) {
    const some = JSON.stringify(inputs.splice(0, Math.ceil(count / 20)));
    const code = `${some}.map((it) => [it, (${String(run)})(it)])`;
    expect(await inside(`() => ${code}`)).toEqual((0, eval)(code));
  }
}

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

test("dates as databases and languages print them", () =>
  compare(1000, printedDate, (text) => String(Date.parse(text))));

test("texts that were joined, beside their plain copies", () =>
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

test("numbers as texts", () =>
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

test("JSON, read and written", () =>
  compare(200, json, (text) => JSON.stringify(JSON.parse(text), null, 1)));
