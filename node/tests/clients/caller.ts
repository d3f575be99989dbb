// See README.md.
import { createInterface } from "node:readline";
import { ConnectError, createClient } from "@connectrpc/connect";
import { OutcomeUnknownError, cluster, reasonOf } from "balsa-client";
import { KvStore } from "./gen/kvstore_pb.js";

const balsa = cluster(["http://127.0.0.1:6100", "http://127.0.0.1:6200"]);
const store = createClient(KvStore, balsa);

createInterface(process.stdin).on("line", async (line) => {
  const [name = "", key = ""] = line.split(" ");
  const headers = new Headers(key === "-" ? {} : { "idempotency-key": key });
  const request = { key: Buffer.from(name), value: Buffer.from("1") };
  const result = await store.put(request, { headers }).then(
    ({ version }) => ({ version: String(version) }),
    (error: ConnectError) => {
      const key = error instanceof OutcomeUnknownError ? error.key : undefined;
      const reason = reasonOf(error) ?? reasonOf(error.cause);
      return { error: { idempotency_key: key, reason, text: error.message } };
    },
  );
  console.log(name, JSON.stringify(result));
});

balsa.live(KvStore.method.get, { key: Buffer.from("mark") }).subscribe(({ data }) => {
  if (data?.kv) console.log(Buffer.from(data.kv.value).toString());
});
