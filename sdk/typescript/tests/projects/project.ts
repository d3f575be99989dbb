// A new project outside the checkout, in a path with a space and an accent.

import { execFile } from "node:child_process";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, onTestFinished } from "vitest";

export const balsa = process.env.BALSA_BINARY!;
const packages = fileURLToPath(new URL("../../node_modules", import.meta.url));

export class Project {
  readonly root = fs.mkdtempSync(join(tmpdir(), "café "));
  readonly env = { ...process.env, PATH: `${dirname(balsa)}:${process.env.PATH}`, NO_COLOR: "1" };

  static create(...options: string[]) {
    return Project.named("shop", ...options);
  }

  static async named(name: string, ...options: string[]) {
    const project = new Project();
    onTestFinished(() => fs.rmSync(project.root, { recursive: true }));
    await project.run(0, balsa, "module", "new", name, "--lang", "ts", "--dir", ".", ...options);
    // In place of `npm install`, which needs a registry.
    fs.mkdirSync(project.path("node_modules"));
    const ofModule = [".bin", "@bufbuild", "@types", "esbuild", "typescript", "vitest"];
    const ofPage = ["@connectrpc", "oidc-client-ts", "react", "react-dom", "vite"];
    for (const name of [...ofModule, ...ofPage, "moment-timezone"]) {
      fs.symlinkSync(join(packages, name), project.path(`node_modules/${name}`));
    }
    fs.symlinkSync("../balsa-sdk/module", project.path("node_modules/balsa-sdk"));
    fs.symlinkSync("../balsa-sdk/client", project.path("node_modules/balsa-client"));
    return project;
  }

  /** All output of a command, which must end with `code`. */
  async run(code: number, program: string, ...args: string[]) {
    const [ended, output] = await new Promise<[unknown, string]>((resolve) => {
      execFile(program, args, { cwd: this.root, env: this.env }, (error, out, errors) =>
        resolve([error ? error.code : 0, out + errors]),
      );
    });
    expect(ended, output).toBe(code);
    return output;
  }

  build(code = 0) {
    return this.run(code, balsa, "module", "build");
  }

  path(file: string) {
    return join(this.root, file);
  }

  read(file: string) {
    return fs.readFileSync(this.path(file));
  }

  write(file: string, contents: string | Buffer) {
    fs.mkdirSync(dirname(this.path(file)), { recursive: true });
    fs.writeFileSync(this.path(file), contents);
  }

  edit(file: string, old: string, text: string) {
    expect(this.read(file).toString()).toContain(old);
    this.write(file, this.read(file).toString().replace(old, text));
  }

  remove(file: string) {
    fs.rmSync(this.path(file), { recursive: true });
  }
}
