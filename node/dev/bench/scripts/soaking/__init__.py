"""The parts of `node/dev/bench/scripts/soak`."""
