// @ts-check
// Bundles the project in the current directory, its libraries and the SDK into one script.

import { isUtf8 } from "node:buffer";
import { existsSync, readFileSync } from "node:fs";
import { isBuiltin } from "node:module";
import { resolve } from "node:path";
import { unescape } from "node:querystring";
import { fileURLToPath } from "node:url";
import { build, formatMessages } from "esbuild";
import { recorder } from "./inputs.mjs";
import { unnamedEffects } from "./names.mjs";
import { asyncFunctions, newPromises } from "./promises.mjs";
import { checkStoredKeys } from "./stored-keys.mjs";

const ENTRY = "src/index.ts";
const SDK = fileURLToPath(new URL("../src/", import.meta.url));
const ZONES = `${SDK}time-zones.ts`;
const TARGET = `${SDK}target.ts`;
const HASH = `${SDK}globals/hash.ts`;
const USE_HASH = 'For SHA-256, import { createHash } from "node:crypto"; @noble/hashes has others.';

/**
 * @param {string} source a path in the source map
 * @returns {boolean}
 */
export function isSdk(source) {
  return resolve(source).startsWith(SDK);
}

/** @returns {Promise<{ code: string, map: import("./lines.mjs").SourceMap }>} */
export async function bundle() {
  checkStoredKeys();
  if (!existsSync(ENTRY)) throw new Error(`${ENTRY} is missing; it calls defineModule()`);
  // The globals come first, since libraries keep what they find when they are loaded.
  let built = await link(["balsa-sdk/globals", `./${ENTRY}`]);
  const inputs = Object.keys(built.metafile.inputs);
  inputs.forEach(expectUtf8);
  await expectNoMistakes(inputs.filter(isOwnCode), hasTarget(built.metafile));
  const additions = inputs.some(mayMakePromises) ? ["balsa-sdk/promises"] : [];
  if (inputs.some((file) => resolve(file) === ZONES)) {
    additions.push("balsa-sdk/intl");
  } else if (inputs.some(namesLocaleMethod)) {
    additions.push("balsa-sdk/dates");
  }
  if (additions.length > 0) built = await link(["balsa-sdk/globals", ...additions, `./${ENTRY}`]);
  process.stderr.write((await formatMessages(built.warnings, { kind: "warning" })).join(""));
  const [code = "", map = ""] = [".js", ".map"].map(
    (end) => built.outputFiles.find(({ path }) => path.endsWith(end))?.text,
  );
  /** @type {import("./lines.mjs").SourceMap} */
  const { sources, mappings } = JSON.parse(map);
  return { code, map: { sources: sources.map((url) => unescape(url)), mappings } };
}

/**
 * Gives the author's code `createHash`. A library that probes for Node.js must not find it.
 * @type {import("esbuild").Plugin}
 */
const hashes = {
  name: "hashes",
  setup(build) {
    build.onResolve({ filter: /^node:crypto$/ }, ({ kind, importer }) =>
      kind === "import-statement" && isOwnCode(importer.replaceAll("\\", "/")) ? { path: HASH } : null,
    );
  },
};

/**
 * @param {string[]} imports
 * @returns {Promise<import("esbuild").BuildResult<{ metafile: true, write: false }>>}
 */
function link(imports) {
  return build({
    stdin: { contents: imports.map((path) => `import "${path}";`).join(" "), resolveDir: "." },
    alias: {
      "balsa-sdk": `${SDK}index.ts`,
      "balsa-sdk/dates": `${SDK}globals/dates.ts`,
      "balsa-sdk/generated": `${SDK}generated.ts`,
      "balsa-sdk/globals": `${SDK}globals.ts`,
      "balsa-sdk/intl": `${SDK}globals/intl.ts`,
      "balsa-sdk/promises": `${SDK}globals/promises.ts`,
      "balsa-sdk/time-zones": ZONES,
    },
    plugins: [hashes, recorder],
    bundle: true,
    format: "iife",
    // Libraries then choose their code that does without Node.js.
    platform: "browser",
    target: "es2023",
    // The `async` functions of libraries then use the global `Promise`, which fails a call.
    supported: { "async-await": false, "async-generator": false, "for-await": false },
    define: { "process.env.NODE_ENV": '"production"' },
    outfile: "bundle.js",
    sourcemap: "external",
    sourcesContent: false,
    metafile: true,
    write: false,
    logLevel: "silent",
    logOverride: { "import-is-undefined": "error" },
  }).catch(async (/** @type {import("esbuild").BuildFailure} */ failure) => {
    if (!failure.errors) throw failure;
    for (const { location } of failure.errors) if (location) expectUtf8(location.file);
    const errors = await formatMessages(failure.errors.map(explain), { kind: "error" });
    throw new Error(errors.join(""));
  });
}

/**
 * @param {string} file
 * @returns {boolean}
 */
function isOwnCode(file) {
  const isCode = /\.[cm]?[jt]sx?$/.test(file) && existsSync(file);
  return isCode && !file.includes("node_modules/") && !isSdk(file);
}

/**
 * @param {string} file
 * @returns {boolean}
 */
function namesLocaleMethod(file) {
  return !isSdk(file) && existsSync(file) && readFileSync(file).includes("toLocale");
}

/**
 * @param {string} file
 * @returns {boolean}
 */
function mayMakePromises(file) {
  return !isSdk(file) && existsSync(file) && /\b(async|Promise)\b/.test(readFileSync(file, "utf8"));
}

/**
 * Whether the bundle has kept the code that sends effects.
 * @param {import("esbuild").Metafile} metafile
 * @returns {boolean}
 */
function hasTarget({ outputs }) {
  const parts = Object.values(outputs).flatMap(({ inputs }) => Object.entries(inputs));
  return parts.some(([file, { bytesInOutput }]) => bytesInOutput > 0 && resolve(file) === TARGET);
}

/**
 * @param {string[]} files
 * @param {boolean} sendsEffects
 */
async function expectNoMistakes(files, sendsEffects) {
  const found = await Promise.all([...files.map(asyncFunctions), ...files.map(newPromises)]);
  if (sendsEffects) found.push(await unnamedEffects(files));
  const errors = await formatMessages(found.flat(), { kind: "error" });
  if (errors.length > 0) throw new Error(errors.join(""));
}

/**
 * esbuild would silently replace the letters that it cannot read.
 * @param {string} file
 */
function expectUtf8(file) {
  const isOwnText = /\.([cm]?[jt]sx?|json|txt)$/.test(file) && !file.includes("node_modules/");
  if (isOwnText && existsSync(file) && !isUtf8(readFileSync(file))) {
    throw new Error(`${file} is not UTF-8; save it as UTF-8`);
  }
}

/**
 * Replaces advice on the options of esbuild, which an author cannot set.
 * @param {import("esbuild").Message} message
 * @returns {import("esbuild").PartialMessage}
 */
function explain(message) {
  if (message.text.startsWith("Top-level await")) {
    return { ...message, text: "a module is synchronous, and cannot use `await`" };
  }
  if (/globals\/hash\.ts"|^Could not resolve "(node:)?crypto"/.test(message.text)) {
    return { ...message, notes: [{ text: `A module cannot use the APIs of Node.js. ${USE_HASH}` }] };
  }
  const name = /^Could not resolve "([^.].*)"/.exec(message.text)?.[1];
  if (name === undefined) return message;
  const text = isBuiltin(name)
    ? "A module cannot use the APIs of Node.js. It has collections and effects."
    : "Is the package installed? Run `npm install`.";
  return { ...message, notes: [{ text }] };
}
