"""Whether the CPU limit, and nothing else, has decided a rate."""

import statistics
from typing import NamedTuple

from ..report import Figures, markdown, number, ratios

# The measurements of a system, with the whole limit and with half of it.
PARTS_OF_LIMIT = {"whole": 1, "half": 0.5}


class Check(NamedTuple):
    title: str
    lowest: float
    highest: float
    digits: int
    # What a value outside of that range means.
    objection: str


CHECKS = {
    "used": Check("busiest server, % of limit", 90, 105, 0, "not at its limit"),
    "idle": Check("machine idle, %", 20, 100, 0, "busy machine"),
    "round_trip_ms": Check("round trip, ms", 0.8, 1.3, 2, "wrong delay"),
    "scaling": Check("rate ÷ rate at half the limit", 1.7, 2.3, 2, "not proportional"),
}


def values(rounds: Figures) -> dict[str, float]:
    """The value of each check, from the rounds of one system by their part of the limit."""

    def median(figure: str) -> float:
        return float(statistics.median(figures[figure] for figures in rounds["whole"]))

    return {
        "used": median("part_of_limit") * 100,
        "idle": median("idle") * 100,
        "round_trip_ms": median("round_trip_ms"),
        "scaling": ratios(rounds["whole"], rounds["half"], "per_second")["median"],
    }


def verdict(measured: dict[str, float]) -> str:
    objections = [
        check.objection
        for name, check in CHECKS.items()
        if not check.lowest <= measured[name] <= check.highest
    ]
    return f"**{', '.join(objections)}**" if objections else "passed"


def table(heading: str, groups: Figures) -> str:
    """Of rounds by their load or size, their system, and their part of the limit."""
    rows = [[heading, "system", *(check.title for check in CHECKS.values()), "checks"]]
    for group, systems in groups.items():
        for at, (system, rounds) in enumerate(systems.items()):
            measured = values(rounds)
            cells = [number(measured[name], check.digits) for name, check in CHECKS.items()]
            rows.append(["" if at else group, system, *cells, verdict(measured)])
    return markdown(rows)
