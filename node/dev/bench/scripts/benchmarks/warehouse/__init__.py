"""Twelve faulty versions of a warehouse, and their deliveries, for `bench-review`."""
