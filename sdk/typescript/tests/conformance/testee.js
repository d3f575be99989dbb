// Passes the requests of protobuf's conformance runner to the module in the working directory.
// Messages in both directions begin with their length in four bytes.

import { spawn } from "node:child_process";
import { createInterface } from "node:readline";

const balsa = process.env.BALSA_BINARY;
const host = spawn(balsa, ["module", "host"], { stdio: ["pipe", "pipe", "inherit"] });
const replies = createInterface(host.stdout)[Symbol.asyncIterator]();

async function ask(step) {
  host.stdin.write(`${JSON.stringify(step)}\n`);
  const reply = JSON.parse((await replies.next()).value);
  if (reply.code !== "OK") throw new Error(JSON.stringify(reply));
  return reply;
}

await ask({ activate: "." });
let input = Buffer.alloc(0);
for await (const chunk of process.stdin) {
  input = Buffer.concat([input, chunk]);
  // The runner waits for each response.
  if (input.length < 4 || input.length < 4 + input.readUInt32LE()) continue;
  const reply = await ask({ call: "Test", request_base64: input.toString("base64", 4) });
  const output = Buffer.concat([Buffer.alloc(4), Buffer.from(reply.response_base64, "base64")]);
  output.writeUInt32LE(output.length - 4);
  process.stdout.write(output);
  input = Buffer.alloc(0);
}
host.stdin.end();
