import { fileURLToPath } from "node:url";
import { defineConfig } from "vitest/config";

const target =
  process.env.CARGO_TARGET_DIR ?? fileURLToPath(new URL("../../target", import.meta.url));
process.env.BALSA_BINARY ||= `${target}/debug/balsa`;
process.env.BALSA_BIN ||= process.env.BALSA_BINARY;
process.env.BALSA_TEST_COMPILED ??= `${target}/tmp/compiled`;
process.env.BALSA_MODULES_DIR ||= `${target}/wasm/wasm32-wasip1/wasm`;

const tests = "{client,module,runtime,examples,tests}/**";
const long = `${tests}/*.long.test.ts`;

export default defineConfig({
  test: {
    exclude: ["**/node_modules", "**/target", "**/template"],
    // It prints the time of each test.
    reporters: ["verbose"],
    // These only end a test that hangs.
    testTimeout: 600_000,
    hookTimeout: 600_000,
    expect: { poll: { timeout: 90_000 } },
    // Tests mostly wait for nodes.
    maxWorkers: "100%",
    projects: [
      { extends: true, test: { name: "short", include: [`${tests}/*.test.ts`], exclude: [long] } },
      { extends: true, test: { name: "long", include: [long] } },
    ],
  },
});
