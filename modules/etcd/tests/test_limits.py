"""Sizes and numbers that etcd allows, and on which its clients rely."""

from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from client import Client

MIB = 1 << 20
ALL = {"key": b"\0", "range_end": b"\0"}


def key(number):
    return b"/registry/pods/a-namespace-of-some-length/a-deployment-with-a-hash-%08d" % number


def puts(numbers, value=b"", **more):
    return [{"request_put": {"key": key(number), "value": value, **more}} for number in numbers]


def fill(client, count, size, **more):
    step = min(128, MIB // size)
    for first in range(0, count, step):
        client.Txn(success=puts(range(count)[first : first + step], b"v" * size, **more))


def test_a_request_can_have_one_and_a_half_mebibytes(client):
    value = bytes(range(256)) * 6144
    client.Put(key=b"k", value=value[:-50])
    with pytest.raises(grpc.RpcError, match="etcdserver: request is too large") as error:
        client.Put(key=b"k", value=value)
    assert error.value.code() == grpc.StatusCode.INVALID_ARGUMENT
    assert client.Range(key=b"k").kvs[0].value == value[:-50]


def test_a_transaction_can_have_128_operations(client):
    assert len(client.Txn(success=puts(range(128))).responses) == 128
    with pytest.raises(grpc.RpcError, match="etcdserver: too many operations in txn request"):
        client.Txn(success=puts(range(129)))


def test_answers_and_revisions_can_be_far_above_four_mebibytes(client):
    list_and_delete(client, 80)


@pytest.mark.long
def test_answers_and_revisions_can_have_200_mebibytes(start_store):
    with Client(start_store(f"config = {{ max_revision_bytes = {256 * MIB} }}")) as client:
        list_and_delete(client, 800)


def list_and_delete(client, count):
    fill(client, count, MIB // 4)
    stored = list(client.Range(**ALL).kvs)
    assert [(kv.key, len(kv.value)) for kv in stored] == [(key(n), MIB // 4) for n in range(count)]
    whole, split = (client.watch(**ALL, prev_kv=True, fragment=each) for each in (False, True))
    client.DeleteRange(**ALL)
    fragments = [split.read()]
    while fragments[-1].fragment:
        fragments.append(split.read())
    assert max(fragment.ByteSize() for fragment in fragments) <= 2 * MIB
    for responses in fragments, [whole.read()]:
        previous = [event.prev_kv for each in responses for event in each.events]
        reason, received = responses[-1].cancel_reason, len(previous)
        assert (reason, received) == ("", count)
        assert [n for n in range(count) if previous[n] != stored[n]] == []


def test_a_client_can_read_many_large_pages_at_once(client):
    fill(client, 300, 10_000)
    with ThreadPoolExecutor(16) as threads:
        assert set(threads.map(lambda _: len(client.Range(**ALL).kvs), range(16))) == {300}


def test_a_stream_can_have_thousands_of_watchers(client):
    stream, numbers = client.stream("Watch"), range(2000)
    for number in numbers:
        stream.send(create_request={"key": key(number)})
    assert [stream.read().watch_id for _ in numbers] == list(numbers)
    changed = numbers[::16]
    client.Txn(success=puts(changed))
    responses = [stream.read() for _ in changed]
    assert {r.watch_id: r.events[0].kv.key for r in responses} == {n: key(n) for n in changed}


@pytest.mark.parametrize(("count", "size"), [(400, 1), (50, MIB)])
def test_many_streams_can_begin_at_once_and_get_the_same_event(client, count, size):
    streams = [client.stream("Watch") for _ in range(count)]
    for stream in streams:
        stream.send(create_request=ALL)
    assert all(stream.read().created for stream in streams)
    fill(client, 1, size)
    assert {len(stream.read().events[0].kv.value) for stream in streams} == {size}


def test_progress_is_not_behind_an_answered_put(client):
    stream = client.watch(key=b"quiet")
    for _ in range(100):
        revision = client.Put(key=b"busy").header.revision
        stream.send(progress_request={})
        assert stream.read().header.revision == revision


@pytest.mark.long
def test_many_keys_can_be_counted_and_listed(client):
    fill(client, 300_000, 1)
    assert client.Range(**ALL, limit=1).count == 300_000
    assert len(client.Range(**ALL, keys_only=True).kvs) == 300_000


@pytest.mark.long
def test_a_range_can_have_200_mebibytes(client):
    fill(client, 200, MIB)
    assert [len(kv.value) for kv in client.Range(**ALL).kvs] == [MIB] * 200
