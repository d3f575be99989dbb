"""The section "Money, dates and ids" in both languages, and its rows in the other tools."""

import json
import sys
from pathlib import Path

import pytest
from conftest import sh
from shell import PATIENCE_S, ROOT, run

CUSTOMER = "0192f0c1-7a8b-7cde-af00-112233445566"


def section(heading):
    page = ROOT / "docs/modules/state.md"
    run(sys.executable, ROOT / ".ci/page", page, heading, timeout=10 * PATIENCE_S)


def issue(**changes):
    request = {"customer": CUSTOMER, "net": "1", "issued": "2027-06-01"} | changes
    return sh(f"balsa call Bills/Issue -o json '{json.dumps(request)}' 2>&1 || true")


@pytest.mark.parametrize("language", ["Rust", "TypeScript"])
def test_an_invoice_is_issued_found_and_corrected(language):
    module = "bills" if language == "Rust" else "bills-ts"
    section("An invoice")
    section(f"In {language}")
    if language == "TypeScript":
        sh("balsa module push bills-ts/dist/bills-ts.wasm")
    section("Calls and rows")

    assert '"units":"-1","nanos":-790000000' in issue(net="-1.50")
    for wrong in [
        {"customer": "ann"},
        {"net": {"value": "NaN"}},
        {"issued": {"year": 2027, "month": 2, "day": 30}},
    ]:
        assert "INVALID_ARGUMENT" in issue(**wrong)

    line = Path(f"february/{module}.invoices.csv").read_text().splitlines()[1]
    due, invoice = line.split(",")[:2]
    row = f"{module} invoices {due} {invoice.upper()}"
    assert f'invoices ["{due}","{invoice}"] = ' in sh(f"balsa module rows {row}")
    changed = sh(f"balsa module edit {row} --expect net=10.5 --set net=11 --set 'gross=13.09 CHF'")
    assert changed.splitlines() == [
        "net: 10.50 -> 11",
        "gross: 12.50 -> 13.09",
        "gross_currency: EUR -> CHF",
    ]
