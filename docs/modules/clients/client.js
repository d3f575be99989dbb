const { randomUUID } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");
const grpc = require("@grpc/grpc-js");
const { loadSync } = require("@grpc/proto-loader");
const protobuf = require("protobufjs");

/** @type {Record<string, any>} */
const { kvstore } = grpc.loadPackageDefinition(loadSync("kvstore.proto"));
const nodes = "ipv4:127.0.0.1:6000,127.0.0.1:6100,127.0.0.1:6200";
const credentials = grpc.credentials.createInsecure();
const store = new kvstore.v1.KvStore(nodes, credentials, {
  "grpc.service_config": readFileSync("service.json", "utf8"),
  "grpc.keepalive_time_ms": 10_000,
  "grpc.keepalive_timeout_ms": 3_000,
  "grpc.keepalive_permit_without_calls": 1,
  "grpc.max_reconnect_backoff_ms": 1_000,
  "grpc.dns_min_time_between_resolutions_ms": 1_000,
});

const PASSING = [grpc.status.UNAVAILABLE, grpc.status.UNKNOWN, grpc.status.DEADLINE_EXCEEDED];

function newKey() {
  const time = Date.now().toString(16).padStart(12, "0");
  return `${time.slice(0, 8)}-${time.slice(8)}-7${randomUUID().slice(15)}`;
}

/** @param {any} client @param {string} method @param {object} request */
async function call(client, method, request, idempotencyKey = newKey()) {
  const send = promisify(client[method].bind(client));
  const metadata = new grpc.Metadata();
  metadata.set("idempotency-key", idempotencyKey);
  for (const end = Date.now() + 30_000; ; await sleep(200)) {
    try {
      return await send(request, metadata, { deadline: Date.now() + 5000 });
    } catch (error) {
      const { code } = /** @type {grpc.ServiceError} */ (error);
      if (!PASSING.includes(code) || Date.now() > end) throw error;
    }
  }
}

/** @param {Buffer} key @param {Buffer} value @param {string} [idempotencyKey] */
function put(key, value, idempotencyKey) {
  return call(store, "put", { key, value }, idempotencyKey);
}

const { root } = protobuf.parse(`syntax = "proto3";
  message Status { repeated Any details = 3; }
  message Any { string type_url = 1; bytes value = 2; }
  message ErrorInfo { string reason = 1; string domain = 2; map<string, string> metadata = 3; }
`);
const Status = root.lookupType("Status");
const ErrorInfo = root.lookupType("ErrorInfo");

/** @param {grpc.ServiceError} error */
function reason(error) {
  const [status] = error.metadata.get("grpc-status-details-bin");
  if (!Buffer.isBuffer(status)) return undefined;

  /** @type {{ typeUrl: string, value: Buffer }[]} */
  const details = Status.toObject(Status.decode(status), { arrays: true }).details;
  const infos = details
    .filter((detail) => detail.typeUrl.endsWith("/google.rpc.ErrorInfo"))
    .map((detail) => ErrorInfo.toObject(ErrorInfo.decode(detail.value)));
  return infos.find((info) => info.domain === "balsa")?.reason;
}

module.exports = { call, put, reason };
