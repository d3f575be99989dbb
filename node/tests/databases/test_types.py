"""All types of fields and awkward texts, as the databases have them after a load."""

import base64
import json
import random
import re
from pathlib import Path

from conftest import FOLLOW, background, query, sh
from shell import PATIENCE_S, run, until

WIDE = "-12345678901234567890.123456789012345678"
# A field's type, its value in a request, and in SQL that value and the default.
FIELDS = [
    *((kind, -(2**31), "-2147483648", "0") for kind in ("int32", "sint32", "sfixed32")),
    *((kind, 2**32 - 1, "4294967295", "0") for kind in ("uint32", "fixed32")),
    *((kind, str(1 - 2**63), str(1 - 2**63), "0") for kind in ("int64", "sint64", "sfixed64")),
    *((kind, str(2**64 - 1), str(2**64 - 1), "0") for kind in ("uint64", "fixed64")),
    ("bool", True, "true", "false"),
    ("float", 0.1, "'0.1'::real", "0"),
    ("float", "-Infinity", "'-Infinity'::real", "0"),
    ("double", 5e-324, "'5e-324'::float8", "0"),
    ("double", "NaN", "'NaN'::float8", "0"),
    ("Colour", "RED", "'RED'", "'NONE'"),
    ("optional string", "", "''", "NULL"),
    ("optional bytes", "", "''::bytea", "NULL"),
    ("google.protobuf.Int64Value", "0", "0", "NULL"),
    ("google.protobuf.Duration", "-1.5s", "interval '-1500 milliseconds'", "NULL"),
    ("google.protobuf.Timestamp", "1969-12-31T23:59:59.25Z", "to_timestamp(-0.75)", "NULL"),
    ("google.protobuf.Timestamp", "0001-01-01T00:00:00Z", "to_timestamp(-62135596800)", "NULL"),
    ("google.type.Decimal", WIDE, f"'{WIDE}'::decimal(38, 18)", "NULL"),
    ("google.type.Decimal", "2.5e3", "2500", "NULL"),
    ("google.type.Money", "-0.000000001 EUR", "-0.000000001", "NULL"),
    ("google.type.Date", "0001-01-01", "date '0001-01-01'", "NULL"),
    ("google.type.TimeOfDay", "24:00:00", "time '24:00:00'", "NULL"),
    ("google.type.TimeOfDay", "00:00:00.000001", "time '00:00:00.000001'", "NULL"),
]
TEXTS = [
    *("", " ", "NULL", "\\N", "\\", "\\.", "a\n\\.\nb", "\r\n\\.\r\n", "\n\\.", "\\.\n", "a\rb"),
    *('"', '","', "'); SELECT 1/0; --", "\n\\quit\n", ":USER :'USER' $$", "=1+1", "# a"),
    *("a\0b", "\\u0000", "\ufeff\x1b\x1a\t\x85é😀", random.Random(1).randbytes(1500).hex()),
]
PROTO = """syntax = "proto3";
package bank.v1;
import "google/protobuf/duration.proto";
import "google/protobuf/timestamp.proto";
import "google/protobuf/wrappers.proto";
import "google/type/date.proto";
import "google/type/decimal.proto";
import "google/type/money.proto";
import "google/type/timeofday.proto";
service Bank { rpc Put(Row) returns (Inner); }
enum Colour { NONE = 0; RED = 1; }
message Inner { string text = 1; bool flag = 2; }
message Row {
  string select = 1;
  bytes data = 2;
  repeated string texts = 3;
  map<string, Inner> named = 4;
  oneof choice { Inner nested = 5; bool xmin = 6; }
  %s
}
"""
CODE = """import { defineModule, key, map } from "balsa-sdk";
import * as proto from "./proto";
const rows = map("order", key.string, proto.Row);
const service = proto.Bank.serve({ put(ctx, row) { rows.set(ctx, row.select, row); return {}; } });
export default defineModule({ services: [service] });
"""
TABLE = 'bank."order"'


def push(more="", flags=""):
    fields = "".join(f"{field[0]} f{at} = {at + 10};" for at, field in enumerate(FIELDS))
    Path("bank/proto/bank.proto").write_text(PROTO % (fields + more))
    sh("balsa module generate && balsa module build", cwd="bank")
    sh(f"balsa module push bank/dist/bank.wasm {flags}")


def put_rows():
    for text in TEXTS:
        data = base64.b64encode(text.encode()).decode()
        inner = {"text": text}
        row = {"select": text, "data": data, "texts": [text], "named": {"a": inner}}
        run("balsa", "call", "Bank/Put", json.dumps(row | {"nested": inner}))
    full = {f"f{at}": field[1] for at, field in enumerate(FIELDS)}
    run("balsa", "call", "Bank/Put", json.dumps(full | {"select": "full"}))


def check(select, data_in_hex):
    for at, (kind, _, value, default) in enumerate(FIELDS):
        expected = f"CASE key WHEN 'full' THEN {value} ELSE {default} END"
        same = f"SELECT count(*) AS n FROM {TABLE} WHERE f{at} IS NOT DISTINCT FROM {expected}"
        assert select(same) == [{"n": len(TEXTS) + 1}], kind
    rows = select(f"""SELECT {data_in_hex} AS data, key, "select", texts->>0 AS listed,
        named->'a'->>'text' AS named, nested->>'text' AS nested
        FROM {TABLE} WHERE (nested->>'flag') = 'false'""")
    found = {bytes.fromhex(row.pop("data")).decode(): set(row.values()) for row in rows}
    assert found == {text: {text.replace("\0", "\ufdd0")} for text in TEXTS}


def check_postgresql(database):
    def select(sql):
        return json.loads(query(database, f"SELECT json_agg(t) FROM ({sql}) t"))

    check(select, "encode(data, 'hex')")


def check_exports():
    for kind in "csv", "jsonl":
        printed = sh(f"balsa export {kind} --format {kind} 2>&1")
        loads = [line for line in printed.splitlines() if "&&" in line]
        assert len(loads) == 2 and "nanoseconds" not in printed, printed
        sh(f"createdb {kind}")
        for load in loads:
            sh(f"export PGDATABASE={kind}; {load}")
        check_postgresql(kind)
        file = f"{kind}/export.duckdb"
        check(lambda sql, file=file: json.loads(run("duckdb", "-json", file, sql)), "hex(data)")


def check_nanoseconds():
    values = {"Duration": "1.0000005s", "Timestamp": "2027-01-04T00:00:00.000000001Z"}
    values["TimeOfDay"] = "08:30:00.1234567"
    kinds = [field[0].rpartition(".")[2] for field in FIELDS]
    row = {f"f{kinds.index(kind)}": value for kind, value in values.items()}
    with background(FOLLOW, "follow.log"):
        for key in "once", "twice":
            run("balsa", "call", "Bank/Put", json.dumps(row | {"select": key}))
        until(lambda: query("live", f"SELECT 1 FROM {TABLE} WHERE key = 'twice'"))

    for printed in Path("follow.log").read_text(), sh("balsa export nanoseconds 2>&1"):
        assert set(row) == set(re.findall(r"bank\.order\.(\w+) has nanoseconds", printed))
        assert printed.count("has nanoseconds") == len(row), printed


def test_exports_and_a_live_copy_have_the_same_values_through_changes_of_the_schema():
    sh("createdb live; balsa module new bank --lang ts; cd bank; npm install")
    Path("bank/src/index.ts").write_text(CODE)
    push()
    unusual = "export PGCLIENTENCODING=SJIS PGOPTIONS=--standard_conforming_strings=off\n"
    with background(unusual + FOLLOW, "follow.log") as follower:
        until(lambda: query("live", f"SELECT count(*) FROM {TABLE}") == "0")
        put_rows()
        until(lambda: query("live", f"SELECT 1 FROM {TABLE} WHERE key = 'full'"))
        check_postgresql("live")

        query("live", f"CREATE VIEW mine AS SELECT key FROM {TABLE}")
        push("bool added = 99;")
        until(lambda: query("live", f"SELECT DISTINCT added FROM {TABLE}, mine") == "f")
        check_postgresql("live")
        query("live", f"CREATE OR REPLACE VIEW mine AS SELECT key, added FROM {TABLE}")
        push("reserved 99;", "--allow-breaking")
        assert follower.wait(PATIENCE_S) == 3
        assert "view mine depends" in Path("follow.log").read_text()

    query("live", "DROP VIEW mine")
    with background(FOLLOW, "follow.log"):
        until(lambda: not query("live", "SELECT 1 FROM pg_attribute WHERE attname = 'added'"))
    check_postgresql("live")
    check_exports()
    assert "nanoseconds" not in Path("follow.log").read_text()
    check_nanoseconds()
