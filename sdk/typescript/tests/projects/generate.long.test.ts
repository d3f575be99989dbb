import { cpSync } from "node:fs";
import { expect, test } from "vitest";
import { Project, balsa } from "./project.ts";

const PROTO = `syntax = "proto3";
package shop.v1;
import "balsa/v1/options.proto";
import "google/protobuf/empty.proto";
import "google/protobuf/struct.proto";
import "google/protobuf/wrappers.proto";
service Shop {
  rpc Delete(Account) returns (google.protobuf.Empty) { option (balsa_v1.method).webhook = "bank"; }
  rpc Get(Account) returns (Account);
  rpc Watch(Account) returns (stream Account);
  rpc Load(stream Account) returns (Uint8Array);
}
// Ends */ early.
message Account {
  enum SeatState { SEAT_STATE_UNSPECIFIED = 0; SEAT_STATE_HELD = 1; }
  enum Size { SIZE_NONE = 0; SIZE_2 = 1; }
  optional sint32 line_2b = 1 [json_name = "other"];
  repeated uint64 ids = 2 [jstype = JS_STRING];
  map<int32, SeatState> seats = 3;
  google.protobuf.Int64Value to_string = 4;
  google.protobuf.Struct extra = 5;
  oneof paid_by { bytes gift_card = 6; google.protobuf.BoolValue cash = 7; }
}
message Uint8Array {}
message Row {}
enum RowSchema { PLAIN = 0; }
`;

const SOURCE = `import { defineModule, encode } from "balsa-sdk";
import * as p from "./proto";
const account: p.Account = {
  line2b: p.Account_Size.SIZE_2, ids: ["1"], seats: { 1: p.Account_SeatState.HELD }, toString$: 1n,
  extra: { a: [null, { b: 1 }] }, paidBy: { case: "giftCard", value: new Uint8Array(1) },
};
encode(p.Account, account);
encode(p.Account, { paidBy: { case: "cash", value: { value: true } } });
encode(p.ledger_v1_Account, {});
encode(p.shop_v1_Uint8Array, {});
p.Shop.get.kind satisfies "query";
p.Shop.watch.kind satisfies "stream";
p.Shop.load.kind satisfies "commandOfAll";
console.log(p.Shop.delete.webhook);
export default defineModule({
  calls: [p.Ledger.transfer],
  services: [p.Shop.serve({ delete: () => ({}), get: (_, it) => it, watch() {}, load: () => ({}) })],
});
`;

const PAGE = `import { create, toJsonString } from "@bufbuild/protobuf";
import * as p from "./proto";
const account: p.Account = create(p.AccountSchema, {
  line2b: p.Account_Size.SIZE_2, ids: ["1"], seats: { 1: p.Account_SeatState.HELD }, toString$: 1n,
  extra: { a: [null] }, paidBy: { case: "cash", value: { value: true } },
});
create(p.RowSchema$) satisfies p.Row;
p.Shop.method.watch.methodKind satisfies "server_streaming";
console.log(toJsonString(p.Shop.method.delete.input, account), p.Shop.method.get.idempotency);
`;

test("the compiler and the runtime agree on awkward names and types", async () => {
  const project = await Project.create();
  const settings = { clients: ["ledger.proto"], queries: ["Shop/Get", "Shop/Watch"] };
  project.write("proto/shop.proto", PROTO);
  project.write("src/index.ts", SOURCE);
  expect(await project.build(2)).toContain('`queries` under "balsa" in package.json');
  project.write("proto/ledger.proto", project.read("balsa-sdk/modules/ledger.proto"));
  project.edit("package.json", '"shop"', '"@acme/shop"');
  project.edit("package.json", '"since"', `${JSON.stringify(settings).slice(1, -1)}, "since"`);
  expect(await project.run(1, balsa, "module", "generate", "--check")).toContain("src/proto.ts");
  expect(await project.build()).toContain("bank");
  const marks = project.read("dist/shop.wasm").toString().match(/<balsa\.calls \/[\w./]+>/g);
  expect([...new Set(marks)]).toEqual(["<balsa.calls /ledger.v1.Ledger/Transfer>"]);

  project.edit("package.json", '"clients"', '"web": "./src/", "clients"');
  expect(await project.build(2)).toContain("a folder of its own");
  project.edit("package.json", "./src/", "src/web");
  expect(await project.run(1, balsa, "module", "generate", "--check")).toContain("web/proto.ts");
  await project.run(0, balsa, "module", "generate");
  project.write("src/web/page.ts", PAGE);
  await project.run(0, "node_modules/.bin/tsc");
  await project.run(0, "node_modules/.bin/esbuild", "src/web/page.ts", "--bundle", "--outfile=a.js");
  expect(await project.run(0, "node", "a.js")).toBe(
    '{"other":1,"ids":["1"],"seats":{"1":"SEAT_STATE_HELD"},"toString":"1","extra":{"a":[null]},"cash":true} 1\n',
  );
});

const AWKWARD = `import { defineModule } from "balsa-sdk";
import * as p from "./proto";
const echo = <T>(_: unknown, request: T) => request;
const word: p.game_v1_keyof = { self: "a" };
console.log(word.self, p.Case.A, p.Case.A$);
export default defineModule({
  calls: [p.Other.get, p.Other.get$],
  services: [
    p.Game.serve({
      get$: () => ({ name: "upper" }), get: () => ({ name: "lower" }), getURL: echo, getUrl: echo,
      type: echo, self: echo, new: echo, call: echo, from: echo, default: echo, serve: echo,
      constructor$: echo, __proto__$: echo, _: echo, watch() {},
    }),
    p.T.serve({ t: echo }), p.Self.serve({}), p.Lobby.serve({}), p.LobbyServer.serve({}),
    p.lobby.serve({}), p.Bare.serve({ get: echo }),
  ],
});
`;

test("the code of awkward .proto files compiles, and each method gets its own calls", async () => {
  const project = await Project.create();
  const fixture = new URL("../../../../node/tests/fixtures/awkward", import.meta.url);
  project.remove("proto");
  cpSync(fixture, project.path("proto"), { recursive: true });
  const protos = ["game.proto", "bare.proto"];
  const settings = { protos, clients: ["called.proto"], web: "src/web" };
  project.edit("package.json", '"since"', `${JSON.stringify(settings).slice(1, -1)}, "since"`);
  project.write("src/index.ts", AWKWARD);
  expect(await project.build()).not.toContain("WARNING");
  await project.run(0, "node_modules/.bin/tsc");

  const steps = [{ activate: "dist/shop.wasm" }, { call: "Game/Get" }, { call: "Game/get" }];
  project.write("calls.jsonl", steps.map((step) => JSON.stringify(step)).join("\n"));
  const replies = await project.run(0, "sh", "-c", "balsa module host <calls.jsonl");
  expect(replies).toMatch(/upper.*lower/s);
});
