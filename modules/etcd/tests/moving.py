"""Runs balsa-etcd-import, and steps into its calls."""

from concurrent.futures import ThreadPoolExecutor

import grpc
from rig import PATIENCE
from stores import TARGET, environment, run, tool

TOOL = TARGET / "debug/balsa-etcd-import"
ALL = {"key": b"\0", "range_end": b"\0"}


def copy(source, target, *flags, under=(), **options):
    urls = "--from", source.url(), "--to", target.url()
    return run(*under, TOOL, *urls, f"--timeout={PATIENCE}s", *flags, **options)


def export(source, target, *flags, **options):
    return copy(source, target, "--export", *flags, **options)


def restore(etcd, output, **variables):
    """Takes the first three steps that an export has printed."""
    save, *restores = [line for line in output.splitlines() if line.startswith("    ")]
    env = environment(PATH=tool("etcd", "bin"), ETCDCTL_DIAL_TIMEOUT="1m", **variables)
    run("/bin/sh", "-c", save, cwd=etcd.directory, env=env)
    for node, command in zip(etcd.nodes, sorted(restores), strict=True):
        etcd.kill(node)
        run("/bin/sh", "-c", command, cwd=etcd.directory, env=env)
        (etcd.directory / str(node)).rename(etcd.directory / f"{node}.old")
        (etcd.directory / f"etcd-{node}.restored").rename(etcd.directory / str(node))
    for node in etcd.nodes:
        etcd.launch(node)


def certificates(tls):
    files = {"ca": tls.ca, "cert": tls.client_cert, "key": tls.client_key}
    return [f"--{side}-{name}={file}" for side in ["from", "to"] for name, file in files.items()]


class Proxy(grpc.GenericRpcHandler):
    """Passes calls on to `client`, and the requests of one method through `hook`."""

    def __init__(self, client, method, hook):
        self.channel, self.method, self.hook = client.channel, method, hook
        self.server = grpc.server(ThreadPoolExecutor(4), [self])
        self.port = self.server.add_insecure_port("127.0.0.1:0")

    def __enter__(self):
        self.server.start()
        return self

    def __exit__(self, *_):
        self.server.stop(None).wait()

    def url(self):
        return f"127.0.0.1:{self.port}"

    def service(self, details):
        path = details.method

        def unary(request, context):
            request = self.hook(request) if path.endswith(self.method) else request
            try:
                return self.channel.unary_unary(path)(request)
            except grpc.RpcError as error:
                return context.abort(error.code(), error.details())

        def stream(requests, context):
            call = self.channel.stream_stream(path)(requests)
            context.add_callback(call.cancel)
            return call

        if path.endswith(("ReadEvents", "LeaseKeepAlive")):
            return grpc.stream_stream_rpc_method_handler(stream)
        return grpc.unary_unary_rpc_method_handler(unary)


def before(method, client, action):
    """A proxy that runs `action` when the tool calls `method`."""

    def hook(request):
        action()
        return request

    return Proxy(client, method, hook)
