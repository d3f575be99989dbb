"""The program that protobuf's conformance runner tests. A node does its conversions.

It needs the node's address, and conformance_pb2 in its path. echo.proto describes the methods.
"""

import base64
import http.client
import json
import struct
import sys

import conformance_pb2 as pb

SERVICES = {
    "protobuf_test_messages.proto3.TestAllTypesProto3": "echo.v1.Proto3",
    "protobuf_test_messages.proto2.TestAllTypesProto2": "echo.v1.Proto2",
}
node = http.client.HTTPConnection(sys.argv[1], timeout=60)


def post(path: str, body: bytes) -> tuple[int, str]:
    node.request("POST", path, body, {"content-type": "application/json"})
    response = node.getresponse()
    return response.status, response.read().decode()


def answer(case: pb.ConformanceRequest) -> pb.ConformanceResponse:
    service, given = SERVICES.get(case.message_type), case.WhichOneof("payload")
    if not service or (given, case.requested_output_format) not in [
        ("json_payload", pb.JSON),
        ("json_payload", pb.PROTOBUF),
        ("protobuf_payload", pb.JSON),
    ]:
        return pb.ConformanceResponse(skipped="not a conversion from or to JSON")
    if case.test_category == pb.JSON_IGNORE_UNKNOWN_PARSING_TEST:
        return pb.ConformanceResponse(skipped="unknown names are always errors")

    message = case.protobuf_payload
    if given == "json_payload":
        status, text = post(f"/{service}/Pack", case.json_payload.encode())
        if status == 400:
            return pb.ConformanceResponse(parse_error=text)
        if status != 200:
            return pb.ConformanceResponse(runtime_error=text)
        message = base64.b64decode(json.loads(text).get("message", ""))
    if case.requested_output_format == pb.PROTOBUF:
        return pb.ConformanceResponse(protobuf_payload=message)

    packed = json.dumps({"message": base64.b64encode(message).decode()})
    status, text = post(f"/{service}/Unpack", packed.encode())
    if status == 200:
        return pb.ConformanceResponse(json_payload=text)
    if "cannot be JSON" in text:
        return pb.ConformanceResponse(serialize_error=text)
    return pb.ConformanceResponse(runtime_error=text)


while prefix := sys.stdin.buffer.read(4):
    request = pb.ConformanceRequest.FromString(sys.stdin.buffer.read(*struct.unpack("<I", prefix)))
    response = answer(request).SerializeToString()
    sys.stdout.buffer.write(struct.pack("<I", len(response)) + response)
    sys.stdout.buffer.flush()
