"""Judges the samples of a run. There is one for each round, and then one that says how it ended."""

from benchmarks.pods import MEMORY_MIB
from benchmarks.report import Figures

# This node is never killed, so all that it leaks adds up.
SPARED = 0
# By how much the lower quartile may grow from the second third of the rounds to the last. A leak
# raises it, but backups and idle connections to the target, which come and go, do not.
GROWTH = {"MiB": 12, "threads": 2, "descriptors": 4}
LEAST_ROUNDS = 24

# Whether something holds, and its description.
Finding = tuple[bool, str]


def levels(rounds: list[Figures]) -> list[Finding]:
    if len(rounds) < LEAST_ROUNDS:
        return [(False, f"{len(rounds)} rounds cannot show a leak; that takes {LEAST_ROUNDS}")]
    third, findings = len(rounds) // 3, []
    for name, growth in GROWTH.items():
        values = [each["nodes"][SPARED][name] for each in rounds]
        parts = values[-2 * third : -third], values[-third:]
        old, new = (sorted(part)[third // 4] for part in parts)
        text = f"{name} of balsa-{SPARED}: {old}, then {new} (at most {growth} more)"
        findings.append((new <= old + growth, text))
    return findings


def books(rounds: list[Figures]) -> Finding:
    """balsa-bench does not retry. A transfer that failed may be booked, even in the next round."""
    postings, undecided = 0, 0.0
    for number, each in enumerate(rounds, 1):
        # A load that broke off has not said what it sent.
        sent = each["transfers"] or {"acknowledged": 0, "failed": float("inf")}
        booked, odd = divmod(each["totals"]["postings"] - postings, 2)
        extra = booked - sent["acknowledged"]
        if each["totals"]["balance"] or odd or not 0 <= extra <= undecided + sent["failed"]:
            return False, f"round {number} booked {booked} transfers for {sent}: {each['totals']}"
        postings, undecided = each["totals"]["postings"], sent["failed"]
    loads = [each["transfers"] for each in rounds if each["transfers"]]
    good, bad = (sum(load[key] for load in loads) for key in ("acknowledged", "failed"))
    return True, f"the books have {postings // 2} transfers: {good} acknowledged, {bad} failed"


def judge(samples: list[Figures]) -> list[Finding]:
    rounds = [each for each in samples if "failure" not in each]
    failure = (samples or [{}])[-1].get("failure", "the run has not ended")
    findings = [(not failure, failure or "no node died; states agree; the archive is whole")]
    if rounds:
        peak = max(each.get("peak_mib", 0) for each in samples)
        how = "enforced by cgroups" if rounds[0]["is_limited"] else "NOT enforced: no cgroups"
        findings += [
            (peak <= MEMORY_MIB, f"peak of {peak} MiB; the limit of {MEMORY_MIB} was {how}"),
            (rounds[-1]["orders"] > 0, f"{rounds[-1]['orders']} orders were booked, sent and seen"),
            books(rounds),
        ]
        for load in ("transfers", "watchers"):
            whole = sum(bool(each[load]) for each in rounds)
            text = f"the load of {load} ran to its end in {whole} of {len(rounds)} rounds"
            findings.append((2 * whole >= len(rounds), text))
    return findings + levels(rounds)
