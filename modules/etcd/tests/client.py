"""A blocking gRPC client. Its messages are those of aetcd, and not from the module's .proto."""

import queue

import grpc
from aetcd import rpc as pb
from rig import PATIENCE


class Client:
    """Has etcd's unary methods, which take the fields of a request: `client.Put(key=b"a")`."""

    def __init__(self, store, node=0):
        options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
        self.channel = grpc.insecure_channel(store.address(node), options)
        stubs = pb.KVStub, pb.LeaseStub, pb.MaintenanceStub, pb.WatchStub
        self.methods = {k: v for stub in stubs for k, v in vars(stub(self.channel)).items()}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.channel.close()

    def __getattr__(self, method):
        kind = pb.CompactionRequest if method == "Compact" else getattr(pb, f"{method}Request")
        return lambda **fields: self.methods[method](kind(**fields), timeout=PATIENCE)

    def stream(self, method, metadata=()):
        return Stream(self.methods[method], getattr(pb, f"{method}Request"), metadata)

    def watch(self, **fields):
        """A new stream with one watcher."""
        stream = self.stream("Watch")
        stream.send(create_request=fields)
        assert stream.read().created
        return stream


class Stream:
    def __init__(self, method, kind, metadata):
        self.requests = requests = queue.SimpleQueue()
        self.kind = kind
        self.call = method(iter(requests.get, None), timeout=2 * PATIENCE, metadata=metadata)
        self.call.add_callback(lambda: requests.put(None))

    def send(self, **fields):
        self.requests.put(self.kind(**fields))

    def read(self):
        return next(self.call)
