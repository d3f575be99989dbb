import { expect, test } from "vitest";
import { Project, balsa } from "./project.ts";

const PROTO = `
service Jobs {
  rpc Fill(Count) returns (Count);
  rpc Delete(Count) returns (Count);
  rpc Fetch(Count) returns (Count);
  rpc List(Count) returns (Orders) { option idempotency_level = NO_SIDE_EFFECTS; }
}
message Count { uint32 count = 1; }
message Line { string sku = 1; uint32 count = 2; uint32 price = 3; }
message Order { string owner = 1; string state = 2; repeated Line lines = 3; }
message Orders { repeated Order orders = 1; }
`;

const JOBS = `import { handler, key, map, target, value } from "balsa-sdk";
import { Jobs, Order } from "./proto";

const orders = map("orders", key.u32, Order);
orders.index("by-owner", key.string, (order) => [order.owner]);
const api = target("api");
const fetched = handler("fetched", value.u32, (_, __, { answer }) => {
  console.log("parsed", answer.json().length);
});

export const jobs = Jobs.serve({
  fill(ctx, { count }) {
    const last = orders.range(ctx, {}).reverse().keys().first() ?? 0;
    for (let id = last + 1; id <= last + count; id++) {
      const lines = ["apple", "pear"].map((sku) => ({ sku, count: 2, price: id }));
      orders.set(ctx, id, { owner: "customer " + id, state: "open", lines });
    }
    return {};
  },
  delete(ctx, { count }) {
    for (const [id] of orders.range(ctx, {}).limit(count)) orders.delete(ctx, id);
    return { count: orders.range(ctx, {}).keys().first() - 1 };
  },
  fetch(ctx) {
    api.get("/items").name("items").send(ctx, fetched, 0);
    return {};
  },
  list(ctx) {
    return { orders: [...orders.range(ctx, {}).values()] };
  },
});
`;

const ITEMS = Array.from({ length: 1750 }, (_, id) => ({
  id,
  name: `item number ${id}`,
  price: id * 1.25,
  tags: ["a", "b"],
  done: false,
  note: null,
  owner: { id: `u${id}`, email: `someone${id}@example.com` },
}));

const call = (method: string, count = 0) => ({
  call: `Jobs/${method}`,
  request: { count },
  expect: { code: "OK" },
});

test("a new project can parse the largest answer, list 5000 rows and delete 1500", async () => {
  const project = await Project.create();
  project.write("proto/shop.proto", project.read("proto/shop.proto") + PROTO);
  project.write("src/jobs.js", JOBS);
  project.edit("src/index.ts", "import * as", 'import { jobs } from "./jobs";\nimport * as');
  project.edit("src/index.ts", "[service]", "[service, jobs]");
  const steps = [
    { activate: "." },
    call("Fetch"),
    {
      answer: "api",
      status: 200,
      body: JSON.stringify(ITEMS).padEnd(256 * 1024),
      expect: { logs: ["shop info: parsed 1750"] },
    },
    ...Array(5).fill(call("Fill", 1000)),
    { ...call("List"), expect: { response: { orders: Array(5000).fill({}) } } },
    { ...call("Delete", 1500), expect: { response: { count: 1500 } } },
  ];
  project.write("jobs.jsonl", steps.map((step) => `${JSON.stringify(step)}\n`).join(""));
  // It also fails if a command or a handler uses half of its fuel.
  await project.run(0, balsa, "module", "host", "jobs.jsonl");
});

const QUEUE = `import { key, map, value } from "balsa-sdk";
import { Jobs } from "./proto";

const queue = map("queue", key.u32, value.u32);
const byTime = queue.index("by-time", key.u32, (time) => [time]);
const ranges = (ctx) => [queue.range(ctx), queue.range(ctx).reverse(), byTime.range(ctx)];

function head(entries) {
  for (const [id] of entries) return { count: id };
}

export const jobs = Jobs.serve({
  fill(ctx, { count }) {
    for (let id = count; id < count + 500; id++) queue.set(ctx, id, id);
    return {};
  },
  delete: (ctx, { count }) => head(ranges(ctx)[count]),
  fetch: (ctx, { count }) => head(ranges(ctx)[count].limit(1)),
  list: () => ({}),
});
`;

test("a loop that ends after its first row costs little more than a limit of one", async () => {
  const project = await Project.create();
  project.write("proto/shop.proto", project.read("proto/shop.proto") + PROTO);
  project.write("src/jobs.js", QUEUE);
  project.edit("src/index.ts", "import * as", 'import { jobs } from "./jobs";\nimport * as');
  project.edit("src/index.ts", "[service]", "[service, jobs]");
  const steps = [
    { activate: "." },
    ...[0, 500, 1000, 1500].map((first) => call("Fill", first)),
    ...[0, 1, 2].flatMap((range) => [call("Delete", range), call("Fetch", range)]),
  ];
  project.write("jobs.jsonl", steps.map((step) => `${JSON.stringify(step)}\n`).join(""));

  const output = await project.run(0, balsa, "module", "host", "jobs.jsonl");
  const replies = output.split("\n").filter((line) => line.startsWith("{"));
  const fuel = replies.slice(5).map((line) => JSON.parse(line).fuel as number);
  for (const at of [0, 2, 4]) expect(fuel[at], `${fuel}`).toBeLessThan(1.2 * fuel[at + 1]!);
});

const PHASES = `import { Jobs } from "./proto";

export const jobs = Jobs.serve({
  fill() {
    const text = "a".repeat(500);
    let count = Array.from({ length: 18_000 }, () => text.slice(20)).length;
    count += Array.from({ length: 9 }, () => new ArrayBuffer(1_000_000)).length;
    return { count };
  },
  delete: () => ({}),
  fetch: () => ({}),
  list: () => ({}),
});
`;

test("the memory of small values that are freed serves for large ones", async () => {
  const project = await Project.create();
  project.write("proto/shop.proto", project.read("proto/shop.proto") + PROTO);
  project.write("src/jobs.js", PHASES);
  project.edit("src/index.ts", "import * as", 'import { jobs } from "./jobs";\nimport * as');
  project.edit("src/index.ts", "[service]", "[service, jobs]");
  // Each of the two lists takes more than half of the 16 MiB.
  const steps = [{ activate: "." }, call("Fill")];
  project.write("jobs.jsonl", steps.map((step) => `${JSON.stringify(step)}\n`).join(""));
  await project.run(0, balsa, "module", "host", "jobs.jsonl");
});

test("a new project declares the same limits with and without a page", async () => {
  const limits = (project: Project) => /limits: .*/.exec(`${project.read("src/index.ts")}`)![0];
  expect(limits(await Project.create("--react"))).toBe(limits(await Project.create()));
});
