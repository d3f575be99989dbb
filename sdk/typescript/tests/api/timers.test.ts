import { expect, test } from "vitest";
import { host, peek, run } from "./shop.ts";

test("timers run once at their time, unless they are moved, cancelled or taken", async () => {
  const due = host.nowMs + 1000;
  for (const name of ["a", "b", "c", "d"]) await run("remind", name);
  await host.advance(500);
  await run("remind", "b");
  expect(await run("forget", "c")).toEqual([due, true]);
  expect(await run("forget", "c")).toEqual([null, false]);
  const lists = (await run("take")).map(Object.fromEntries);
  expect(lists).toEqual([{ a: due }, { d: due, b: due + 500 }]);
  await host.advance(499);
  expect(await peek("notes")).toEqual([]);
  await host.advance(60_000);
  expect(await peek("notes")).toEqual(["d +0", "b +0"]);
});

test("a timer recurs until it is cancelled", async () => {
  await run("report");
  await host.advance(2000);
  expect(await run("stop")).toEqual([host.nowMs + 500, true]);
  await host.advance(2000);
  expect(await peek("notes")).toEqual(["report", "report"]);
});

test("a timer that fails is undone and retried, and holds up no other", async () => {
  await run("remind", "flaky");
  await run("remind", "good");
  await host.advance(60_000);
  expect(host.logs.join()).toContain("not yet");
  expect(await peek("notes")).toEqual(["good +0", "flaky +3000"]);
});

test("a timer that always fails is a finding", async () => {
  await run("remind", "hopeless");
  await expect(host.advance(1000)).rejects.toThrow("not yet");
});

test("a lease outlasts an outage", async () => {
  await run("lease");
  await host.run({ outage: "1h" });
  await host.run({ elect: true });
  await host.advance(700);
  expect([await peek("notes"), await run("sinceElection")]).toEqual([[], 700]);
  await host.advance(60_000);
  expect(await peek("notes")).toEqual(["expired"]);
});
