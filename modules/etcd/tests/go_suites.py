"""Finds and builds the tests of etcd and Kubernetes, which get their clusters from go/."""

import functools
import re
from pathlib import Path

from stores import TOOLS, environment, run, tool

SOURCES = TOOLS / "go/usr/share/gocode/src"
STORAGE = "k8s.io/apiserver/pkg/storage"
INTEGRATION = "go.etcd.io/etcd/tests/integration"
SUITES = {
    "etcd3": f"{STORAGE}/etcd3",
    "cacher": f"{STORAGE}/cacher",
    "server": INTEGRATION,
    "clientv3": f"{INTEGRATION}/clientv3",
    "lease": f"{INTEGRATION}/clientv3/lease",
    "concurrency": f"{INTEGRATION}/clientv3/concurrency",
    "recipes": f"{INTEGRATION}/clientv3/experimental/recipes",
    "naming": f"{INTEGRATION}/clientv3/naming",
    "connectivity": f"{INTEGRATION}/clientv3/connectivity",
}
# The functions from which tests get a server.
STARTERS = {"RunEtcd", "NewUnsecuredEtcd3TestClientServer", "StartEtcd", "EndpointsV3"}
STARTERS |= {"NewCluster", "NewClusterByConfig", "NewClusterV3", "newCluster", "mustNewMember"}


def tests(suite):
    """The file and name of each test that uses a server."""
    files, calls = {}, {}
    for file in sorted((SOURCES / SUITES[suite]).glob("*_test.go")):
        for name, body in re.findall(
            r"^func (\w+)(.*?)(?=^func |\Z)", file.read_text(), re.M | re.S
        ):
            files[name], calls[name] = (
                file.name,
                set(re.findall(r"\w+", re.sub(r"(?m)^\s*//.*", "", body))),
            )
    users = set(STARTERS)
    while more := {name for name in calls.keys() - users if calls[name] & users}:
        users |= more
    return [
        (files[name], name) for name in files if name in users and re.match("Test|Example", name)
    ]


def write(path, text):
    if not path.exists() or path.read_text() != text:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


def replace_functions(theirs, ours):
    """Adds the source `ours` to a package, and renames the functions that it replaces."""
    original = theirs.with_suffix(".original")
    if not original.exists():
        write(original, theirs.read_text())
    text = original.read_text()
    for head in re.findall(r"^func (?:\(.*?\) )?\w+", ours, re.M):
        text = text.replace(f"\n{head}(", f"\n{head}Embedded(")
    write(theirs, text)
    write(theirs.with_name("outside.go"), ours)


@functools.cache
def build(suite):
    """The suite's program. It is not optimized, which would take longer than it saves."""
    go = tool("go", "bin/go").resolve()
    ours = {file.stem: file.read_text() for file in Path(__file__).parent.glob("go/*.go")}
    write(SOURCES / "balsa/outside/outside.go", ours["outside"])
    replace_functions(SOURCES / INTEGRATION / "cluster.go", ours["etcd"])
    replace_functions(SOURCES / STORAGE / "etcd3/testserver/test_server.go", ours["kubernetes"])
    replace_functions(SOURCES / "go.etcd.io/etcd/client/pkg/testutil/leak.go", ours["leaks"])
    env = environment(GOROOT=go.parents[1], GOPATH=SOURCES.parent, GOCACHE=TOOLS / "go/cache")
    env |= {"GO111MODULE": "off", "GOTOOLCHAIN": "local", "CGO_ENABLED": "0", "GOGC": "400"}
    program = TOOLS / f"go/{suite}.test"
    flags = "-p=1", "-vet=off", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"
    run(go, "test", *flags, "-c", "-o", program, SUITES[suite], env=env, timeout=3600)
    return program
