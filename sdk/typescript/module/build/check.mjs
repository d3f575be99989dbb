// @ts-check
// For a project's `npm run check`: finds the mistakes that bundling finds, without a whole build.

import { bundle } from "./bundle.mjs";

bundle().catch((/** @type {Error} */ error) => {
  console.error(error.message.trimEnd());
  process.exitCode = 1;
});
