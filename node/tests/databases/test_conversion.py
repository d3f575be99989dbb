"""A copy of some rows has no others, and none that are half converted."""

from pathlib import Path

from conftest import FOLLOW, background, query, section, sh
from shell import until

# It ends only in the review, where all steps have the same log index.
MIGRATION = """migrations: [migration.inSteps("move", (ctx, token) => {
  const step = (token[0] ?? 0) * 256 + (token[1] ?? 0) + 1;
  const index = Number(ctx.index() % 65536n);
  const first = step === 1 ? index : (token[2] ?? 0) * 256 + (token[3] ?? 0);
  if (step === 1) post(ctx, 1n, 5);
  if (step === 299) console.log("stuck");
  if (step < 300) return Uint8Array.of(step >> 8, step, first >> 8, first);
  if (index !== first) return token;
  post(ctx, 2n, -5);
  return new Uint8Array();
})], editable"""
BALANCES = "SELECT id, balance FROM bank.accounts ORDER BY id"


def push(*replacements, flags=""):
    code = Path("bank/src/index.ts")
    for old, new in replacements:
        code.write_text(code.read_text().replace(old, new))
    sh("cd bank && balsa module build")
    sh(f"balsa module push bank/dist/bank.wasm --timeout 3m {flags}")


def says(text):
    until(lambda: text in Path("follow.log").read_text())


def test_a_filtered_copy_waits_for_a_migration():
    section("The module")
    sh("createdb live")
    for owner in "Ann", "Bob", "Ann":
        sh(f"""balsa call Bank/Open '{{"owner": "{owner}"}}'""")
    filters = "--where owner=Ann --where opened^=2 --table"
    with background(FOLLOW.replace("--table", filters), "follow.log"):
        until(lambda: query("live", BALANCES) == "1|0\n3|0")
        sh("balsa module edit bank accounts 2 --set owner=Ann")
        sh("balsa module edit bank accounts 3 --set owner=Bob")
        until(lambda: query("live", BALANCES) == "1|0\n2|0")

        push(("BigInt(Date.now())", "2n ** 60n"))
        sh("""balsa call Bank/Open '{"owner": "Ann"}'""")
        says("rows left out: 1")
        assert "sent again" not in Path("follow.log").read_text()

        push(("map,", "map, migration,"), ("editable", MIGRATION), flags="--allow pause:0.1.0")
        says("until bank has converted")
        until(lambda: "stuck" in sh("balsa logs"))
        assert query("live", BALANCES) == "1|0\n2|0"
        push(("if (index !== first) return token;", ""))
        until(lambda: query("live", BALANCES) == "1|5\n2|-5")
