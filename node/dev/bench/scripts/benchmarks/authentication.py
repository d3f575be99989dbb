"""What TLS and each kind of credential cost a call of the key/value store."""

import argparse
import base64
import contextlib
import json
import subprocess
import sys
import time
from pathlib import Path

from . import pods, rates
from .busy_pages import ISSUER
from .clusters import run, started, turns
from .report import Figures, markdown, number, ratios, spreads, with_range

LOADS = {load: (rates.MAIN | rates.OTHERS)[load] for load in ("put-64", "get-64", "get-100k")}
PLAIN, BASE = "no TLS, anonymous", "TLS, anonymous"
# The key of node/dev/bench/src/pages/issuer.rs, in PKCS #8.
ISSUER_KEY = bytes.fromhex("302e020100300506032b657004220420" + "01" * 32)
RULES = [
    {"who": ["*"], "call": ["kvstore.v1.KvStore/Put", "kvstore.v1.KvStore/Get"]},
    {"who": ["token:bench", "cert:bench"], "call": ["kvstore.v1.KvStore/Txn"]},
    {"issuer": ISSUER, "subjects": ["bench"], "call": ["kvstore.v1.KvStore/Txn"]},
]


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def jwt(data: Path) -> str:
    claims = {"iss": ISSUER, "sub": "bench", "aud": "balsa", "exp": int(time.time()) + 24 * 3600}
    parts = [{"alg": "EdDSA", "kid": "1"}, claims]
    text = ".".join(encoded(json.dumps(part).encode()) for part in parts)
    (data / "issuer.der").write_bytes(ISSUER_KEY)
    (data / "unsigned").write_text(text)
    command = "openssl pkeyutl -sign -rawin -keyform DER -inkey issuer.der -in unsigned"
    return f"{text}.{encoded(subprocess.check_output(command.split(), cwd=data))}"


def configure(cluster: pods.Pods) -> None:
    """Writes the credentials, and a balsa.toml that accepts them."""
    data, token = cluster.data, json.loads(run("balsa", "token", "new", "bench", "-o", "json"))
    (data / "token").write_text(token["token"])
    (data / "jwt").write_text(jwt(data))
    (data / "keys.json").write_text(run("balsa-bench", "issuer"))
    cluster.config["token"] = [{"name": "bench", "hash": token["hash"]}]
    cluster.config["issuer"] = [{"url": ISSUER, "audience": "balsa", "jwks": "keys.json"}]
    cluster.config["allow"] = RULES
    cluster.write_config()
    run("balsa", "cert", "create", f"{data}/tls", f"--config={data}/balsa.toml")
    run("balsa", "cert", "client", "bench", f"--dir={data}/tls")


def ways(data: Path) -> dict[str, list[str]]:
    """Options of balsa-bench."""
    ca, client = f"--ca={data}/tls/ca.crt", f"{data}/tls/bench"
    return {
        PLAIN: [],
        BASE: [ca],
        "TLS, bearer token": [ca, f"--token-file={data}/token"],
        "TLS, JWT": [ca, f"--token-file={data}/jwt"],
        "TLS, client certificate": [ca, f"--cert={client}.crt", f"--cert-key={client}.key"],
    }


def check_callers(cluster: pods.Pods) -> None:
    """Anyone may put and get, so only a transaction shows that a credential counts."""
    leader = f"--endpoints={cluster.endpoints([cluster.leader()])}"
    for way, options in ways(cluster.data).items():
        command = ["balsa-bench", "fill", "--batches", "--keys=1", leader, *options]
        result = subprocess.run(command, capture_output=True, text=True)
        is_anonymous = "an anonymous caller may not call" in result.stderr
        if not (is_anonymous if way in (PLAIN, BASE) else result.returncode == 0):
            sys.exit(f"error: a transaction with {way}: {result.stderr.strip() or 'it is allowed'}")


def compare(cluster: pods.Pods, load: str, args: argparse.Namespace) -> Figures:
    options = ways(cluster.data)
    cluster.options = options["TLS, bearer token"]
    cluster.fill_for(load, 10_000)
    rounds: dict[str, list[Figures]] = {way: [] for way in options}
    for way in turns(list(options), args.rounds):
        cluster.options = options[way]
        rounds[way].append(cluster.measure(f"{load}, {way}", LOADS[load], args.seconds))
    return {
        way: spreads(each) | {"ratio": ratios(each, rounds[BASE], "per_second")}
        for way, each in rounds.items()
    }


def measure(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        cluster = pods.Pods(stack)
        configure(cluster)
        started(stack, cluster)
        check_callers(cluster)
        return {load: compare(cluster, load, args) for load in LOADS}


def tables(figures: Figures) -> str:
    rows = [["load", "caller", "per second", f"ratio to {BASE}", "CPU, µs", "errors"]]
    for load, by_way in figures.items():
        for way, row in by_way.items():
            title = load if way == PLAIN else ""
            ratio = "" if way == BASE else with_range(row["ratio"], 2)
            rest = [number(row["cpu_us"]["median"], 1), number(row["errors"]["max"])]
            rows.append([title, way, with_range(row["per_second"]), ratio, *rest])
    return markdown(rows)
