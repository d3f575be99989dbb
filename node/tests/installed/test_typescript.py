"""Follows the guide to modules in TypeScript, with the .deb and Node.js, and without Rust."""

import contextlib
import os
import re
import shutil

import pytest
from conftest import BUILD_S, TARGET
from rig import UP_PORTS, Supervisor, free_ports
from shell import ROOT, run, until

# Text, and the block that follows it.
BLOCK = re.compile(r"(.*?)^```(\w+)\n(.*?)^```\n", flags=re.M | re.S)


class Reader(contextlib.ExitStack):
    def __init__(self, directory, path):
        super().__init__()
        self.directory = directory
        self.log = directory / "dev.log"
        self.env = {**os.environ, "PATH": path, "XDG_CACHE_HOME": str(directory / "cache")}
        # A debug binary compiles slowly, so all commands share its code.
        self.env["BALSA_TEST_COMPILED"] = str(directory / "compiled")

    def run(self, command, **options):
        options.update(cwd=self.directory, env=self.env, timeout=BUILD_S)
        return run("sh", "-c", command, **options)

    def type(self, command):
        if command.startswith("cd "):
            self.directory /= command.removeprefix("cd ")
        elif command == "balsa dev":
            self.start_dev()
        else:
            self.run(command)

    def start_dev(self):
        port = self.enter_context(free_ports(UP_PORTS))
        options = {"cwd": self.directory, "env": self.env}
        dev = Supervisor(self.log, "balsa", "dev", f"--port={port}", **options)
        self.callback(lambda: print(dev.output()))
        self.enter_context(dev).prints("no type errors")

    def expect(self, block):
        command, printed = block.removeprefix("$ ").strip().split("\n", 1)
        pattern = ".*".join(re.escape(part.strip()) for part in printed.split("..."))

        def prints_it():
            output = self.run(command, status=1 if "fuzz" in command else 0)
            assert re.fullmatch(pattern, output, flags=re.S), output
            return True

        # A query waits for the swap.
        until(prints_it) if "Shop/Top" in command else prints_it()

    def edit(self, name, diff):
        lines, file = diff.splitlines(keepends=True), self.directory / name
        old, new = ("".join(it[1:] for it in lines if it[0] != other) for other in "+-")
        assert file.read_text().count(old) == 1, old
        file.write_text(file.read_text().replace(old, new))


@pytest.fixture
def reader(packages, tmp_path):
    run("dpkg-deb", "--extract", *packages.glob("*.deb"), tmp_path)
    programs = tmp_path / "usr/bin"
    for name in "node", "npm", "sh", "cp", "sed":
        found = shutil.which(name) or shutil.which(name, path=TARGET / "venv/bin")
        (programs / name).symlink_to(found or pytest.skip("without Node.js"))
    with Reader(tmp_path, str(programs)) as reader:
        yield reader


def test_the_guide_needs_only_the_deb_and_node(reader):
    reader.run("cargo", status=127)
    files = []
    guide, _ = (ROOT / "docs/modules/typescript.md").read_text().split("\n## Messages\n")
    for text, kind, block in BLOCK.findall(guide):
        files += re.findall(r"`([\w/]+\.(?:ts|proto|json))`", text)
        if kind == "diff":
            reader.edit(files[-1], block)
        elif kind == "console":
            reader.expect(block)
        else:
            for command in block.splitlines():
                reader.type(command)
    assert "1 to 40 letters" in reader.run("balsa call Shop/Add", status=5)
    assert "export const Ledger" in (reader.directory / "src/proto.ts").read_text()
    reader.run("npm run check")
