"""The parts of `node/bench/scripts/soak`."""
