// @ts-check
// Finds effects with neither a name nor a key. Sending such an effect would fail its command.
//
// Only the types show which call sends an effect. Other type errors stop no build.

import { readFileSync } from "node:fs";

/** From the property of `Named`, which the compiler quotes. */
const MISSING_PROPERTY = "add .name(..) before sending";
const text = "this effect needs a name, such as .name(`pay-${payee}`), or a .key(..)";
const notes = [
  { text: "Send the result of .name(..) itself, since a variable keeps the type of its first value." },
  { text: "A function that takes or returns a named request says so, as in `HttpRequest & Named`." },
];

/**
 * @param {string[]} files of a module that has a target
 * @returns {Promise<import("esbuild").PartialMessage[]>}
 */
export async function unnamedEffects(files) {
  const senders = files.filter((file) => readFileSync(file, "utf8").includes("send"));
  // Loading the compiler takes longer than a whole build without it.
  const { default: ts } = await import("typescript");

  /** @type {import("typescript").CompilerOptions} */
  const needed = { allowJs: true, checkJs: true, noCheck: false, noEmit: true, types: [] };
  const host = { ...ts.sys, onUnRecoverableConfigFileDiagnostic() {} };
  const settings = ts.getParsedCommandLineOfConfigFile("tsconfig.json", needed, host);
  const program = ts.createProgram(senders, settings?.options ?? needed);

  return senders
    .flatMap((file) => program.getSemanticDiagnostics(program.getSourceFile(file)))
    .filter((it) => ts.flattenDiagnosticMessageText(it.messageText, "").includes(MISSING_PROPERTY))
    .flatMap(({ file, start = 0 }) => {
      if (!file) return [];
      const { line, character: column } = file.getLineAndCharacterOfPosition(start);
      const lineText = file.text.split(/\r?\n/)[line];
      return { text, notes, location: { file: file.fileName, line: line + 1, column, lineText } };
    });
}
