// node ../pack.js [--undo]: prepares the package in this directory for `npm pack`.
//
// In the repository, `exports` name TypeScript files, so that copies need no build. Node.js cannot
// load those from node_modules, so a packed package has JavaScript and declarations in dist/.

import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { relative, resolve } from "node:path";
import ts from "typescript";

function compile() {
  const { config } = ts.readConfigFile("tsconfig.json", ts.sys.readFile);
  const { fileNames, options } = ts.parseJsonConfigFileContent(
    { ...config, include: ["src"] },
    ts.sys,
    resolve("."),
    { noEmit: false, noEmitOnError: true, declaration: true, rootDir: "src", outDir: "dist" },
  );
  const { diagnostics } = ts.createProgram(fileNames, options).emit();
  if (diagnostics.length > 0) {
    console.error(ts.formatDiagnostics(diagnostics, ts.createCompilerHost(options)));
    process.exit(1);
  }
  for (const file of fileNames.filter((name) => name.endsWith(".d.ts"))) {
    cpSync(file, resolve("dist", relative("src", file)));
  }
}

const manifest = readFileSync("package.json", "utf8");
rmSync("dist", { recursive: true, force: true });
if (process.argv.includes("--undo")) {
  writeFileSync("package.json", manifest.replace(/"\.\/dist\/([\w/-]+)\.js"/g, '"./src/$1.ts"'));
} else {
  compile();
  writeFileSync("package.json", manifest.replace(/"\.\/src\/([\w/-]+)\.ts"/g, '"./dist/$1.js"'));
}
