"""A state that is many times as large as the memory of its node; see `bench-cold`."""
