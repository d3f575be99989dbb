"""The ledger in PostgreSQL: a primary and two standbys, of which one must sync each commit."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from rig import LOOPBACK

from .clusters import NODES, PORT, run, say, scratch, stat
from .report import Figures

PROGRAMS = Path("target/postgres/usr/lib/postgresql/15/bin").absolute()
PORTS = [PORT + 100 * node + 20 for node in NODES]
# It refuses to run as root.
USER = "nobody" if os.getuid() == 0 else None
SETTINGS = {
    "unix_socket_directories": "",
    "max_wal_size": "4GB",
    "jit": "off",
    "synchronous_standby_names": "ANY 1 (node1, node2)",
}
# As in node/dev/bench/src/transfers/pairs.rs, an account that would pay itself pays the next one.
SCRIPT = r"""
\set payer {account}
\set payee {account}
\set payee case when :payer = :payee then :payee % {accounts} + 1 else :payee end
\set high :high + 1
\set low random(0, 9000000000000000000)
select transfer(:high, :low, :payer, :payee, 1);
"""
WARMUP_SECONDS = 1


def figures_of(log: str, seconds: int) -> Figures:
    """The figures that balsa-bench would print, from pgbench's log of transactions."""
    lines = (map(int, line.split()) for line in log.splitlines())
    ends = [(second * 10**6 + micros, took) for _, _, took, _, second, micros in lines]
    # pgbench counts the time to connect as part of its duration, so it runs a second longer.
    start = min(end - took for end, took in ends) + WARMUP_SECONDS * 10**6
    stop = min(start + seconds * 10**6, max(end for end, _ in ends))
    ms = sorted(took / 1000 for end, took in ends if start <= end < stop)
    if not ms:
        sys.exit("error: PostgreSQL made no transfer after the warm-up")
    return {
        "per_second": len(ms) * 10**6 / (stop - start),
        "p50_ms": ms[len(ms) // 2],
        "p99_ms": ms[len(ms) * 99 // 100],
        "acknowledged": len(ends),
        # An error ends the benchmark.
        "failed": 0,
        "errors": 0,
    }


class Postgres:
    name = "PostgreSQL"
    nodes = NODES

    def __init__(self, directory: str, accounts: int, buffers_mib: int) -> None:
        self.settings = {**SETTINGS, "shared_buffers": f"{buffers_mib}MB"}
        self.directory, self.accounts = Path(directory).absolute(), accounts
        self.log = self.directory / "log"
        self.addresses = [LOOPBACK for _ in NODES]
        self.servers: list[subprocess.Popen[bytes]] = []

    def connection(self, node: int = 0) -> str:
        """How a client reaches a server, by default the primary."""
        return f"host={self.addresses[node]} port={PORTS[node]} user=bench dbname=postgres"

    def spawn(self, program: str, node: int, *options: str) -> subprocess.Popen[bytes]:
        command = [f"{PROGRAMS}/{program}", "-D", f"{self.directory}/{node}", *options]
        with self.log.open("a") as log:
            return subprocess.Popen(command, user=USER, stdout=log, stderr=log)

    def start_node(self, node: int, creator: str, *options: str) -> None:
        if self.spawn(creator, node, *options).wait():
            sys.exit(self.log.read_text())
        self.serve(node)

    def serve(self, node: int) -> None:
        settings = {**self.settings, "port": PORTS[node], "cluster_name": f"node{node}"}
        settings["listen_addresses"] = self.addresses[node]
        flags = [f"--{name}={value}" for name, value in settings.items()]
        self.servers.append(self.spawn("postgres", node, *flags))

    def start_all(self) -> None:
        if USER:
            shutil.chown(self.directory, USER)
        self.start_node(0, "initdb", "--username=bench", "--auth=trust", "--locale=C")
        self.wait(lambda: "ready to accept connections" in self.log.read_text())
        for node in self.nodes[1:]:
            self.start_node(node, "pg_basebackup", "-Rd", self.connection(), "--checkpoint=fast")
        self.wait_for_standbys()

    def start(self, schema: str = "ledger.sql") -> None:
        self.start_all()
        self.psql(f"--set=accounts={self.accounts}", f"--file={Path(__file__).with_name(schema)}")

    def stop(self) -> None:
        for server in self.servers:
            server.send_signal(signal.SIGQUIT)
            server.wait()

    def wait(self, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + 60
        while not is_done():
            if time.monotonic() > deadline or any(each.poll() for each in self.servers):
                sys.exit(f"error: PostgreSQL is not ready:\n{self.log.read_text()}")
            time.sleep(0.1)

    def psql(self, *options: str) -> str:
        options = ("-XAtq", "--set=ON_ERROR_STOP=1", *options)
        return run(f"{PROGRAMS}/psql", *options, self.connection())

    def wait_for_primary(self) -> None:
        self.wait(lambda: not subprocess.call([f"{PROGRAMS}/pg_isready", "-qd", self.connection()]))

    def wait_for_standbys(self) -> None:
        """Until all are part of the quorum, and have applied what is written now."""
        now = self.psql("-c", "select pg_current_wal_flush_lsn()").strip()
        query = f"""select count(*) from pg_stat_replication
            where sync_state = 'quorum' and replay_lsn >= '{now}'"""
        self.wait(lambda: int(self.psql("-c", query)) == len(self.nodes) - 1)

    def cpu_seconds(self) -> float:
        """Of the servers and their children, including those that have ended."""
        servers, ticks = {server.pid for server in self.servers}, 0
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                text = (process / "stat").read_text()
                if servers & {int(process.name), stat(text, 4)}:
                    ticks += stat(text, 14, 15, 16, 17)
        return ticks / os.sysconf("SC_CLK_TCK")

    def measure(self, load: str, zipf: float, in_flight: int, seconds: int) -> Figures:
        count, script = self.accounts, self.directory / "script"
        account = f"random_zipfian(1, {count}, {zipf})" if zipf else f"random(1, {count})"
        script.write_text(SCRIPT.format(account=account, accounts=count))
        cpu = self.cpu_seconds()
        run(
            *(f"{PROGRAMS}/pgbench", "--no-vacuum", "--protocol=prepared", f"--file={script}"),
            *(f"--client={in_flight}", f"--time={WARMUP_SECONDS + seconds + 1}"),
            *("--log", f"--log-prefix={self.directory}/transactions"),
            *(f"--define=high={time.time_ns()}", self.connection()),
        )
        [log] = self.directory.glob("transactions.*")
        figures = figures_of(log.read_text(), seconds)
        log.unlink()
        self.wait_for_standbys()
        figures["cpu_us"] = (self.cpu_seconds() - cpu) / figures["acknowledged"] * 1e6
        say(f"{self.name}: {load}: {figures['per_second']:.0f} requests/s")
        return figures

    def totals(self) -> Figures:
        query = """select json_build_object(
            'accounts', count(*), 'balance', sum(balance), 'postings', sum(postings)
        ) from accounts"""
        return dict(json.loads(self.psql("-c", query)))


def install() -> bool:
    if subprocess.run([".ci/setup", "postgres"]).returncode:
        say("there is no PostgreSQL here: measuring without it")
        return False
    if subprocess.run(["/usr/bin/test", "-x", PROGRAMS], user=USER).returncode:
        say(f"PostgreSQL runs as {USER}, who cannot read {PROGRAMS}: measuring without it")
        return False
    return True


def start_postgres(
    stack: contextlib.ExitStack, accounts: int, buffers_mib: int = 1024, schema: str = "ledger.sql"
) -> Postgres | None:
    """Installs it, and runs it until the stack closes."""
    if not install():
        return None
    say("starting PostgreSQL")
    postgres = Postgres(scratch(stack), accounts, buffers_mib)
    stack.callback(postgres.stop)
    postgres.start(schema)
    return postgres
