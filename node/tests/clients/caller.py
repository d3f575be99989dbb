"""See README.md."""

import json
import sys
import threading
import time

import grpc
from kvstore_pb2 import WatchRequest
from recipe import new_key, put, reason, store


def say(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def put_and_say(name, key):
    try:
        result = {"version": str(put(name.encode(), b"1", key).version)}
    except grpc.RpcError as error:
        result = {"error": {"idempotency_key": key, "reason": reason(error), "text": str(error)}}
    say(f"{name} {json.dumps(result)}")


def follow():
    while True:
        try:
            for response in store.Watch(WatchRequest(prefix=b"mark")):
                for event in response.events:
                    say(event.value.decode())
        except grpc.RpcError:
            time.sleep(0.2)


threading.Thread(target=follow, daemon=True).start()
for line in sys.stdin:
    name, key = line.split()
    threading.Thread(target=put_and_say, args=(name, new_key() if key == "-" else key)).start()
