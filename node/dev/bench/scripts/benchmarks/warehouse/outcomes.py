"""Whether the cluster has decided as it must, by a row of `balsa module history`."""

from typing import NamedTuple

from .rows import Message
from .versions import Fault


class Outcome(NamedTuple):
    is_right: bool
    text: str


def of_faulty(row: Message, fault: Fault) -> Outcome:
    if "refused" not in row:
        return Outcome(False, "activated")

    trial = row.get("trial") or {}
    findings = trial.get("findings", [])
    is_found = any(
        finding["kind"] == f"TRIAL_FINDING_KIND_{fault.kind}"
        and (not fault.method or finding["method"].endswith(f"/{fault.method}"))
        for finding in findings
    )
    if is_found and trial["verdict"] == "TRIAL_VERDICT_REJECTED":
        return Outcome(True, "rejected")
    return Outcome(False, f"rejected for another cause: {findings or row['refused']['reason']}")


def of_corrected(row: Message) -> Outcome:
    if "activated" not in row:
        return Outcome(False, f"rejected: {row['refused']['reason']}")

    trial = row.get("trial") or {}
    verdict = trial.get("verdict", "none").removeprefix("TRIAL_VERDICT_").lower()
    unchecked = trial.get("unchecked", [])
    text = "; unchecked: ".join([verdict, *unchecked])
    return Outcome(verdict == ("inconclusive" if unchecked else "passed"), text)
