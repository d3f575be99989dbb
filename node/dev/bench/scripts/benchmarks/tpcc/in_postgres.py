"""The same tables and transactions in PostgreSQL: a primary and two quorum standbys."""

import contextlib
import json
import os
import shutil
import signal
import sys
from pathlib import Path

from ..clusters import NODES, run, say, scratch
from ..postgres import PORTS, PROGRAMS, USER, Postgres
from .sample import Transaction
from .side import CACHE_MIB, Size, copy, kept, rows

SQL = Path(__file__).parent
# PostgreSQL accepts no shorter time between two checkpoints.
SHORTEST_CYCLE_SECONDS = 30
SETTINGS = {
    # Only the timer begins a checkpoint. Each further one would put whole pages into the log again.
    "max_wal_size": "32GB",
    # A checkpoint is spread over this part of its cycle, so that it ends in the measured window.
    "checkpoint_completion_target": "0.1",
    "wal_buffers": "64MB",
    # Each statement is planned once, for rows that are in memory, and always uses its index.
    "plan_cache_mode": "force_generic_plan",
    "random_page_cost": "1.1",
    "enable_seqscan": "off",
    # This leaves out errors, and so the orders that are meant to roll back.
    "log_min_messages": "log",
}
# One server loads the rows, and keeps little of its log.
WHILE_LOADING = {
    "synchronous_standby_names": "",
    "max_wal_size": "128MB",
    "maintenance_work_mem": "256MB",
    "fsync": "off",
}
# For a load that is measured: indexes are sorted in memory, and nothing else runs.
FOR_COPY = {"maintenance_work_mem": "256MB", "wal_buffers": "64MB", "autovacuum": "off"}
PREWARM = """select sum(pg_prewarm(oid)) from pg_class
    where relnamespace = 'public'::regnamespace and relkind in ('r', 'i')"""


def set_up(stack: contextlib.ExitStack, postgres: Postgres, settings: dict[str, str]) -> None:
    """For servers that are not started yet. They stop when the stack closes."""
    if USER:
        shutil.chown(postgres.directory, USER)
    postgres.settings |= settings
    stack.callback(postgres.stop)


def copy_rows(postgres: Postgres, files: Path) -> None:
    """Creates the tables, fills them from these files, and then builds their indexes."""
    postgres.psql(f"--command=\\cd '{files}'", f"--file={SQL}/tables.sql")


def prepare(keep: Path, size: Size) -> Path:
    """The data directory of a stopped server with the first rows."""

    def fill(directory: Path) -> None:
        files = rows(keep, size)
        say(f"PostgreSQL: loading {files}")
        with contextlib.ExitStack() as stack:
            postgres = Postgres(str(directory), 0, CACHE_MIB)
            set_up(stack, postgres, WHILE_LOADING)
            postgres.start_node(0, "initdb", "--username=bench", "--auth=trust", "--locale=C")
            postgres.wait_for_primary()
            copy_rows(postgres, files)
            postgres.psql("--command=vacuum analyze")
            # After a clean shutdown, a copy of the directory can be a primary or a standby.
            server = postgres.servers.pop()
            server.send_signal(signal.SIGINT)
            server.wait()

    return kept(keep / size.name("PostgreSQL"), fill) / "0"


class InPostgres:
    def __init__(self, stack: contextlib.ExitStack, keep: Path, size: Size, seconds: int) -> None:
        """`seconds` is the length of the measured window, and so of a cycle of checkpoints."""
        loaded, directory = prepare(keep, size), Path(scratch(stack))
        for node in NODES:
            copy(loaded, directory / str(node))
        for node in NODES[1:]:
            (directory / f"{node}/standby.signal").touch()
        os.sync()

        say("starting PostgreSQL")
        cycle = {"checkpoint_timeout": f"{max(seconds, SHORTEST_CYCLE_SECONDS)}s"}
        self.postgres = self.new_servers(stack, directory)
        # Only standbys read this setting.
        source = {"primary_conninfo": self.postgres.connection()}
        set_up(stack, self.postgres, SETTINGS | cycle | source)
        self.postgres.serve(0)
        self.postgres.wait_for_primary()
        for node in NODES[1:]:
            self.postgres.serve(node)
        self.postgres.wait_for_standbys()
        self.postgres.psql(f"--file={SQL}/functions.sql")
        for node in NODES:
            run(f"{PROGRAMS}/psql", "-X", f"--command={PREWARM}", self.postgres.connection(node))

    def new_servers(self, stack: contextlib.ExitStack, directory: Path) -> Postgres:
        return Postgres(str(directory), 0, CACHE_MIB)

    def target(self) -> list[str]:
        return ["--postgres", f"--address={self.postgres.addresses[0]}:{PORTS[0]}"]

    def pids(self) -> list[int]:
        return [server.pid for server in self.postgres.servers]

    def responses(self, transactions: list[Transaction]) -> list[object]:
        query = "--command=select array_to_json(array(select to_json(it) from {} as it))"
        lines = self.postgres.psql(*(query.format(each.call) for each in transactions))
        return [json.loads(line) for line in lines.splitlines()]

    def cpu_seconds(self) -> float:
        # A count misses the process of a connection that ends just then, so it is repeated.
        return max(self.postgres.cpu_seconds() for _ in range(3))

    def begin_cycle(self) -> None:
        self.postgres.psql("--command=checkpoint")

    def checkpoints(self) -> int:
        # The statistics count a checkpoint when it begins. Standbys log "restartpoint" instead.
        return self.postgres.log.read_text().count("checkpoint complete")

    def next_order_ids(self) -> int:
        return int(self.postgres.psql("--command=select sum(next_order_id) from districts"))

    def check_conditions(self) -> None:
        if broken := self.postgres.psql(f"--file={SQL}/conditions.sql").split():
            sys.exit(f"error: consistency conditions are broken in PostgreSQL: {', '.join(broken)}")
