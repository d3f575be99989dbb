"""Watchers and keep-alives go on where those of etcd do."""

import contextlib
import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from client import Client, pb
from rig import PATIENCE, probe, request, until
from stores import Balsa

HAS_LEADER = [("hasleader", "true")]
only_balsa = pytest.mark.skipif("config.getoption('baseline')")


@contextlib.contextmanager
def frozen(store, *nodes):
    for node in nodes:
        store.running[node].send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for node in nodes:
            store.running[node].send_signal(signal.SIGCONT)


class Session(Client):
    """Has a lease, and watches the key `a`."""

    def __init__(self, store, node=0, metadata=()):
        super().__init__(store, node)
        self.port, self.lease = store.port(node), self.LeaseGrant(TTL=3600).ID
        self.renewals = self.stream("LeaseKeepAlive", metadata)
        self.watcher = self.stream("Watch", metadata)
        self.watcher.send(create_request={"key": b"a"})
        assert self.watcher.read().created
        self.version = sum(kv.version for kv in self.Range(key=b"a").kvs)
        self.renew()

    def renew(self):
        self.renewals.send(ID=self.lease)
        assert self.renewals.read().TTL == 3600

    def goes_on(self):
        """Both streams work, and the watcher gets each version once."""
        until(lambda: probe(self.port, "/v3/kv/put", {"key": "YQ=="}), "a put succeeds")
        self.renew()
        last = self.Range(key=b"a").kvs[0].version
        while self.version < last:
            for event in self.watcher.read().events:
                self.version += 1
                assert event.kv.version == self.version


def test_streams_outlast_a_leader_that_freezes_dies_or_stops(pool, baseline):
    with pool.lend(3) as store:
        for fault in signal.SIGSTOP, signal.SIGKILL, signal.SIGTERM:
            leader = store.leader()
            with Session(store, leader) as near, Session(store, (leader + 1) % 3) as far:
                unused = far.stream("LeaseKeepAlive")
                process = store.running[leader]
                process.send_signal(fault)
                if fault != signal.SIGTERM and not baseline:
                    # Before its node can know that the leader is gone.
                    unused.send(ID=far.lease)
                    assert unused.read().TTL == 3600
                if fault == signal.SIGSTOP:
                    far.goes_on()
                    process.send_signal(signal.SIGCONT)
                    near.goes_on()
                else:
                    with pytest.raises(grpc.RpcError, match="UNAVAILABLE"):
                        near.watcher.read()
                    near.channel.close()
                    process.wait()
                    store.kill(leader)
                    far.goes_on()
            store.start()


@only_balsa
def test_a_busy_stream_follows_hand_overs_and_each_command_runs_once(pool):
    with pool.lend(3) as store, Client(store) as client, ThreadPoolExecutor() as threads:
        before = store.operate("audit").count("LeaseKeepAlive")
        renewals, sent = client.stream("LeaseKeepAlive"), 0
        for _ in store.nodes:
            successor = f"balsa-{(store.leader() + 1) % 3}"
            transfer = threads.submit(store.operate, "member", "transfer-leader", successor)
            while not transfer.done():
                ids = list(range(sent, sent := sent + 20))
                for lease in ids:
                    renewals.send(ID=lease)
                assert [renewals.read().ID for _ in ids] == ids
            transfer.result()
        client.Range(key=b"a")
        assert store.operate("audit").count("LeaseKeepAlive") == before + sent


@pytest.mark.long
@pytest.mark.parametrize("leads", [False, True])
def test_without_a_majority_only_streams_that_asked_for_a_leader_end(pool, leads):
    with pool.lend(3) as store, ThreadPoolExecutor() as threads:
        node = (store.leader() + (not leads)) % 3
        port = store.port(node)
        with Session(store, node) as patient, Session(store, node, HAS_LEADER) as strict:

            def campaign(session, value):
                body = {"name": "ZQ==", "lease": session.lease, "value": value}
                return json.load(request(port, "/v3/election/campaign", body))["leader"]

            first = campaign(strict, "MQ==")
            observer = request(port, "/v3/election/observe", {"name": "ZQ=="})
            assert b"MQ==" in observer.readline()
            second = threads.submit(campaign, patient, "Mg==")
            until(lambda: patient.Range(key=b"e", range_end=b"f").count == 2, "it waits")
            revision = patient.Range(key=b"a").header.revision
            with frozen(store, *(other for other in store.nodes if other != node)):
                patient.watcher.send(create_request={"key": b"b"})
                assert patient.watcher.read().created
                for stream in strict.watcher, strict.renewals:
                    with pytest.raises(grpc.RpcError, match="etcdserver: no leader"):
                        stream.read()
                late = patient.watch(key=b"a")
                # The outage lasts longer than any call waits.
                for _ in range(2):
                    time.sleep(10)
                    assert request(port, "/v3/kv/range", {"key": "YQ=="}).status >= 500
                patient.watcher.send(progress_request={})
                assert patient.watcher.read().header.revision == revision
            patient.goes_on()
            assert late.read().events[0].kv.version == 1
            assert not second.done()
            until(lambda: probe(port, "/v3/election/resign", {"leader": first}), "it has resigned")
            assert int(second.result()["lease"]) == patient.lease
            assert b"Mg==" in observer.readline()


@only_balsa
def test_streams_outlast_a_changed_setting_but_not_their_rights(start):
    rule = '[[allow]]\nwho = ["*"]\ncall = ["*"]'
    store = start(Balsa, toml=f"config.min_lease_ttl_s = 50\n{rule}")
    file = store.directory / "balsa.toml"
    with Session(store) as session:
        file.write_text(file.read_text().replace("ttl_s = 50", "ttl_s = 70"))
        until(lambda: session.goes_on() or session.LeaseGrant(TTL=1).TTL == 70, "it has changed")
        session.goes_on()
        file.write_text(file.read_text().replace(rule, ""))
        for use in session.watcher.read, session.renew:
            with pytest.raises(grpc.RpcError, match="permission denied"):
                use()


@only_balsa
@pytest.mark.long
def test_streams_outlast_slow_commands(start):
    store = start(Balsa)
    with Session(store, metadata=HAS_LEADER) as session:
        for part in range(100):
            puts = [{"request_put": {"key": b"k/%d/%d" % (part, n)}} for n in range(100)]
            session.Txn(success=puts)
        count = {"request_range": {"key": b"k", "range_end": b"l", "count_only": True}}
        # It writes, so it is never answered as a query.
        slow = pb.TxnRequest(success=[*[count] * 15, {"request_put": {"key": b"slow"}}])
        unready, calls = [], []

        def has_lagged():
            unready.append(not probe(store.port() + 2, "/readyz"))
            # Twice as many each time, so that any machine falls behind, but not far.
            if all(call.done() for call in calls):
                # Commands take turns. Only a burst after light ones gets into the log at once.
                for _ in range(50):
                    session.Txn()
                with frozen(store, 0):
                    for _ in range(len(calls) + 1):
                        calls.append(session.methods["Txn"].future(slow, timeout=PATIENCE))
            return sum(unready) >= 10

        until(has_lagged, "the node was often behind")
        assert all(call.result().succeeded for call in calls)
        session.goes_on()
