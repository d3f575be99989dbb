// Methods that depend on a locale have the results of Node.js in en-US, or fail the call.

import { expect, test } from "vitest";
import { compare, host, inside } from "./host.ts";
import type { Random } from "./random.ts";

const range = (first: number, last: number) =>
  Array.from({ length: last - first + 1 }, (_, at) => String.fromCodePoint(first + at));

test("methods work without a locale, and with a locale for ISO dates", async () => {
  const found = await inside(() => {
    const date = new Date("2026-03-05T04:07:09Z");
    return [
      ["Zoe", "anna", "Émile", "Anna"].sort((a, b) => a.localeCompare(b)).join(),
      [1234.1999999999998, 12345n, null, date].toLocaleString(),
      [date.toLocaleDateString(), date.toLocaleTimeString(), "I".toLocaleLowerCase("en-US")].join(),
      [date.toLocaleDateString("en-CA"), date.toLocaleString("sv-SE")].join(),
    ];
  });
  expect(found).toEqual([
    "anna,Anna,Émile,Zoe",
    "1,234.2,12,345,,3/5/2026, 4:07:09 AM",
    "3/5/2026,4:07:09 AM,i",
    "2026-03-05,2026-03-05 04:07:09",
  ]);
});

test("each character that can be compared has its place", async () => {
  const all = [
    ...range(0x20, 0x7e),
    ...range(0xc0, 0x17e).filter((it) => !"ĲĳĿŀŉ".includes(it)),
    ...range(0x1ea0, 0x1ef9),
    ...range(0x3b1, 0x3ce),
    ...range(0x400, 0x45f),
    ..."\t\n\r\xa0¡¿«»§¶°©®±¢£¥€–—…‘’‚“”„•ȘțẞΆΣΩҐґ",
  ];
  const sorted = all.sort((a, b) => a.localeCompare(b, "en"));
  for (let from = 0; from < sorted.length; from += 200) {
    const some = JSON.stringify(sorted.slice(from, from + 201));
    const code = `${some}.map((it, at, all) => it.localeCompare(all.at(at - 1), "en"))`;
    expect(await inside(`() => ${code}`)).toEqual((0, eval)(code));
  }
});

/** Texts that differ little, so that accents and case decide. */
function similarTexts(random: Random): string[] {
  const groups = [
    "a A á à Ä å ǻ ą ặ a\u0301 a\u0323\u0302 a\u0302\u0323",
    "ae AE æ Æ ǽ áe aé äe",
    "o O ø Ø ǿ ő ơ ợ ö oe œ Œ",
    "ss ß ẞ SS Ss śs sš ș ş",
    "d D đ Đ ð Ð ď l ł Ł ľ h ħ ĥ",
    "и И й Й ѝ и\u0306 е ё г ґ Ґ ѓ і ї",
    "σ Σ ς ι ΐ ί",
    "' ‘ ’ ‚ \" “ ” „ ... … . - 1 10",
  ].map((it) => it.split(" "));
  const parts = [0, 1, 2].map(() => random.pick([...groups, [" ", "\xa0", ""]]));
  return [0, 1].map(() => parts.map((it) => random.pick(it.slice(0, 2 + random.below(20)))).join(""));
}

test("accents, case and ligatures compare as in Node.js", () =>
  compare(2000, similarTexts, ([a, b]) => a!.localeCompare(b!, "en-US")));

test("characters that cannot be compared fail the call only if they decide", async () => {
  const pairs = [["a李", "B"], ["李a", "李B"], ["A😀", "a😀"], ["李", "李"]];
  const found = await inside(`() => ${JSON.stringify(pairs)}.map(([a, b]) => a.localeCompare(b))`);
  expect(found).toEqual([-1, -1, 1, 0]);
  for (const [a, b] of [["李", "王"], ["a", "😀"], ["a\u200d", "a"], ["l·", "l-"]]) {
    const code = `({ errorOf }) => errorOf(() => "${a}".localeCompare("${b}"))`;
    await expect(inside(code)).rejects.toThrow("compare with < and >");
  }
});

test("a command with the default fuel can sort 200 names", async () => {
  await inside(() => {
    const names = Array.from({ length: 200 }, (_, at) => `${at % 9 ? "Emil" : "Émile"} ${((at * 7919) % 9973).toString(36)}`);
    names.sort((a, b) => a.localeCompare(b));
  });
  expect(host.fuel).toBeLessThan(25_000_000);
});

test("numbers are formatted as in Node.js", () =>
  compare(
    500,
    (random) =>
      random.pick([
        `${random.below(2e9) - 1e9}5e${random.below(40) - 20}`,
        `${random.below(2e4) - 1e4}5e-4`,
        random.pick(["-0", "NaN", "-Infinity", "999.9995", "5e-324", "-1e-9", "1.7e308", "5e-4"]),
      ]),
    (text) => Number(text).toLocaleString("en-US"),
  ));

test("the locales of ISO dates format as in Node.js", () =>
  compare(
    600,
    (random) => {
      const style = () => random.pick(["numeric", "2-digit"]);
      const both = style();
      const date = { year: style(), month: both, day: both };
      const time = { hour: style(), minute: style(), ...random.pick([{}, { second: style() }]) };
      const timeStyle = random.pick(["short", "medium"]);
      const [method, fields] = random.pick<[string, object]>([
        ["toLocaleDateString", random.pick([{}, date, { dateStyle: "short" }])],
        ["toLocaleDateString", { year: "numeric", month: "2-digit" }],
        ["toLocaleTimeString", random.pick([{}, time, { timeStyle }])],
        ["toLocaleString", random.pick([{}, { ...date, ...time }, { dateStyle: "short", timeStyle }])],
      ]);
      const more = random.pick<object>([{}, { hourCycle: "h23" }, { timeZone: "UTC" }]);
      const options = { ...fields, ...more };
      const locale = random.pick(["sv-SE", "sv", "en-CA", "fr-CA", "lt", "lt-LT"]);
      return [random.below(2 ** 32) * 1000, method as "toLocaleString", locale, options] as const;
    },
    ([ms, method, locale, options]) => new Date(ms)[method](locale, options),
  ));
