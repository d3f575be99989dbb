// See README.md.
const { Readable } = require("node:stream");
const grpc = require("@grpc/grpc-js");
const { loadSync } = require("@grpc/proto-loader");

const [streams, commands] = process.argv.slice(2).map(Number);
const { kvstore } = grpc.loadPackageDefinition(loadSync("kvstore.proto"));
const credentials = grpc.credentials.createInsecure();
const store = new kvstore.v1.KvStore(process.env.BALSA_ENDPOINTS, credentials);

function* requests() {
  for (let number = 0; number < commands; number++) yield { key: Buffer.from(`${number}`) };
}

function load() {
  const call = store.load();
  Readable.from(requests()).pipe(call);
  return call.reduce((count) => count + 1, 0);
}

Promise.all(Array.from({ length: streams }, load)).then((counts) => {
  console.log(String(counts.reduce((sum, count) => sum + count)));
  store.close();
});
