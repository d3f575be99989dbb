"""What `bench-review` prints."""

import statistics
from collections.abc import Sequence

from ..report import markdown
from .deliveries import CORRECTED, UNDER_TRAFFIC, USUAL_SECONDS, Delivery

HEADINGS = ["delivery", "result", "errors", "review, s", "p99, ms", "leader's peak, MiB"]


def p99(latencies: Sequence[float]) -> float:
    return statistics.quantiles(latencies, n=100, method="inclusive")[-1]


def sentence(delivery: Delivery) -> str:
    fault, errors = delivery.fault, delivery.errors
    text = f"{fault.name} ({fault.description}), {delivery.how}: {delivery.outcome.text}"
    return f"{text}; {len(errors)} calls have failed, first: {errors[0]}" if errors else text


def table(language: str, deliveries: Sequence[Delivery]) -> str:
    rows = [[language, *HEADINGS]]
    for delivery in deliveries:
        decision = delivery.decision
        result = delivery.outcome.text.partition(":")[0].partition(";")[0]
        rows.append(
            [
                delivery.fault.name,
                delivery.how,
                result if delivery.outcome.is_right else f"WRONG: {result}",
                str(len(delivery.errors)),
                f"{decision.end - decision.begin:.1f}",
                f"{p99(delivery.review_ms):.1f}" if len(delivery.review_ms) > 1 else "",
                f"{decision.peak_mib:.0f}",
            ]
        )
    return markdown(rows)


def summary(deliveries: Sequence[Delivery]) -> str:
    """Each p99 is that of all calls in such periods."""
    usual = [ms for delivery in deliveries for ms in delivery.usual_ms]
    periods = sum(delivery.how == UNDER_TRAFFIC for delivery in deliveries)
    rate = len(usual) / (periods * USUAL_SECONDS)
    lines = [f"usual p99: {p99(usual):.1f} ms, at {rate:.0f} calls/s"]

    titles = {UNDER_TRAFFIC: "of faulty versions", CORRECTED: "and swaps of corrected versions"}
    for how, title in titles.items():
        during = p99([ms for each in deliveries if each.how == how for ms in each.review_ms])
        lines.append(f"p99 in reviews {title}: {during:.1f} ms, {during / p99(usual):.2f} times")

    peak = max(delivery.decision.peak_mib for delivery in deliveries)
    return "\n".join([*lines, f"leader's peak: {peak:.0f} MiB"])
