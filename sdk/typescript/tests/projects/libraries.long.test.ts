// What libraries need: time zones, random bytes, and a clock while they load.

import { symlinkSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { testHost } from "balsa-sdk/testing";
import { expect, test } from "vitest";
import { Random } from "../environment/random.ts";
import { Environment, descriptors } from "../environment/src/proto.ts";
import { Project } from "./project.ts";

process.env.TZ = "UTC";
const path = (relative: string) => fileURLToPath(new URL(relative, import.meta.url));

const SOURCE = `
import { TZDate } from "@date-fns/tz";
import * as modern from "modern";
import common from "common";
import "balsa-sdk/time-zones";
import { defineModule } from "balsa-sdk";
import { Environment } from "./proto";

Object.assign(globalThis, { TZDate, libraries: [modern, common] });
const run = (_, { text }) => ({ text: JSON.stringify((0, eval)(text)) });
defineModule({
  services: [Environment.serve({ run, recode: run, show: run })],
  reproducibleRandomValues: true,
  limits: { commandFuel: 1_000_000_000 },
});`;

const LIBRARY = `
const { now } = Date;
const { random } = Math;
const draw = () => [now(), +new Date(), random()];
const loaded = [...draw(), typeof Intl];`;

async function withLibraries() {
  const project = await Project.create();
  project.write("node_modules/modern/index.js", `${LIBRARY}\nexport { draw, loaded };`);
  project.write("node_modules/common/index.js", `${LIBRARY}\nmodule.exports = { draw, loaded };`);
  project.write("node_modules/common/package.json", "{}");
  return project;
}

test("what would be the same in each call fails the build", async () => {
  const project = await withLibraries();
  const template = project.read("src/index.ts").toString();
  for (const name of ["modern", "common"]) {
    project.write("src/index.ts", `import { draw } from "${name}";\ndraw();\n${template}`);
    expect(await project.build(2)).toMatch(/top-level.*src\/index.ts:2/s);
  }
  const probe = 'import "balsa-sdk/time-zones"; try { Intl.DateTimeFormat().format(); } catch {}';
  project.write("src/index.ts", `${probe}\n${template}`);
  expect(await project.build(2)).toMatch(/warning: .*no time to format/s);
  project.write("src/index.ts", `import "modern";\n${template}`);
  project.edit("src/index.ts", "services:", "reproducibleRandomValues: true, services:");
  for (const use of ["getRandomValues(new Uint8Array(1))", "randomUUID()"]) {
    project.write("node_modules/modern/index.js", `crypto.${use};`);
    expect(await project.build(2)).toMatch(/Error: .*top.level.*modern\/index.js/s);
  }
});

test("top-level code gets a warning if it catches the lack of Intl", async () => {
  const project = await Project.create();
  const probe = "try { new Intl.DateTimeFormat(); } catch {}\n";
  project.write("node_modules/probing/index.js", probe);
  project.edit("src/index.ts", "const totals", `import "probing";\n${probe}const totals`);
  const output = await project.build();
  expect(output).toMatch(/warning.*time-zones.*probing\/index.js.*warning.*src\/index.ts/s);
});

type Inside = <T>(code: string) => Promise<T>;
type Case = [Intl.DateTimeFormatOptions, number[]];

async function expectFormats(inside: Inside, cases: Case[]) {
  const format = ([options, times]: Case) => {
    const texts = times.map(Intl.DateTimeFormat("en-US", options).format).join("; ");
    // Versions of Node.js differ in whether they print an offset of zero.
    return `${JSON.stringify(options)} ${texts.replace(/GMT\+(00:00|0)(?![\d:])/g, "GMT")}`;
  };
  while (cases.length > 0) {
    const some = cases.splice(0, 100);
    expect.soft(await inside(`${JSON.stringify(some)}.map(${format})`)).toEqual(some.map(format));
  }
}

async function expectZones(inside: Inside) {
  const random = new Random(1);
  // Releases of IANA's database differ in predictions, and in the distant past.
  const past = () => Date.UTC(2009, 0) + random.below(13 * 365 * 24) * 3_600_000;
  const offsets = (timeZone: string, times: number[]): Case => [
    { timeZone, timeZoneName: "longOffset", era: "short" },
    times,
  ];
  const change = Date.parse("2026-03-29T01:00Z");
  await expectFormats(inside, [
    ...Intl.supportedValuesOf("timeZone").map((zone) => offsets(zone, [past(), past(), past()])),
    offsets("europe/berlin", [change - 1, change, -4e12, -1e14, Date.UTC(9999, 6), 8.64e15]),
  ]);

  const numeric = () => random.pick(["numeric", "2-digit"]);
  const pattern = (): Case => {
    const weekday = random.pick(["long", "short"]);
    const date = { year: numeric(), month: numeric(), day: numeric() };
    const time = ["hour", "minute", "second"].slice(0, random.below(4));
    const options = {
      timeZone: random.pick(["UTC", "America/Chicago", "Asia/Kathmandu", "Europe/London"]),
      timeZoneName: random.pick([undefined, "short", "shortOffset", "longOffset"]),
      hourCycle: random.pick([undefined, "h12", "h23"]),
      ...random.pick([{}, date, { ...date, weekday }, { weekday }, { day: numeric() }]),
      ...Object.fromEntries(time.map((name) => [name, numeric()])),
    };
    // A module refuses the patterns that differ between versions of Node.js.
    const hasOnlyWeekday = "weekday" in options && !("day" in options);
    if (time.length === 1 && hasOnlyWeekday) return pattern();
    if (time.length === 1 || hasOnlyWeekday) delete options.timeZoneName;
    return [options as Case[0], [past() + random.below(3_600_000)]];
  };
  await expectFormats(inside, Array.from({ length: 300 }, pattern));

  const nine = 'new TZDate(2026, 6, 1, 9, "Europe/Berlin")';
  expect(await inside(`+${nine}`)).toBe(Date.parse("2026-07-01T07:00Z"));
  expect(await inside(`${nine}.toLocaleString("en-US")`)).toBe("7/1/2026, 9:00:00 AM");
  for (const locale of ["sv-SE", "sv", "en-CA", "fr-CA", "lt"]) {
    const code = `["Asia/Tokyo", "America/St_Johns"].flatMap((timeZone) => [
      new Date(${change}).toLocaleDateString("${locale}", { timeZone }),
      new Date(${change}).toLocaleString("${locale}", { timeZone }),
      new Intl.DateTimeFormat("${locale}", { timeZone }).formatToParts(${change}),
    ])`;
    expect(await inside(code)).toEqual((0, eval)(code));
  }
  const unknown = 'try { Intl.DateTimeFormat("en", { timeZone: "Mars" }) } catch (it) { it.name }';
  expect(await inside(unknown)).toBe("RangeError");
}

async function expectRestOfIntlAbsent(inside: Inside) {
  const tests = '[typeof Intl.Segmenter, !Intl.ListFormat, "Collator" in Intl]';
  expect(await inside(tests)).toEqual(["undefined", true, false]);
  for (const use of [
    "new Intl.NumberFormat()",
    'new Intl.DateTimeFormat("de")',
    'new Intl.Locale("sv")',
    'new Date().toLocaleString("en", { dateStyle: "full" })',
  ]) {
    await expect(inside(`try { ${use} } catch { 0 }`)).rejects.toThrow("in the client");
  }
}

// They share one module, because compiling it takes seconds.
test("libraries get a fixed start, random bytes and time zones", async () => {
  const project = await withLibraries();
  symlinkSync(path("../../node_modules/@date-fns"), project.path("node_modules/@date-fns"));
  project.remove("proto/shop.proto");
  symlinkSync(path("../environment/proto/environment.proto"), project.path("proto/shop.proto"));
  project.write("src/index.ts", SOURCE);
  const host = await testHost({ descriptors, modules: [project.root] });
  const inside: Inside = async (text) =>
    JSON.parse((await host.call(Environment.run, { text })).text);

  const first = project.read("dist/shop.wasm");
  await project.build();
  expect(project.read("dist/shop.wasm").equals(first)).toBe(true);
  await host.advance(5000);
  const loaded = [Date.UTC(2026, 0), Date.UTC(2026, 0), expect.any(Number), "object"];
  expect(await inside("libraries.map((it) => it.loaded)")).toEqual([loaded, loaded]);
  expect(await inside("libraries.map((it) => it.draw()[0])")).toEqual([host.nowMs, host.nowMs]);

  const draw = `{
    const all = new Uint32Array(4);
    crypto.getRandomValues(all.subarray(1, 3));
    [...all, libraries[0].draw()[2]];
  }`;
  const drawn = [await inside<number[]>(draw), await inside<number[]>(draw)];
  for (const numbers of drawn) expect(numbers.map(Boolean)).toEqual([false, true, true, false, true]);
  expect(new Set(drawn.flat()).size).toBe(7);

  await expectZones(inside);
  await expectRestOfIntlAbsent(inside);
});
