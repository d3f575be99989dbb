// Downloading a backup.

import { OPERATOR, may, operate, stream } from "./console-connect.js";
import { button, code, confirmed, h, onClick, save } from "./console-dom.js";
import { bytesField, field, fields, varint } from "./console-protobuf.js";
import { latest, ownStatus } from "./console-status.js";
import { encode, joined, size } from "./console-text.js";

/** @import { Bytes } from "./console-text.js" */

/** @type {number | undefined} The bytes so far, while a download runs. */
let progress;

export function backups() {
  const isRunning = progress !== undefined;
  const text = isRunning ? `${size(progress ?? 0)} received` : "Download a backup";
  return may("backup") && h("section", {},
    h("h2", {}, "Backup"),
    h("p", {}, "The whole state at one log index, for ", code("balsa restore"), "."),
    button(text, "backup", { disabled: isRunning }));
}

/**
 * CRC-32C, as in the header of a backup.
 * @param {Bytes} bytes
 */
function crc32c(bytes) {
  let crc = -1;
  for (const byte of bytes) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0);
  }
  return ~crc >>> 0;
}

/** The header of a backup file; the state follows it (docs/internals/formats.md). */
function backupHeader() {
  const [cluster, version] = [latest.status.clusterId, ownStatus()?.version].map(encode);
  const made = [2 << 3, ...varint(Date.now())];
  const requiresTls = latest.status.nodes.some((node) => node.tlsPeers === "required");
  const tls = requiresTls ? [5 << 3, 1] : [];
  const header = joined(bytesField(1, cluster), made, bytesField(3, version), tls);
  /** @param {number} number */
  const word = (number) => new Uint8Array(Uint32Array.of(number).buffer);
  return joined(encode("balsa backup 1\n"), word(header.length), header, word(crc32c(header)));
}

async function download() {
  // Browsers can move blobs to the disk, so the backup need not fit in memory.
  const received = [new Blob([backupHeader()])];
  progress = 0;
  try {
    await operate(async (options) => {
      for await (const message of stream(`${OPERATOR}Backup`, "proto", new Uint8Array(), options)) {
        const data = field(fields(message), 1) ?? new Uint8Array();
        received.push(new Blob([data]));
        progress = (progress ?? 0) + data.length;
      }
    });
    save(received, `balsa-${new Date().toISOString().replace(/:|\.\d+/g, "")}.backup`);
  } finally {
    progress = undefined;
  }
}

onClick({
  backup: async () => {
    const text = "The file has all data of the cluster, and is not encrypted.";
    if (await confirmed("Download a backup?", text, "Download")) await download();
  },
});
