"""The load `tpcc`, which is derived from TPC-C; see docs/internals/benchmarks.md."""
