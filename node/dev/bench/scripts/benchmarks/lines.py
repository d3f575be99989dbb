"""Order lines in Balsa and in PostgreSQL, and the ways to give each line a unit price."""

import contextlib
import http.client
import json
import os
import shutil
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Protocol

from rig import Failure, until

from .clusters import CHECKPOINT_SECONDS, NODES, Balsa, run, say, scratch, started
from .postgres import PROGRAMS, start_postgres
from .report import Figures

SOURCES = Path(__file__).resolve().parents[2] / "lines"
# The version of the module with each schema in SOURCES.
VERSIONS = {
    "first": "0.1.0",
    "indexed": "0.1.0",
    "each-row": "0.2.0",
    "versioned": "0.2.0",
    "copy": "0.2.0",
    "switch": "0.3.0",
}
# The quantity with which each line is loaded.
QUANTITY = 5
# Rows of one command that loads them.
LOAD_ROWS = 4000
# For a call, and for the work after a deployment.
PATIENCE_SECONDS = 3600


class Unavailable(Failure):
    """A call has no outcome yet, and must be repeated with the same idempotency key."""


# Sells a unit on the line with this id, under this idempotency key. Raises Failure.
Sell = Callable[[int, str], object]


class System(Protocol):
    def connect(self) -> contextlib.AbstractContextManager[Sell]: ...

    def change(self) -> None:
        """Changes the schema, and returns when no node has any work left for that."""

    def cpu_seconds(self) -> float: ...

    def sums(self) -> tuple[int, int]:
        """The number of lines, and their total quantity. Raises Failure if a line is wrong."""


def build(binary: str, schemas: Sequence[str], directory: Path) -> None:
    """Builds those modules that `directory` lacks, with this binary's SDK and users' settings."""
    missing = [name for name in schemas if not (directory / f"{name}.wasm").exists()]
    if not missing:
        return
    directory.mkdir(parents=True, exist_ok=True)
    # The dependencies of all projects are compiled once.
    env = {"CARGO_TARGET_DIR": str(Path("target/shop").absolute()), **os.environ}

    with contextlib.ExitStack() as stack:
        project = Path(scratch(stack)).resolve()
        run(binary, "module", "new", "lines", f"--dir={project}")
        shutil.copy(SOURCES / "lines.proto", project / "proto")
        shutil.copy(SOURCES / "lib.rs", project / "src")
        manifest = (project / "Cargo.toml").read_text()
        for name in missing:
            say(f"building the module with the schema {name}")
            shutil.copy(SOURCES / f"{name}.rs", project / "src/schema.rs")
            (project / "Cargo.toml").write_text(manifest.replace("0.1.0", VERSIONS[name], 1))
            command = [binary, "module", "build"]
            built = subprocess.check_output(command, cwd=project, env=env, text=True)
            shutil.copy(project / built.splitlines()[0], directory / f"{name}.wasm")


def call(node: http.client.HTTPConnection, method: str, request: object, key: str = "") -> Figures:
    headers = {"content-type": "application/json"} | ({"idempotency-key": key} if key else {})
    try:
        node.request("POST", f"/lines.v1.Lines/{method}", json.dumps(request), headers)
        response = node.getresponse()
        body = response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        node.close()
        raise Unavailable(str(error)) from error

    if response.status in (503, 504):
        raise Unavailable(body)
    if response.status != 200:
        raise Failure(f"{method} has failed: {body}")
    return dict(json.loads(body))


def call_until_answered(
    node: http.client.HTTPConnection, method: str, request: object, key: str = ""
) -> Figures:
    def attempt() -> list[Figures]:
        with contextlib.suppress(Unavailable):
            return [call(node, method, request, key)]
        return []

    return until(attempt, f"a call of {method} is answered")[0]


class InBalsa:
    """Three new nodes with the first schema. `change` deploys the `schemas` in turn."""

    def __init__(
        self, stack: contextlib.ExitStack, binary: str, modules: Path, schemas: Sequence[str]
    ) -> None:
        self.modules = modules
        self.schemas = schemas
        self.cluster = started(stack, Balsa(scratch(stack), binary=binary), "--no-restart")
        self.cluster.patience = PATIENCE_SECONDS
        # `change` is timed.
        self.cluster.longest_pause = 0.2
        endpoints = Path(self.cluster.directory, "endpoints")
        self.cluster.wait("the file of endpoints exists", endpoints.exists)
        self.deploy("first")
        self.address = self.cluster.endpoints([self.cluster.leader()])

    def connection(self) -> contextlib.closing[http.client.HTTPConnection]:
        connection = http.client.HTTPConnection(self.address, timeout=PATIENCE_SECONDS)
        return contextlib.closing(connection)

    def load(self, rows: int) -> None:
        """The module makes up the rows, which is much faster than sending them."""

        def load_from(first: int) -> None:
            request = {"first": first, "count": min(LOAD_ROWS, rows - first)}
            with self.connection() as node:
                call_until_answered(node, "Load", request, str(uuid.uuid4()))

        say(f"Balsa: writing {rows} rows")
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(load_from, range(0, rows, LOAD_ROWS)))
        self.cluster.settle(CHECKPOINT_SECONDS)

    @contextlib.contextmanager
    def connect(self) -> Iterator[Sell]:
        with self.connection() as node:
            yield lambda line, key: call(node, "Sell", {"id": line}, key)

    def deploy(self, schema: str) -> None:
        options = [f"--timeout={PATIENCE_SECONDS}s"]
        if schema == "each-row":
            options.append(f"--allow=pause:{VERSIONS[schema]}")
        report = self.cluster.operate("module", "push", f"{self.modules}/{schema}.wasm", *options)
        print(report, end="", file=sys.stderr)

        # This gauge has a sample for each task of the module, whether it has stalled or not.
        def is_idle(node: int) -> bool:
            metrics = self.cluster.ask(node, "/metrics")
            return bool(metrics) and 'balsa_module_stalled{module="lines"' not in metrics

        # The leader comes first, since a follower may not have applied the deployment yet.
        for node in (self.cluster.leader(), *NODES):
            self.cluster.wait(f"node {node} has finished {schema}", partial(is_idle, node))

    def change(self) -> None:
        for schema in self.schemas:
            say(f"Balsa: deploying {schema}")
            self.deploy(schema)

    def cpu_seconds(self) -> float:
        return self.cluster.cpu_seconds()

    def sums(self) -> tuple[int, int]:
        rows = quantity = 0
        token = ""
        with self.connection() as node:
            while True:
                page = call_until_answered(node, "Sum", {"token": token})
                rows += page.get("rows", 0)
                quantity += page.get("quantity", 0)
                if not (token := page.get("next", "")):
                    return rows, quantity


class InPostgres:
    """A new primary and two standbys. `change` rewrites the table under an exclusive lock."""

    PRICE = "(100 + item % 9900)"

    def __init__(self, stack: contextlib.ExitStack, rows: int) -> None:
        postgres = start_postgres(stack, rows, schema="lines.sql")
        if not postgres:
            raise Failure("PostgreSQL is not available")
        self.postgres = postgres
        postgres.wait_for_standbys()

    @contextlib.contextmanager
    def connect(self) -> Iterator[Sell]:
        """A connection is one psql, so that both systems have the same callers."""
        command = [f"{PROGRAMS}/psql", "-XAt", "--set=ON_ERROR_STOP=1", self.postgres.connection()]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as psql:

            def sell(line: int, _key: str) -> None:
                assert psql.stdin and psql.stdout
                changes = f"quantity = quantity + 1, amount = amount + {self.PRICE}"
                print(f"update lines set {changes} where id = {line};", file=psql.stdin, flush=True)
                if (answer := psql.stdout.readline()) != "UPDATE 1\n":
                    raise Failure(f"an update has failed: {answer!r}")

            yield sell

    def change(self) -> None:
        say("PostgreSQL: altering the table")
        column = "unit_price bigint generated always as (amount / quantity) stored"
        self.postgres.psql("-c", f"alter table lines add {column}")
        self.postgres.wait_for_standbys()

    def cpu_seconds(self) -> float:
        return self.postgres.cpu_seconds()

    def sums(self) -> tuple[int, int]:
        is_wrong = f"unit_price <> {self.PRICE} or amount <> quantity * {self.PRICE}"
        query = f"select count(*), sum(quantity), count(*) filter (where {is_wrong}) from lines"
        rows, quantity, wrong = map(int, self.postgres.psql("-c", query).split("|"))
        if wrong:
            raise Failure(f"{wrong} lines are wrong")
        return rows, quantity
