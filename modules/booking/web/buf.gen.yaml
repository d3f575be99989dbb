version: v2
inputs:
  - proto_file: ../proto/booking.proto
plugins:
  - local: protoc-gen-es
    out: gen
    opt: target=ts
