"""The parts of node/bench/scripts/bench."""
