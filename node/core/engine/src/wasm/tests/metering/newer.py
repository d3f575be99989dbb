"""Runs the rewritten modules of long.rs, and prints how each call ends and the fuel it used."""

import json
import sys
from pathlib import Path

import wasmtime

CLASSES = {
    "UNREACHABLE": "unreachable",
    "MEMORY_OUT_OF_BOUNDS": "out_of_bounds",
    "TABLE_OUT_OF_BOUNDS": "out_of_bounds",
    "INDIRECT_CALL_TO_NULL": "bad_call",
    "BAD_SIGNATURE": "bad_call",
    "INTEGER_DIVISION_BY_ZERO": "arithmetic",
    "BAD_CONVERSION_TO_INTEGER": "arithmetic",
}
SPENT = -(2**63)
ENGINE = wasmtime.Engine()


def call(module, instance_fuel, length, fuel):
    with wasmtime.Store(ENGINE) as store:
        exports = wasmtime.Instance(store, module, []).exports(store)
        counter = exports["balsa:stack:fuel"]
        counter.set_value(store, max(fuel - instance_fuel, 0))
        try:
            if start := exports.get("balsa:stack:start"):
                start(store)
            exports["balsa_call"](store, 0, length)
            how = "returns"
        except wasmtime.Trap as trap:
            how = CLASSES[trap.trap_code.name]
        if counter.value(store) == SPENT:
            how = "out_of_fuel"
        elif exports["balsa:stack"].value(store) == -1:
            how = "stack_overflow"
        return how, fuel - max(counter.value(store), 0)


def run(wasm, instance_fuel, calls):
    module = wasmtime.Module(ENGINE, bytes(wasm))
    return [call(module, instance_fuel, length, fuel) for length, fuel in calls]


print(json.dumps([run(*job) for job in json.loads(Path(sys.argv[1]).read_text())]))
