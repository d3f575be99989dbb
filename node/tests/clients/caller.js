// See README.md.
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { newKey, put, reason, store } = require("./recipe.js");

createInterface(process.stdin).on("line", async (line) => {
  const [name, given] = line.split(" ");
  const key = given === "-" ? newKey() : given;
  const result = await put(Buffer.from(name), Buffer.from("1"), key).then(
    ({ version }) => ({ version: String(version) }),
    (error) => ({ error: { idempotency_key: key, reason: reason(error), text: error.message } }),
  );
  console.log(name, JSON.stringify(result));
});

async function follow() {
  for (;;) {
    try {
      for await (const { events = [] } of store.watch({ prefix: Buffer.from("mark") })) {
        for (const { value } of events) console.log(String(value));
      }
    } catch {
      await sleep(200);
    }
  }
}
follow();
