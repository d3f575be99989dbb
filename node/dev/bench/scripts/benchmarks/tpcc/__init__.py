"""The load `tpcc`, which is derived from TPC-C; see docs/internals/testing.md#benchmarks."""
