# The messages for the tests.
version: v2
inputs:
  - directory: ../../fixture/totals/proto
  - directory: ../../../modules/ledger/proto
  - directory: ../../../modules/lock/proto
  - directory: ../../build/proto
    paths: [../../build/proto/balsa]
plugins:
  - local: protoc-gen-es
    out: tests/gen
    opt: target=ts
