import { expect, test } from "vitest";
import { dev } from "./dev.ts";
import { Project, balsa } from "./project.ts";

const COLLECTIONS = `const orders = map(
  "orders",
  key.u32,
  value.versioned(proto.AddRequest, { version: 1, upgrade: () => ({ name: "upgraded" }) }),
);
const byName = orders.index("by-name", key.string, (order) => [order.name], { unique: true });
const lastId = item("last-id", value.u64);
timers("bills", key.string, (ctx, name) => {
  const [order] = byName.of(ctx, name).values();
  totals.set(ctx, name, order!.amount + lastId.get(ctx)!);
});

const service`;

test("imported rows reach the indexes and timers of a module, but only while it is editable", async () => {
  const project = await Project.create();
  project.edit("src/index.ts", "key, map,", "item, key, map, timers,");
  project.edit("src/index.ts", "const service", COLLECTIONS);
  const { says } = await dev(project);
  const imported = (code: number, file: string, rows: string, ...flags: string[]) => {
    project.write(file, rows);
    return project.run(code, balsa, "import", "shop", file, "--again", ...flags);
  };
  const orders = (code: number, rows: string, ...flags: string[]) =>
    imported(code, "orders.csv", `key,name,amount\n${rows}\n`, "--counter=last-id", ...flags);

  expect(await orders(0, "1,ann,100\n7,bob,0")).toContain("orders: 2 changed");
  expect(await orders(5, "2,ann,0")).toContain("by-name");
  expect(await orders(5, "1,eve,200")).toContain("another value");
  expect(await orders(0, "1,eve,200\n2,ann,0", "--overwrite")).toContain("orders: 2 changed");
  await imported(0, "bills.csv", "time_ms,key\n5,eve\n", "--timers");
  const total = () => project.run(0, balsa, "call", "Shop/Get", '{"name":"eve"}');
  await expect.poll(total).toContain('"208"');

  project.edit("src/index.ts", "editable: true,", "");
  await says("activated in place of");
  expect(await orders(5, "3,max,0")).toContain("editable");
});
