"""Figures of several rounds, as text and as a picture."""

import html
import statistics
from collections.abc import Iterable
from typing import Any

Figures = dict[str, Any]
# For each load and system, the figures of each round.
Rounds = dict[str, dict[str, list[Figures]]]
# Markdown by the name of its place in the page, and pictures by the names of their files.
Tables = dict[str, str]

COLOURS = {"Balsa": "#3987e5", "PostgreSQL": "#199e70", "etcd": "#d97706"}
RELEASE_COLOUR = "#999999"


def spread(values: Iterable[float]) -> dict[str, float]:
    values = sorted(values)
    return {"min": values[0], "median": statistics.median(values), "max": values[-1]}


def spreads(rounds: list[Figures]) -> Figures:
    return {figure: spread(each[figure] for each in rounds) for figure in rounds[0]}


def number(value: float, digits: int = 0) -> str:
    return f"{value:,.{digits}f}".replace(",", " ")


def with_range(spread: dict[str, float], digits: int = 0) -> str:
    low, median, high = (number(spread[key], digits) for key in ("min", "median", "max"))
    return f"{median} ({low}–{high})"


def markdown(rows: list[list[str]]) -> str:
    lines = [f"| {' | '.join(row)} |" for row in rows]
    return "\n".join([lines[0], "|---" * len(rows[0]) + "|", *lines[1:]])


def listing(spreads: Figures, digits: int = 0) -> str:
    """A table of spreads by their titles."""
    rows = [[title, with_range(values, digits)] for title, values in spreads.items()]
    return markdown([["measured", "median (range)"], *rows])


def ratios(ours: list[Figures], theirs: list[Figures], figure: str) -> dict[str, float]:
    """Within each round, because the speed of a machine drifts between rounds."""
    return spread(one[figure] / other[figure] for one, other in zip(ours, theirs, strict=False))


def with_ratios(results: Rounds) -> Figures:
    """Spreads by load and system. `ratio` is Balsa's rate divided by that system's."""
    return {
        load: {
            name: spreads(rounds) | {"ratio": ratios(systems["Balsa"], rounds, "per_second")}
            for name, rounds in systems.items()
        }
        for load, systems in results.items()
    }


def table(loads: Figures) -> str:
    """Of the result of `with_ratios`."""
    rows = [["load", "system", "per second", "ratio", "p50, ms", "p99, ms", "CPU, µs", "errors"]]
    for load, systems in loads.items():
        for name, row in systems.items():
            title, ratio = (load, "") if name == "Balsa" else ("", with_range(row["ratio"], 2))
            times = [number(row[figure]["median"], 1) for figure in ("p50_ms", "p99_ms")]
            rest = [number(row["cpu_us"]["median"]), number(row["errors"]["max"])]
            rows.append([title, name, with_range(row["per_second"]), ratio, *times, *rest])
    return markdown(rows)


def picture(title: str, loads: Figures) -> str:
    """The rates in a result of `with_ratios` as SVG, readable on light and dark pages."""
    shapes = []

    def text(x: float, y: int, words: str, style: str = "") -> None:
        shapes.append(f'<text x="{x:.0f}" y="{y}" {style}>{html.escape(words)}</text>')

    def bar(x: float, y: int, width: float, height: int, name: str) -> None:
        size = f'width="{width:.1f}" height="{height}"'
        colour = COLOURS.get(name, RELEASE_COLOUR)
        shapes.append(f'<rect x="{x:.1f}" y="{y}" {size} fill="{colour}"/>')

    right, y = 'text-anchor="end"', 20
    text(10, y, f"{title} (median; line: minimum to maximum)")
    text(730, y, "Balsa's ratio", right)
    scale = 500 / max(row["per_second"]["max"] for rows in loads.values() for row in rows.values())
    for load, systems in loads.items():
        y += 34
        text(10, y, load, 'font-weight="bold"')
        for name, row in systems.items():
            y += 26
            low, median, high = (scale * row["per_second"][key] for key in ("min", "median", "max"))
            text(100, y, name, right)
            bar(110, y - 13, median, 16, name)
            bar(110 + low, y + 4, high - low, 2, name)
            text(116 + high, y, number(row["per_second"]["median"]))
            if name != "Balsa":
                text(730, y, f"{number(row['ratio']['median'], 1)} ×", right)
    head = f'xmlns="http://www.w3.org/2000/svg" viewBox="0 0 740 {y + 40}" width="740"'
    style = 'font-family="sans-serif" font-size="14" fill="#777"'
    return "\n".join([f"<svg {head} {style}>", *shapes, "</svg>\n"])


def signed(picture: str, note: str) -> str:
    """The picture with a note below it."""
    text = f'<text x="10" y="100%" dy="-8" font-size="12">{html.escape(note)}</text>'
    return picture.replace("</svg>", f"{text}\n</svg>")
