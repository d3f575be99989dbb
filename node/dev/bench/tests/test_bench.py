"""What `node/dev/bench/scripts/bench` computes from its measurements."""

import sys
from argparse import Namespace
from pathlib import Path
from xml.etree import ElementTree

import pytest

ROOT = Path(__file__).resolve().parents[4]
sys.path.append(str(ROOT / "node/dev/bench/scripts"))

from benchmarks import (  # noqa: E402
    grown,
    migrate,
    page,
    parts,
    postgres,
    record,
    report,
    threads,
    transfers,
)
from benchmarks.tpcc import runs as tpcc  # noqa: E402
from benchmarks.tpcc import sample  # noqa: E402
from benchmarks.tpcc.side import kept  # noqa: E402

RUN = {"binary": "a1", "machine": "2 cores at 2.0 GHz", "build": "<a> & \\1", "date": "today"}


def test_ratios_are_within_rounds_and_bars_are_medians():
    rates = {"Balsa": [100, 10, 60], "etcd": [20, 90, 5]}
    rounds = {name: [{"per_second": rate} for rate in each] for name, each in rates.items()}
    loads = report.with_ratios({"load": rounds})
    assert loads["load"]["etcd"]["ratio"] == {"min": 1 / 9, "median": 5, "max": 12}
    bars = ElementTree.fromstring(report.picture("title", loads)).findall("{*}rect")
    assert [float(bar.get("width")) for bar in bars[::2]] == [300, 100]


def test_only_transactions_of_pgbench_that_end_in_the_period_count():
    ends = [(1000, "7 1000"), (2000, "8 0"), (4000, "9 5"), (3000, "9 999999"), (9000, "10 7")]
    figures = postgres.figures_of("".join(f"0 1 {took} 0 {end}\n" for took, end in ends), 2)
    names = ["per_second", "p50_ms", "p99_ms", "acknowledged"]
    assert [figures[name] for name in names] == [1.5, 3, 4, 5]


def test_lost_money_and_lost_or_repeated_transfers_are_noticed():
    def adds_up(**changes):
        totals = {"accounts": 9, "balance": 0, "postings": 10} | changes
        rounds = [{"acknowledged": 2, "failed": 0}, {"acknowledged": 3, "failed": 1}]
        return transfers.adds_up(totals, 9, rounds)

    assert [count for count in range(20) if adds_up(postings=count)] == [10, 12]
    assert not adds_up(balance=1)
    assert not adds_up(accounts=8)


def test_the_limit_is_that_of_the_busiest_thread_that_cores_cannot_share():
    def turn(raft):
        used = {"Raft": raft, "apply": 20, "clients-0": 90, "clients-1": 10, "log-files": 70}
        after = {name: (threads.kind_of(name), us * 2000) for name, us in used.items()}
        return threads.per_call({"Raft": ("Raft", 10_000)}, after, 2) | {"per_second": 7}

    table = threads.tables({"put": {"old": [turn(55)], "new": [turn(15)]}})["threads"]
    assert table.splitlines()[2:] == [
        "| put | old | 50.0 | 20.0 | – | – | 100.0 | – | 70.0 |  | 7 | 20 000 |",
        "|  | new | 10.0 | 20.0 | – | – | 100.0 | – | 70.0 | 0.40 (0.40–0.40) | 7 | 50 000 |",
    ]


def test_a_grown_ledger_is_compared_with_its_first_minute_and_with_postgres():
    def rows(*rates):
        return [{"per_second": rate, "p99_ms": 1, "kb": 2, "failed": 0} for rate in rates]

    systems = {"Balsa": rows(100, 80), "PostgreSQL": rows(40, 20)}
    figures = {"systems": systems, "memory_mib": 1, "disk_mib": 1, "is_limited": False}
    table = grown.tables(figures)["grown"]
    assert "512 MiB for each server could not be enforced" in table
    assert table.splitlines()[3:5] == [
        "| 2 | 80 | 1.0 | 2.0 | 20 | 1.0 | 2.0 | 4.00 |",
        "| last / first | 80 % |  |  | 50 % |  |  |  |",
    ]


@pytest.mark.parametrize("error", [SystemExit("error: no leader"), OSError("full")])
def test_a_part_that_fails_keeps_earlier_figures(tmp_path, error):
    def fails(_):
        yield {"half": 1}
        raise error

    args = Namespace(json=tmp_path / "bench.json", rounds=3)
    run = record.begin(args.json, RUN, False)
    assert record.add(run, "first", parts.Part([], lambda _: {"all": 2}, str), args)
    assert not record.add(run, "second", parts.Part([], fails, str), args)
    saved = record.begin(args.json, RUN | {"machine": "2 cores at 3.1 GHz"}, True)["parts"]
    assert [part["figures"] for part in saved.values()] == [{"all": 2}, {"half": 1}]
    for key in ("binary", "machine"):
        with pytest.raises(SystemExit, match=f"another {key}"):
            record.begin(args.json, RUN | {key: "other"}, True)


def test_the_page_keeps_its_prose_and_no_table_of_another_run(tmp_path):
    path = tmp_path / "page.md"
    place = "prose\n<!-- bench: {} -->\nstale\n<!-- end -->\n"
    path.write_text("".join(map(place.format, [page.ORIGIN, "rates", "grown"])))
    row = {"per_second": 1234, "p50_ms": 1, "p99_ms": 2, "cpu_us": 3, "errors": 0}
    rates = {"method": "once", "figures": report.with_ratios({"put": {"Balsa": [row]}})}
    page.write(path, page.render(RUN | {"parts": {"rates": rates}}))
    _, method, first, second = path.read_text().split("prose")
    origin = f"{RUN['machine']}; {RUN['build']}"
    assert origin in method and origin not in first
    assert "1 234" in first and "*once.*" in first
    assert page.MISSING in second and "stale" not in first + second
    assert ElementTree.parse(tmp_path / "performance.svg").getroot()[-1].text == origin


def test_the_loads_of_the_page_fill_its_tables():
    places = {place[2] for place in page.PLACE.finditer((ROOT / page.PAGE).read_text())}
    measured = {name for name, part in parts.PARTS.items() if set(part.loads) & set(parts.PAGE)}
    assert places == measured | {page.ORIGIN} | page.SEPARATE


def test_a_separate_table_and_the_other_tables_do_not_replace_each_other(tmp_path: Path) -> None:
    path = tmp_path / "page.md"
    path.write_text(
        "".join(f"<!-- bench: {name} -->\n<!-- end -->\n" for name in ("a", "migrate"))
    )
    figures = {"pause_seconds": 1.234, "seconds": 2, "cpu_seconds": 3, "errors": 0, "adds_up": True}
    measured = {"10000": {"postgres": figures}, "900": {"copy": figures | {"adds_up": False}}}

    page.write(path, {"a": "first"})
    page.write_separate(path, "migrate", migrate.table(RUN | {"parts": measured}))
    assert "first" in path.read_text()
    page.write(path, {"a": "second"})
    assert [line for line in path.read_text().splitlines() if "1.23" in line] == [
        "| 900 | Balsa, copy to new keys and switch | 1.23 | 2.0 | 3.0 | 0 | WRONG |",
        "| 10 000 | PostgreSQL, `ALTER TABLE` | 1.23 | 2.0 | 3.0 | 0 | correct |",
    ]


def test_the_longest_pause_includes_both_ends_of_a_change() -> None:
    assert migrate.longest_pause([0, 11, 15, 12, 19, 99], 10, 20) == 4
    assert migrate.longest_pause([17, 19], 10, 20) == 7
    assert migrate.longest_pause([11, 12], 10, 20) == 8
    assert migrate.longest_pause([], 10, 20) == 10


def test_tpcc_compares_rates_with_postgres_and_reads_with_the_idle_cluster() -> None:
    def run(per_minute: int, *reads: float) -> report.Figures:
        idle, half, full = ({"OrderStatus": {"p50_ms": ms}} for ms in reads)
        costs = {"cpu_us": 800, "p99_ms": 20, "checkpoints": 1}
        return {"per_minute": per_minute, "idle": idle, "half": half, "full": full | costs}

    rust = run(3000, 0.5, 1.5, 6)
    sizes = {"2": {"PostgreSQL": run(2000, 1, 1, 1), "Rust": rust}, "8": {"Rust": rust}}
    assert [line for line in tpcc.tables(sizes).splitlines() if "Rust" in line] == [
        "|  | Rust | 3 000 | 1.50 | 800 | 20.0 | 1 |",
        "| 8 | Rust | 3 000 |  | 800 | 20.0 | 1 |",
        "|  | Rust | 0.50 | 1.50 | 6.00 | 3.0 |",
        "| 8 | Rust | 0.50 | 1.50 | 6.00 | 3.0 |",
    ]


def test_tpcc_notices_a_lost_or_a_repeated_order() -> None:
    loads = [{"acknowledged_orders": 2}, {"acknowledged_orders": 3}]
    tpcc.check_orders("Rust", 5, loads)
    for stored in (4, 6):
        with pytest.raises(SystemExit, match=f"stored {stored} new orders, but acknowledged 5"):
            tpcc.check_orders("Rust", stored, loads)


def test_tpcc_compares_responses_without_their_names_and_times() -> None:
    sent = sample.transactions(2)[:1]
    theirs = [{"entered": "2027-01-05T10:00:00.5+00:00", "total": 12, "carrier": None}]
    ours = {"enteredAt": "2027-01-05T11:00:00Z", "total": "12"}
    sample.check_same(sent, {"PostgreSQL": [theirs], "Rust": [ours]})
    with pytest.raises(SystemExit, match=r"for new_order.*PostgreSQL has .*12.* Rust .*13"):
        sample.check_same(sent, {"PostgreSQL": [theirs], "Rust": [ours | {"total": "13"}]})


def test_tpcc_keeps_only_rows_that_were_loaded_completely(tmp_path: Path) -> None:
    def interrupted(directory: Path) -> None:
        (directory / "half").touch()
        raise KeyboardInterrupt

    path = tmp_path / "rows"
    with pytest.raises(KeyboardInterrupt):
        kept(path, interrupted)
    kept(path, lambda directory: (directory / "all").touch())
    assert [file.name for file in kept(path, interrupted).iterdir()] == ["all"]
