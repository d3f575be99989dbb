"""Connect's client for Python, with Connect and gRPC-Web, each in protobuf and JSON.

usage: connect.py URL, with kvstore_pb2 in PYTHONPATH

Puts and gets keys, and reads the changes from a stream. Exits with code 0 on success.
"""

import sys

import kvstore_pb2 as pb
from connectrpc.client import ConnectClientSync
from connectrpc.code import Code
from connectrpc.compat import google_protobuf_binary_codec, google_protobuf_json_codec
from connectrpc.errors import ConnectError
from connectrpc.method import IdempotencyLevel, MethodInfo, StreamType
from connectrpc.protocol import ProtocolType


def method(name, level=IdempotencyLevel.UNKNOWN, stream=StreamType.UNARY):
    request, response = (getattr(pb, name + kind) for kind in ("Request", "Response"))
    return MethodInfo(
        name=name,
        service_name="kvstore.v1.KvStore",
        input=request,
        output=response,
        idempotency_level=level,
        stream_type=stream,
    )


PUT, HISTORY = method("Put"), method("KeepHistory")
GET = method("Get", IdempotencyLevel.NO_SIDE_EFFECTS)
WATCH = method("Watch", IdempotencyLevel.NO_SIDE_EFFECTS, StreamType.SERVER_STREAM)


def expect(what, found, expected):
    if found != expected:
        sys.exit(f"{what}: {found!r}, not {expected!r}")


def check(client, name, has_get):
    key, headers = name.encode(), {"idempotency-key": name}
    put = pb.PutRequest(key=key, value=b"\x00\xff")
    first = client.execute_unary(method=PUT, request=put, headers=headers)
    again = client.execute_unary(method=PUT, request=put, headers=headers)
    expect(f"{name}: versions", (first.version, again.version), (1, 1))
    for use_get in {False, has_get}:
        request = pb.GetRequest(key=key)
        found = client.execute_unary(method=GET, request=request, use_get=use_get).kv
        expect(f"{name}: value", (found.value, found.mod_index), (b"\x00\xff", first.mod_index))
    try:
        client.execute_unary(method=PUT, request=pb.PutRequest())
    except ConnectError as error:
        expect(f"{name}: the error for an empty key", error.code, Code.INVALID_ARGUMENT)
    else:
        sys.exit(f"{name}: an empty key was stored")
    request = pb.WatchRequest(prefix=key, after_index=first.mod_index - 1)
    for changes in client.execute_server_stream(method=WATCH, request=request):
        if changes.events:
            expect(f"{name}: the change", changes.events[0].value, b"\x00\xff")
            break


def main(url):
    for codec in (google_protobuf_binary_codec(), google_protobuf_json_codec()):
        for protocol in (ProtocolType.CONNECT, ProtocolType.GRPC_WEB):
            client = ConnectClientSync(url, codec=codec, protocol=protocol)
            client.execute_unary(method=HISTORY, request=pb.KeepHistoryRequest(changes=2500))
            name = f"python-{protocol.name}-{codec.name()}"
            check(client, name, has_get=protocol == ProtocolType.CONNECT)
    print("OK")


main(*sys.argv[1:])
