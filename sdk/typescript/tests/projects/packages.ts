// Thirty of the most used packages of npm that need no I/O, each with ordinary uses.

export interface Package {
  name: string;
  version: string;
  /** Top-level code. */
  top: string;
  /** The members of an array, which becomes JSON. */
  uses: string;
  needs?: "zones" | "random";
}

const all: Package[] = [];
export default all;

function add(spec: string, top: string, uses: string, needs?: Package["needs"]) {
  const [name, version] = spec.split(" ") as [string, string];
  all.push({ name, version, top, uses, needs });
}

add(
  "date-fns 4.4.0",
  `import * as d from "date-fns"; const day = d.parseISO("2028-01-31T23:30:00+01:00");`,
  `d.format(d.addBusinessDays(d.addMonths(day, 1), 10), "EEEE, do MMMM yyyy HH:mm"),
   d.getISOWeek(day), d.parse("29.02.2028", "dd.MM.yyyy", day), d.formatDistance(0, day)`,
);
add(
  "@date-fns/tz 1.5.0",
  `import { TZDate, tz } from "@date-fns/tz"; import { addDays, format, startOfDay } from "date-fns";`,
  `addDays(new TZDate(2026, 2, 28, 9, "Europe/Berlin"), 1).toISOString(),
   format(startOfDay(1e12, { in: tz("Asia/Kolkata") }), "yyyy-MM-dd HH:mm xxx"),
   new TZDate(1e12, "America/New_York").getHours(), new TZDate(0, "Mars/Base").getHours()`,
  "zones",
);
add(
  "luxon 3.7.2",
  `import { DateTime, Duration, Interval } from "luxon";
   const at = (text) => DateTime.fromISO(text, { zone: "Europe/Berlin" });`,
  `at("2026-03-28T09:00").plus({ days: 1 }), at("2026-03-29T02:30"), at("2026-10-25T02:30").offset,
   at("2026-07-01").setZone("America/Chicago").toFormat("ccc d LLLL yyyy HH:mm ZZZZ"),
   DateTime.utc(2026, 1, 31).plus({ months: 1 }).endOf("week"), at("2026-02-30").invalidReason,
   Interval.after(at("2026-03-29"), Duration.fromISO("P1D")).length("hours"),
   DateTime.fromFormat("05.06.2026", "dd.MM.yyyy").startOf("week", { useLocaleWeeks: true })`,
  "zones",
);
add(
  "dayjs 1.11.23",
  `import dayjs from "dayjs"; import utc from "dayjs/plugin/utc.js";
   import zones from "dayjs/plugin/timezone.js"; dayjs.extend(utc); dayjs.extend(zones);`,
  `dayjs("2026-01-31").add(1, "month").format("ddd D MMM YYYY"), dayjs("2026-05-01").diff(0, "week"),
   dayjs.tz("2026-07-01 09:00", "Europe/Berlin"), dayjs("2026-07-01T15:10Z").tz("Asia/Tokyo").format(),
   dayjs("2026-07-01T10:10Z").tz("Europe/Berlin").format()`,
  "zones",
);
add(
  "moment 2.31.0",
  `import moment from "moment";`,
  `moment.utc("2026-01-31").add(1, "month").format("LLLL"), moment.duration(90, "m").humanize(),
   moment.parseZone("2026-03-11 17:41-05:00").format(), moment("30.02.26", "DD.MM.YY").isValid()`,
);
add(
  "temporal-polyfill 1.0.9",
  `import { Temporal } from "temporal-polyfill";
   const at = (text) => Temporal.ZonedDateTime.from(text + "[Europe/Berlin]");`,
  `Temporal.PlainDate.from("2026-01-31").add({ months: 1 }), at("2026-03-28T09:00").add({ days: 1 }),
   at("2026-03-29T02:30").hoursInDay, at("2060-07-01T09:00").withTimeZone("Australia/Sydney"),
   Temporal.Now.zonedDateTimeISO().timeZoneId`,
  "zones",
);
add(
  "cron-parser 5.10.7",
  `import { CronExpressionParser as Cron } from "cron-parser";`,
  `Cron.parse("0 9 * * 1-5", { currentDate: "2026-03-27T12:00Z", tz: "Europe/Berlin" }).next(),
   Cron.parse("*/15 * * * *", { currentDate: "2026-01-01T00:07Z" }).take(3)`,
  "zones",
);
add("ms 2.1.3", `import ms from "ms";`, `ms("2.5 hrs"), ms("-1d"), ms(90000, { long: true })`);

for (const spec of ["decimal.js 10.6.0", "big.js 7.0.1", "bignumber.js 11.1.5"]) {
  add(
    spec,
    `import Big from "${spec.split(" ")[0]}";`,
    `new Big("19.99").times(3).times("1.19").toFixed(2), new Big(0.1).plus(0.2), new Big(100).div(3),
     new Big("1.003").pow(36).toFixed(8), new Big(2).sqrt(), new Big("-2.5").toFixed(0)`,
  );
}
add(
  "currency.js 2.0.4",
  `import money from "currency.js";`,
  `money("$1,234.56").add(0.1).multiply(1.19).format(), money(100).distribute(3), money(1.005)`,
);

const people = `const people = [{ email: "ann@example.com", age: 30 }, { email: "bob", age: 0.5 }];`;
add(
  "zod 4.6.7",
  `import * as z from "zod"; ${people}
   const person = z.object({ email: z.email(), age: z.int().min(18), role: z.string().default("a") });`,
  `person.parse(people[0]), person.safeParse(people[1]).error.issues, z.coerce.date().parse(5)`,
);
add(
  "ajv 8.21.0",
  `import Ajv from "ajv"; ${people}
   const properties = { email: { type: "string", pattern: "@" }, age: { type: "integer" } };
   const check = new Ajv({ allErrors: true }).compile({ type: "object", properties });`,
  `people.map((it) => [check(it), check.errors])`,
);
add(
  "yup 1.7.1",
  `import * as yup from "yup"; ${people}
   const person = yup.object({ email: yup.string().email(), age: yup.number().integer() });`,
  `people.map((it) => person.isValidSync(it)), person.validateSync({ age: "5" }),
   yup.date().cast("2026-03-11T17:41:45-05:00")`,
);
add(
  "joi 18.3.2",
  `import Joi from "joi"; ${people}
   const person = Joi.object({ email: Joi.string().email({ tlds: false }), age: Joi.number() });`,
  `people.map((it) => person.validate(it).error?.message), person.validate({ age: "5" }).value`,
);
add(
  "validator 13.15.35",
  `import is from "validator";`,
  `["ann@example.com", "a@b"].map((it) => is.isEmail(it)), is.isIBAN("DE89370400440532013000"),
   is.isURL("https://example.com/a?b"), is.isDate("2026-02-30"), is.escape("<a>"), is.isIP("::1")`,
);

const distinct = `const distinct = (make) => new Set(Array.from({ length: 50 }, () => make())).size;`;
add(
  "uuid 14.0.3",
  `import { v4, v5, v7, version } from "uuid"; ${distinct}`,
  `version(v4()), version(v7()), v7() < v7(), distinct(v4), distinct(v7), v5("café", v5.DNS)`,
  "random",
);
add(
  "nanoid 5.1.16",
  `import { customAlphabet, nanoid } from "nanoid"; ${distinct}
   const code = customAlphabet("ABCDEF", 16);`,
  `/^[\\w-]{21}$/.test(nanoid()), /^[A-F]{16}$/.test(code()), distinct(nanoid), distinct(code)`,
  "random",
);
add(
  "ulid 3.0.2",
  `import { decodeTime, isValid, monotonicFactory, ulid } from "ulid"; ${distinct}
   const next = monotonicFactory();`,
  `isValid(ulid()), decodeTime(ulid(1e12)), distinct(ulid), next() < next()`,
  "random",
);

const rows = `const rows = [{ k: "b", n: 29 }, { k: "a", n: 3 }, { k: "b", n: 100 }];`;
add(
  "lodash 4.18.1",
  `import _ from "lodash"; ${rows}`,
  `_(rows).groupBy("k").mapValues((it) => _.sumBy(it, "n")), _.orderBy(rows, "n", "desc"),
   _.merge(_.cloneDeep(rows), [{ m: new Date(0) }]), _.camelCase("Déjà vu"), _.shuffle(rows).length,
   _.isEqual(new Set([1, 2]), new Set([2, 1])), _.template("<%- k %>!")(rows[0]), _.isPlainObject({})`,
);
add(
  "ramda 0.32.0",
  `import * as R from "ramda"; ${rows}`,
  `R.pipe(R.groupBy(R.prop("k")), R.map(R.pluck("n")))(rows), R.uniq([...rows, ...R.clone(rows)]),
   R.assocPath([0, "a", "b"], 1, rows)`,
);
add(
  "immer 11.2.26",
  `import { enablePatches, produce, produceWithPatches } from "immer"; enablePatches(); ${rows}`,
  `produce(rows, (all) => void all[0].n++), produceWithPatches(rows, (all) => void all.shift()), rows`,
);
add(
  "immutable 5.2.1",
  `import { Range, fromJS, is } from "immutable"; ${rows}`,
  `fromJS(rows).setIn([0, "n"], 1).groupBy((it) => it.get("k")), is(fromJS(rows), fromJS(rows)),
   Range(0, 40).map(String).toSet()`,
);
add(
  "fast-deep-equal 3.1.5",
  `import equal from "fast-deep-equal"; ${rows}`,
  `equal(rows, structuredClone(rows)), equal(rows[0], rows[2]), equal([new Date(0)], [new Date(1)])`,
);

add(
  "semver 7.8.6",
  `import semver from "semver";`,
  `semver.satisfies("1.4.2", "^1.2 || 3"), semver.sort(["1.10.0", "1.2.0", "1.2.0-rc.1"]),
   semver.inc("1.2.3", "minor"), semver.valid("1.x")`,
);
add(
  "js-yaml 5.6.2",
  `import { dump, load } from "js-yaml";`,
  `load("a: &x [1, 0x1f, ~, é]\\nb: *x\\nc: |\\n  text"), dump({ a: ["yes", 1e21], b: "x\\ny" })`,
);
add(
  "qs 6.17.2",
  `import qs from "qs";`,
  `qs.parse("a[b][]=1&a[b][]=%C3%A9+x&c=%"), qs.stringify({ a: [{ b: "😀 &" }], at: new Date(0) })`,
);
add(
  "slugify 1.6.9",
  `import slugify from "slugify";`,
  `slugify("Crème brûlée & 5 €"), slugify("Grüße, Москва!", { lower: true, strict: true, locale: "de" })`,
);
add(
  "handlebars 4.7.10",
  `import Handlebars from "handlebars"; ${rows}
   const mail = Handlebars.compile("{{name}}: {{#each rows}}{{k}}={{n}} {{else}}none{{/each}}");`,
  `mail({ name: "<Ann>", rows }), mail({})`,
);
