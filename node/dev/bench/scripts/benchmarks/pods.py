"""The settings and the memory of k8s/base, for nodes on this machine."""

import contextlib
import json
import os
import shutil
import tomllib
from collections.abc import Sequence
from pathlib import Path

from rig import Command

from .clusters import NODES, Balsa, scratch
from .report import Figures

BASE = Path(__file__).resolve().parents[5] / "k8s/base"
MEMORY_MIB = 512


def memory_group(stack: contextlib.ExitStack, node: int, mib: int = MEMORY_MIB) -> Path | None:
    """A new cgroup with limited memory and no swap, if this user may create one."""
    for root, limit, swap in [
        ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.swappiness"),
        ("/sys/fs/cgroup", "memory.max", "memory.swap.max"),
    ]:
        group = Path(root, f"balsa-bench-{os.getpid()}-{node}")
        with contextlib.suppress(OSError):
            group.mkdir()
            stack.callback(group.rmdir)
            if (group / limit).exists():
                (group / limit).write_text(str(mib << 20))
                if (group / swap).exists():
                    (group / swap).write_text("0")
                return group
    return None


def base_config(data: Path, ports: list[int]) -> Figures:
    """For a balsa.toml in `data`, to which its module is copied."""
    config = tomllib.loads((BASE / "balsa.toml").read_text())
    for key, offset in [("client_addr", 0), ("peer_addr", 1), ("http_addr", 80)]:
        config["node"][key] = [f"127.0.0.1:{port + offset}" for port in ports]
    config["node"]["data_dir"] = str(data / "{name}")
    config["tls"]["dir"] = "tls"
    shutil.copy(BASE / "kvstore.wasm", data)
    return config


def to_toml(config: Figures) -> str:
    lines = []
    for name, tables in config.items():
        is_array = isinstance(tables, list)
        for table in tables if is_array else [tables]:
            lines.append(f"[[{name}]]" if is_array else f"[{name}]")
            lines += [f"{key} = {json.dumps(value)}" for key, value in table.items()]
    return "\n".join(lines) + "\n"


def serve(data: Path, node: int, group: Path | None) -> list[str]:
    """The command that runs a node in its cgroup."""
    command = ["balsa", "serve", f"--name=balsa-{node}", f"--config={data}/balsa.toml"]
    return within(group, command)


def within(group: Path | None, command: list[str]) -> list[str]:
    if group:
        return ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(group), *command]
    return command


class Pods(Balsa):
    """Nodes like those of k8s/base. The owner can change `config` until it calls `write_config`."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        super().__init__(scratch(stack))
        self.groups = [memory_group(stack, node) for node in NODES]
        self.is_limited = all(self.groups)
        self.data = Path(self.directory).resolve()
        self.config = base_config(self.data, self.clients)
        if not self.is_limited:
            self.config["node"]["client_memory_bytes"] = f"{MEMORY_MIB // 4} MiB"

    def write_config(self) -> None:
        (self.data / "balsa.toml").write_text(to_toml(self.config))

    def commands(self) -> Sequence[Command]:
        return [serve(self.data, node, self.groups[node]) for node in NODES]

    def process(self, node: int) -> Path:
        self.running[node].check_running()
        return Path(f"/proc/{self.running[node].pid}")
