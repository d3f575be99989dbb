"""The tests of Kubernetes' storage layer, and etcd's integration tests. Each runs in its own
process, and asks for its clusters through the functions in go/."""

import contextlib
import json
import re
import socketserver
import subprocess
import threading
import traceback
import warnings
from pathlib import Path

import go_suites
import left_out
import pytest
from rig import Timeout, until
from stores import Tls, environment
from timeouts import has_go_only_timed_out

pytestmark = pytest.mark.long


class Control(socketserver.ThreadingTCPServer):
    """Serves go/outside.go."""

    def __init__(self, pool, start_store):
        super().__init__(("127.0.0.1", 0), None)
        self.pool, self.start_store = pool, start_store
        self.stores, self.loans = [], []

    def finish_request(self, connection, _):
        method, arguments = json.loads(connection.makefile().readline())
        try:
            answer = getattr(self, method)(**arguments) or {}
        except Exception:
            answer = {"error": traceback.format_exc()}
        connection.sendall(json.dumps(answer).encode())

    def create(
        self, size, progress_ms=0, quota_bytes=0, request_bytes=0, txn_ops=0, tls=None, suites=()
    ):
        # Each with its key in [[module]], and etcd's flag.
        toml, flags = "", []
        if progress_ms:
            toml += f"config.progress_interval_ms = {progress_ms}\n"
            flags += [f"--experimental-watch-progress-notify-interval={progress_ms}ms"]
        if quota_bytes:
            # Puts cannot use the reserve.
            toml += f"max_bytes = {quota_bytes + 2**20}\nconfig.reserve_bytes = {2**20}\n"
            flags += [f"--quota-backend-bytes={quota_bytes}"]
        if txn_ops:
            toml += f"config.max_txn_ops = {txn_ops}\n"
            flags += [f"--max-txn-ops={txn_ops}"]
        if request_bytes:
            toml += f"config.max_request_bytes = {request_bytes}\n"
            flags += [f"--max-request-bytes={request_bytes}"]
        loan = contextlib.ExitStack()
        if flags or tls:
            tls = tls and Tls(*map(Path, tls + tls[1:]), suites)
            store = self.start_store(toml, flags, size=size, tls=tls)
            loan.callback(store.close)
        else:
            store = loan.enter_context(self.pool.lend(size))
        self.stores.append(store)
        self.loans.append(loan)
        nodes = [
            {
                "id": int(store.status(node)["header"]["member_id"]),
                "address": store.address(node),
                "spare": f"127.0.0.1:{store.port(node) + 3}",
            }
            for node in store.nodes
        ]
        return {"cluster": len(self.stores) - 1, "nodes": nodes}

    def release(self, cluster):
        self.loans[cluster].close()

    def stop(self, cluster, node):
        """Tests count on election timeouts of 100 ms, so this waits until the others notice."""
        store = self.stores[cluster]
        store.kill(node)
        if 2 * len(store.running) > len(store.nodes):
            store.leader()
            return
        with contextlib.suppress(Timeout):
            others = list(store.running)
            until(lambda: all("leader" not in store.status(n) for n in others), "none leads", 10)

    def restart(self, cluster, node):
        store = self.stores[cluster]
        store.launch(node)
        if 2 * len(store.running) > len(store.nodes):
            self.serving(cluster, node)

    def serving(self, cluster, node):
        self.stores[cluster].wait_until_serving(node)

    def leader(self, cluster, node):
        return {"leader": self.stores[cluster].leader()}


@contextlib.contextmanager
def controlling(pool, start_store):
    with Control(pool, start_store) as control:
        threading.Thread(target=control.serve_forever, args=[0.05]).start()
        try:
            yield control
        finally:
            control.shutdown()
    for loan in control.loans:
        loan.close()


def pytest_generate_tests(metafunc):
    if "name" not in metafunc.fixturenames:
        return
    cases = []
    for suite in go_suites.SUITES:
        reasons = {} if metafunc.config.getoption("left_out") else left_out.of_suite(suite)
        for file, name in go_suites.tests(suite):
            reason = reasons.get(name) or reasons.get(file)
            marks = [pytest.mark.skip(reason=reason)] if reason else []
            cases.append(pytest.param(suite, name, marks=marks))
    metafunc.parametrize(("suite", "name"), cases)


@pytest.mark.parametrize("suite", go_suites.SUITES)
def test_a_suite_builds_and_has_the_tests_that_are_left_out(suite):
    go_suites.build(suite)
    assert set(left_out.of_suite(suite)) < {
        part for test in go_suites.tests(suite) for part in test
    }


def attempt(suite, name, control, timeout):
    """Whether the test succeeds, and its output."""
    flags = f"-test.run=^{name}$", "-test.v", "-test.parallel=1", f"-test.timeout={timeout}"
    ran = subprocess.run(
        [go_suites.build(suite), *flags, "-test.fullpath"],
        cwd=go_suites.SOURCES / go_suites.SUITES[suite],
        env=environment(CONTROL=f"127.0.0.1:{control.server_address[1]}"),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
    )
    lines = [line[:600] for line in ran.stdout.splitlines() if not line.startswith("=== ")]
    return ran.returncode == 0, "\n".join(lines)


def test_go(suite, name, pool, start_store, pytestconfig):
    for remaining in reversed(range(pytestconfig.getoption("attempts"))):
        with controlling(pool, start_store) as control:
            has_succeeded, output = attempt(suite, name, control, pytestconfig.option.go_timeout)
        if has_succeeded:
            break
        if not remaining or not has_go_only_timed_out(output):
            pytest.fail(output, pytrace=False)
        warnings.warn(f"an attempt has timed out:\n{output[:1000]}", stacklevel=1)
    if f"--- SKIP: {name} " in output:
        reason = re.findall(r"^ +/.+?\.go:\d+: (.*)", output, re.M)[-1]
        pytest.skip(f"{name}: {reason[:100]}")
    assert f"--- PASS: {name} " in output
    assert control.stores, "the test has used no store"
