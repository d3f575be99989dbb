"""The section "Moving from PostgreSQL", with transfers and kills beside its live copy."""

from pathlib import Path

from conftest import FOLLOW, background, query, section, sh
from shell import until

TRANSFERS = """while :; do
    balsa call Bank/Transfer \
        '{"payer": '$((RANDOM % 900 + 1))', "payee": '$((RANDOM % 900 + 1))', "amount": '$RANDOM'}'
done >/dev/null"""
KILL_LEADER = """kill -9 $(cat .balsa/$(balsa status | awk '$3 == "leader" { print $1 }').pid)"""
ROWS = "SELECT id, owner, balance, frozen, opened FROM bank.accounts ORDER BY id"
PAYMENTS = """SELECT account, booked, id, amount, fee::numeric(12, 2), fee_currency, due, cutoff,
    invoice, entered AT TIME ZONE 'UTC' FROM bank.payments ORDER BY id"""


def see_balanced_states(count, follower):
    seen = set()
    while len(seen) < count:
        assert follower.poll() is None
        look = query("live", "SELECT count(*), sum(balance), sum(id * balance) FROM bank.accounts")
        assert look.startswith("1001|0|")
        seen.add(look)


def follow_until_killed(fault):
    # The server may still be committing for the last follower.
    until(lambda: not query("old", "SELECT pid FROM pg_stat_activity WHERE datname = 'live'"))
    with background(FOLLOW, "follow.log") as follower:
        see_balanced_states(10, follower)
        sh(fault)
        see_balanced_states(40, follower)
    return Path("follow.log").read_text()


def test_a_service_moves_in_and_back():
    # In UTC, a time without a zone could not shift. Here 02:30 is even missing on one of the days.
    query("postgres", "ALTER ROLE test SET timezone = 'America/New_York'")
    for heading in "The old database", "The module", "Import", "Compare", "A report":
        section(heading)
    section("A database for dashboards")
    original = query("old", "TABLE accounts ORDER BY id")
    payments = query("old", "TABLE payments ORDER BY id")
    with background(FOLLOW, "follow.log"):
        until(lambda: query("live", f"{ROWS} LIMIT 1000") == original)
        assert query("live", PAYMENTS) == payments
        section("Query it")

    with background(TRANSFERS, "transfers.log"):
        for fault in "true", KILL_LEADER, "true":
            assert "resuming" in follow_until_killed(fault)
        sh("rm -r follower")
        assert "sent again" in follow_until_killed("true")

    section("Correct a row")
    section("The way back")
    with background(FOLLOW, "follow.log"):
        until(lambda: query("live", ROWS) == query("old", "TABLE accounts ORDER BY id"))
    assert query("old", "SELECT nextval('accounts_id_seq')") == "1003"
    assert query("old", "TABLE payments ORDER BY id") == payments
