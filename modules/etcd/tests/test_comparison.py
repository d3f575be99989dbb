"""Sends the same random requests to etcd and to Balsa, and compares all answers and events."""

import collections
import contextlib
import queue
import threading

import grpc
import pytest
from client import Client
from google.protobuf.json_format import MessageToDict
from random_requests import Requests
from rig import PATIENCE, until


def comparable(message):
    """Without what names the server, and without orders and times that etcd leaves open."""

    def clean(value):
        if isinstance(value, list):
            return list(map(clean, value))
        if isinstance(value, dict):
            own = "cluster_id", "member_id", "raft_term"
            return {name: clean(part) for name, part in value.items() if name not in own}
        return value

    fields = clean(MessageToDict(message, preserving_proto_field_name=True))
    for name in "keys", "leases":
        fields.get(name, []).sort(key=str)
    if "grantedTTL" in fields:
        fields["TTL"] = 0 <= message.grantedTTL - message.TTL < 3600
    return fields


class Side(Client):
    """A store with one stream for all watchers."""

    def __init__(self, store):
        super().__init__(store)
        # etcd reports progress only if a stream has a watcher.
        self.watches = self.watch(key=b"\0", range_end=b"\0", prev_kv=True)
        self.renewals = self.stream("LeaseKeepAlive")
        self.answers, self.events = queue.SimpleQueue(), collections.defaultdict(list)
        self.watchers, self.progress = [], 0
        threading.Thread(target=self.receive, daemon=True).start()

    def receive(self):
        with contextlib.suppress(grpc.RpcError):
            for response in self.watches.call:
                if response.events:
                    self.events[response.watch_id] += response.events
                elif response.created or response.canceled:
                    self.answers.put(response)
                else:
                    self.progress = response.header.revision

    def take_events(self):
        """Progress promises that all events were sent. etcd reports none while a watcher is behind,
        or waits for a future revision."""
        revision = self.Put(key=b"c").header.revision

        def is_complete():
            assert self.watches.call.is_active(), self.watches.call.details()
            self.watches.send(progress_request={})
            return self.progress >= revision

        until(is_complete, "the watchers have all events")
        return revision, {watcher: self.events.pop(watcher) for watcher in list(self.events)}

    def call(self, method, fields):
        if method == "Watch":
            self.watches.send(create_request=fields)
            answer = self.answers.get(timeout=PATIENCE)
            self.watchers += [] if answer.canceled else [answer.watch_id]
            return answer
        if method == "WatchCompacted":
            return self.watch(key=b"a", start_revision=fields["start_revision"]).read()
        if method == "Cancel":
            watcher = self.watchers.pop(fields["nth"] % len(self.watchers))
            self.watches.send(cancel_request={"watch_id": watcher})
            return self.answers.get(timeout=PATIENCE)
        if method == "LeaseKeepAlive":
            self.renewals.send(**fields)
            return self.renewals.read()
        return getattr(self, method)(**fields)

    def answer(self, method, fields):
        try:
            return comparable(self.call(method, fields))
        except grpc.RpcError as error:
            return {"code": error.code().name, "text": error.details()}


def compare(ours, theirs, seed, steps):
    requests, counts = Requests(seed), collections.Counter()
    revivals = set()

    def compare_events():
        requests.revision, events = ours.take_events()
        revision, expected = theirs.take_events()
        assert requests.revision == revision
        deleted = set()
        for event in expected[0]:
            change = event.kv.key, event.kv.mod_revision
            if change in deleted:
                revivals.add(event.kv.mod_revision)
            if event.type == event.DELETE:
                deleted.add(change)
        for watcher in events | expected:
            assert events.get(watcher) == expected.get(watcher), f"seed {seed}, watcher {watcher}"
            counts["events"] += len(events[watcher])

    for step in range(steps):
        method, fields = requests.next()
        if method == "Cancel" and not theirs.watchers:
            continue
        # Both would race with events on their way.
        if method in ("Compact", "Cancel"):
            compare_events()
        # etcd loses a key that the compacted revision has deleted and put, and crashes on reading.
        if method == "Compact" and fields["revision"] in revivals:
            continue
        if method == "Watch" and 0 < fields.get("start_revision", 0) < requests.compacted:
            method = "WatchCompacted"
        answer, expected = ours.answer(method, fields), theirs.answer(method, fields)
        call = f"seed {seed}, step {step}, revision {requests.revision}: {method} {fields}"
        if method in ("Watch", "Compact"):
            print(call, expected)
        if answer != expected:
            pytest.fail(f"{call}\nBalsa: {answer}\netcd:  {expected}")
        counts["errors"] += "code" in answer
        requests.revision = max(requests.revision, int(answer.get("header", {}).get("revision", 0)))
        if method == "Compact" and "code" not in answer:
            requests.compacted = fields["revision"]
    compare_events()
    assert 0 < counts["errors"] < steps / 2 < counts["events"], "the requests test too little"


def test_answers_and_events_are_those_of_etcd(store, etcd):
    with Side(store) as ours, Side(etcd) as theirs:
        compare(ours, theirs, seed=1, steps=1000)


def pytest_generate_tests(metafunc):
    if "seed" in metafunc.fixturenames:
        first, _, last = metafunc.config.getoption("seeds").partition("-")
        metafunc.parametrize("seed", range(int(first), int(last or first) + 1))


@pytest.mark.long
def test_answers_and_events_are_those_of_etcd_with_many_seeds(store, etcd, seed):
    with Side(store) as ours, Side(etcd) as theirs:
        compare(ours, theirs, seed, steps=2500)
