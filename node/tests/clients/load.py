"""See README.md."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc
from kvstore_pb2 import PutRequest
from kvstore_pb2_grpc import KvStoreStub

streams, commands = map(int, sys.argv[1:])
store = KvStoreStub(grpc.insecure_channel(os.environ["BALSA_ENDPOINTS"]))


def load(_):
    requests = (PutRequest(key=str(number).encode()) for number in range(commands))
    return sum(1 for _ in store.Load(requests))


with ThreadPoolExecutor(streams) as threads:
    print(sum(threads.map(load, range(streams))))
