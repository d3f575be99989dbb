"""The parts of node/dev/bench/scripts/bench."""
