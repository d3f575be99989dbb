
# A test appends this file to the client in docs/modules/clients.md. It puts values until its input
# ends, and 20 more. Each value must be put exactly once, although nodes restart.
import sys
import threading
import uuid


def put_once(name):
    answer = put(name.encode(), b"1", str(uuid.uuid4()))
    assert answer.version == 1, f"{name} was put {answer.version} times"


put_once("python")
print("begun", flush=True)
told = threading.Thread(target=sys.stdin.read)
told.start()
count = 0
while told.is_alive():
    put_once(f"python-{count}")
    count += 1
for more in range(20):
    put_once(f"python-{count + more}")

put(b"python-reused", b"1", "python")
try:
    put(b"python-reused", b"2", "python")
except grpc.RpcError as error:
    assert reason(error) == "KEY_REUSED", error
else:
    sys.exit("a key was taken for two requests")
try:
    put(b"", b"", "python-invalid")
except grpc.RpcError as error:
    assert (error.code(), reason(error)) == (grpc.StatusCode.INVALID_ARGUMENT, None), error
else:
    sys.exit("an empty key was stored")
