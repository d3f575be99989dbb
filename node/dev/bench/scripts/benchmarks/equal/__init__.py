"""Benchmarks in which each server has the same CPU limit and its own network namespace."""
