// The runtime's codec, compared with prost for bytes and with protobuf-es for values.

import { createFileRegistry, fromBinary, toBinary } from "@bufbuild/protobuf";
import { BinaryWriter } from "@bufbuild/protobuf/wire";
import { BytesValueSchema, FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import { beforeAll, expect, test } from "vitest";
import { host, inside } from "./host.ts";
import { Random } from "./random.ts";
import { literal } from "./src/literal.ts";
import { Environment, descriptors } from "./src/proto.ts";

const files = fromBinary(FileDescriptorSetSchema, Buffer.from(descriptors, "base64"));
const All = createFileRegistry(files).getMessage("kinds.All")!;
// `SEEDS=5000` tries more.
const seeds = [...Array(Number(process.env.SEEDS ?? 200)).keys()];
const sample = (random: Random) => toBinary(All, random.message(All).message);
const field = (number: number, bytes: Uint8Array) =>
  new BinaryWriter().tag(number, 2).bytes(bytes).finish();

beforeAll(() => host.activate(`${process.env.BALSA_MODULES_DIR}/balsa_sdk_codec.wasm`));

/** What a module makes of bytes that it decodes and encodes again, or its error. */
async function recode(service: "Environment" | "Reference", bytes: Uint8Array) {
  const request_base64 = Buffer.from(field(1, bytes)).toString("base64");
  const reply = await host.run({ call: `${service}/Recode`, request_base64 });
  return reply.code === "OK" ? reply.response_base64 : reply.code;
}

function shown(recoded = ""): string {
  if (recoded === "DATA_LOSS") return recoded;
  const { value } = fromBinary(BytesValueSchema, Buffer.from(recoded, "base64"));
  return literal(fromBinary(All, value));
}

async function expectAsProst(bytes: Uint8Array, name: string, code = "OK") {
  const expected = await recode("Reference", bytes);
  expect(host.reply.code, name).toBe(code);
  expect(await recode("Environment", bytes), name).toBe(expected);
}

test("random messages get the bytes of prost", async () => {
  for (const seed of seeds) await expectAsProst(sample(new Random(seed)), `seed ${seed}`);
});

test("random messages get the values of protobuf-es", async () => {
  for (const seed of seeds) {
    const data = sample(new Random(seed));
    const { text } = await host.call(Environment.show, { data });
    expect(text, `seed ${seed}`).toBe(literal(fromBinary(All, data)));
  }
});

test("messages that follow each other are merged as by prost", async () => {
  for (const seed of seeds) {
    const random = new Random(seed);
    await expectAsProst(Buffer.concat([0, 1, 2].map(() => sample(random))), `seed ${seed}`);
  }
});

test("damaged messages are read or refused as by prost", async () => {
  let refused = 0;
  for (const seed of seeds) {
    const random = new Random(seed);
    const bytes = sample(random);
    for (let round = 0; round < 3; round++) {
      const at = random.below(bytes.length);
      const damaged = round ? bytes.with(at, random.below(256)) : bytes.slice(0, at);
      const expected = await recode("Reference", damaged);
      const found = await recode("Environment", damaged);
      if (expected === "DATA_LOSS") refused++;
      // Bytes may differ in a NaN, of which JavaScript has only one.
      if (found !== expected) expect(shown(found), `seed ${seed}`).toBe(shown(expected));
    }
  }
  expect(refused).toBeGreaterThan(seeds.length);
  expect(refused).toBeLessThan(seeds.length * 2.8);
});

test("long messages get the lengths of prost", async () => {
  for (const length of [125, 126, 16_380, 16_381, 300_000]) {
    await expectAsProst(field(17, field(15, new Uint8Array(length).fill(9))), `${length} bytes`);
  }
});

test.each([
  ["an overlong key", "98808080808080800001", "OK"],
  ["an unknown group", "f3010801f4011801", "OK"],
  ["a group with another end", "f301fc01", "DATA_LOSS"],
  ["a number of 65 bits", "20ffffffffffffffffff02", "DATA_LOSS"],
  ["a length of 33 bits", "728080808010", "DATA_LOSS"],
  ["a surrogate in UTF-8", "7203eda080", "DATA_LOSS"],
])("%s is taken as by prost", (name, hex, code) =>
  expectAsProst(Buffer.from(hex, "hex"), name, code),
);

test("messages nest as deep as in prost", async () => {
  const nested = (depth: number): Uint8Array =>
    depth ? field(17, nested(depth - 1)) : new Uint8Array();
  await expectAsProst(nested(100), "100 levels");
  await expectAsProst(nested(101), "101 levels", "DATA_LOSS");
  await expectAsProst(Buffer.from("f301".repeat(50_000), "hex"), "groups", "DATA_LOSS");
  const errors = await inside(({ encode, errorOf }) => {
    const nested = (depth: number): object => (depth ? { child: nested(depth - 1) } : {});
    const circle: Record<string, unknown> = {};
    circle.child = circle;
    return [nested(101), circle, { known: { json: circle } }].map((it) =>
      errorOf(() => encode(it)),
    );
  });
  for (const error of errors) expect(error).toMatch(/^RangeError: .{0,99}more than 100 deep$/);
});

test.each([
  ["{ int32: 2 ** 31 }", "Range", ".int32: 2147483648 does not fit an int32"],
  ["{ sint32: -(2 ** 31) - 1 }", "Range", ".sint32: -2147483649 does not fit an int32"],
  ["{ uint32: -1 }", "Range", ".uint32: -1 does not fit a uint32"],
  ["{ fixed32: 2 ** 32 }", "Range", ".fixed32: 4294967296 does not fit a uint32"],
  ["{ int64: 2n ** 63n }", "Range", ".int64: 9223372036854775808 does not fit an int64"],
  ["{ sint64: -(2n ** 63n) - 1n }", "Range", ".sint64: -9223372036854775809 does not fit"],
  ["{ uint64: 2n ** 64n }", "Range", ".uint64: 18446744073709551616 does not fit a uint64"],
  ["{ uint64: -1n }", "Range", ".uint64: -1 does not fit a uint64"],
  ["{ int64: 2 ** 53 }", "Range", ".int64: 9007199254740992 may have been rounded"],
  ["{ int32: 1.5 }", "Range", ".int32: 1.5 is not an integer"],
  ["{ int32: NaN }", "Range", ".int32: NaN is not an integer"],
  ["{ int64: Infinity }", "Range", ".int64: Infinity is not an integer"],
  ["{ float: 1e39 }", "Range", ".float: 1e+39 does not fit a float"],
  ["{ digits: '1e3' }", "Range", ".digits: 1e3 is not an integer"],
  ["{ digits: '9'.repeat(99) }", "Range", `.digits: ${"9".repeat(40)}... does not fit`],
  ["{ string: '😀'.slice(0, 1) }", "Range", ".string: the string has half of a character"],
  ["{ maps: { byString: { '\\ud83d': 1 } } }", "Range", ".maps.byString["],
  ["{ maps: { byInt32: { '01': 1 } } }", "Range", ".maps.byInt32[01]: 01 is not an integer"],
  ["{ maps: { byBool: { yes: 1 } } }", "Type", ".maps.byBool[yes]: expected a boolean"],
  ["{ int32: '1' }", "Type", ".int32: expected a number, but got a string"],
  ["{ double: 1n }", "Type", ".double: expected a number, but got a bigint"],
  ["{ color: 'RED' }", "Type", ".color: expected a number, but got a string"],
  ["{ bool: 1 }", "Type", ".bool: expected a boolean, but got a number"],
  ["{ string: null }", "Type", ".string: expected a string, but got null"],
  ["{ bytes: [1] }", "Type", ".bytes: expected a Uint8Array, but got an array"],
  [
    "{ lists: { int32: [1, , 3] } }",
    "Type",
    ".lists.int32[1]: expected a number, but got undefined",
  ],
  [
    "{ lists: { string: new Set() } }",
    "Type",
    ".lists.string: expected an array, but got an instance of Set",
  ],
  [
    "{ maps: { byBool: new Map() } }",
    "Type",
    ".maps.byBool: expected a plain object, but got an instance of Map",
  ],
  [
    "{ known: { time: new Date() } }",
    "Type",
    ".known.time: expected a plain object, but got an instance of Date",
  ],
  ["{ known: { json: { a: [1n] } } }", "Type", ".known.json[a][0]: expected a JSON value"],
  ["{ known: { time: { s: 1 } } }", "Type", ".known.time.s: no such field; there are: seconds, n"],
  ["{ choices: { flag: true } }", "Type", ".choices.flag: no such field"],
  ["{ choices: { second: { flag: true } } }", "Type", ".choices.second.flag: no such field"],
  ["{ choices: { second: { case: 'count' } } }", "Range", ".choices.second: count is not a case"],
  ["{ choices: { second: { case: 'flag' } } }", "Type", ".choices.second.flag: expected a bool"],
  ["undefined", "Type", ": expected a plain object, but got undefined"],
])("%s is refused", async (message, kind, text) => {
  const error = await inside(`({ encode, errorOf }) => errorOf(() => encode(${message}))`);
  expect(error).toContain(`${kind}Error: kinds.All${text}`);
});

test.each([
  ["{ int64: 2 ** 53 - 1, int32: -0 }", "{ int64: 2n ** 53n - 1n }"],
  ["{ $typeName: 'kinds.All', string: undefined, other: undefined }", "{}"],
  [
    "{ maps: { byString: { b: 1, a: 2, c: undefined } } }",
    "{ maps: { byString: { a: 2, b: 1 } } }",
  ],
  ["{ bytes: Uint8Array.of(1, 2, 3).subarray(1, 2) }", "{ bytes: Uint8Array.of(2) }"],
  ["{ string: 'a'.repeat(1000) + 'a'.repeat(1000) }", "{ string: 'a'.repeat(2000) }"],
  ["new (class { get int32() { return encode({ bool: true }).length } })()", "{ int32: 2 }"],
  ["new Proxy({ lists: { bool: new Proxy([true], {}) } }, {})", "{ lists: { bool: [true] } }"],
  ["{ old: {} }", "{ old: { id: 5 } }"],
  ["{ string: 'a', int32: 1, [Symbol()]: 2 }", "{ int32: 1, string: 'a' }"],
  ["Object.create({ int32: 1 })", "{ int32: 1 }"],
  ["Object.defineProperty({ bool: true }, 'int32', { value: 1 })", "{ int32: 1, bool: true }"],
  ["((it) => (delete it.other, it))({ other: 1, int32: 1 })", "{ int32: 1 }"],
  ["{ string: 'abc'.repeat(1000).slice(1, 2001) }", "{ string: 'bca'.repeat(666) + 'bc' }"],
  ["{ lists: { string: Object.freeze(['a', '']) } }", "{ lists: { string: ['a', ''] } }"],
])("%s is written like %s", async (one, other) => {
  const [found, expected] = await inside<unknown[]>(
    `({ encode }) => [${one}, ${other}].map(encode)`,
  );
  expect(found).toEqual(expected);
});

test("each message has only its own fields, whichever were decoded before", async () => {
  const names = ["child", "lists", "maps", "choices", "names"];
  // Each of the 32 comes twice, and there are more than the codec keeps shapes for.
  const subsets = [...Array(64).keys()].map((bits) => names.filter((_, at) => (bits >> at) & 1));
  const found = await inside(`({ decode, encode }) => ${JSON.stringify(subsets)}.map((names) => {
    const all = decode(encode(Object.fromEntries(names.map((name) => [name, {}]))));
    const keys = Object.keys(all).slice(16);
    // This must not reach the next message of the same shape.
    delete all.digits;
    all.other = 1;
    return keys;
  })`);
  expect(found).toEqual(subsets.map((names) => [...names, "digits"]));
});

test("a getter can change the message that is being written", async () => {
  const [found, expected] = await inside<unknown[]>(`({ encode }) => {
    const all = { child: { get bool() { delete all.lists; all.digits = "2"; return true; } } };
    Object.assign(all, { lists: {}, digits: "1" });
    return [all, { child: { bool: true }, digits: "2" }].map(encode);
  }`);
  expect(found).toEqual(expected);
});

test("a character beyond ASCII is found at each place of a text", async () => {
  const wrong = await inside(({ decode, encode }) => {
    const texts = [3, 8, 13, 24].flatMap((length) =>
      Array.from({ length }, (_, at) => "a".repeat(at) + "é" + "b".repeat(length - at - 1)),
    );
    return texts.filter((string) => decode(encode({ string })).string !== string);
  });
  expect(wrong).toEqual([]);
});

test("an exception of a getter passes through", async () => {
  const run = "(it) => it.errorOf(() => it.encode({ child: { get bool() { throw 'mine' } } }))";
  expect(await inside(run)).toBe("mine");
});

test("unset fields of proto2 have their defaults", async () => {
  const found = await inside(({ decode, encode }) => {
    const old = decode(encode({ old: {} })).old!;
    return [old.text, old.data, old.low, old.high, old.half, old.endless, old.first, old.chosen];
  });
  const data = Uint8Array.of(0, 255, 10, 92, 97);
  expect(found).toEqual(['a "é"', data, -(2n ** 63n), 2n ** 64n - 1n, 0.5, -Infinity, 3, -7]);
});

test("any word can be a key of a map", async () => {
  const counts = await inside(({ decode, encode }) => {
    const all = structuredClone(decode(encode({ maps: {} })));
    const counts = all.maps!.byString;
    for (const word of ["constructor", "__proto__"]) counts[word] = (counts[word] ?? 0) + 1;
    return Object.entries(decode(encode(all)).maps!.byString).join(" ");
  });
  expect(counts).toBe("__proto__,1 constructor,1");
});

test("half an emoji is refused in keys and values", async () => {
  const errors = await inside(({ ctx, errorOf, words }) => [
    errorOf(() => words.set(ctx, "😀".slice(0, 1), "a")),
    errorOf(() => words.set(ctx, "a", "😀".slice(1))),
  ]);
  for (const error of errors) expect(error).toMatch(/half/);
  expect(await host.rows("environment", "words")).toEqual([]);
});
