// @ts-check
// For a project's `npm run check`: fails for the `async` functions of which a build only warns.

import { bundle } from "./bundle.mjs";

bundle({ isStrict: true }).catch((/** @type {Error} */ error) => {
  console.error(error.message.trimEnd());
  process.exitCode = 1;
});
