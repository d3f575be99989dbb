//! Shows where the fuel of a step has gone.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use balsa_engine::wasm::{HOST_FRAME, Stacks};

use super::json::Object;
use crate::Run;

/// `None` unless code has run on an engine that profiles.
pub(super) fn of(runs: &[Run]) -> Option<Object> {
    let mut stacks = Stacks::new();
    // A caller's stacks include those of its callees.
    for run in runs.iter().filter(|run| !run.is_callee) {
        for (stack, fuel) in &run.profile {
            let root = format!("{} {}", run.module, run.source);
            let names = [&root].into_iter().chain(stack);
            let names = names.map(|name| name.replace(';', ",").replace(char::is_control, " "));
            *stacks.entry(names.collect()).or_default() += fuel;
        }
    }
    let folded: String =
        stacks.iter().map(|(stack, fuel)| format!("{} {fuel}\n", stack.join(";"))).collect();
    (!stacks.is_empty()).then(|| Object::of("table", table(&stacks)).with("folded", folded))
}

#[derive(Default)]
struct Row {
    total: u64,
    own: u64,
    host: u64,
}

fn table(stacks: &Stacks) -> String {
    let mut rows = BTreeMap::<&String, Row>::new();
    for (stack, fuel) in stacks {
        let functions = stack.iter().filter(|name| *name != HOST_FRAME);
        // A recursive function counts once.
        for name in functions.collect::<BTreeSet<_>>() {
            rows.entry(name).or_default().total += fuel;
        }
        match &stack[..] {
            [.., name, last] if last == HOST_FRAME => rows.entry(name).or_default().host += fuel,
            [.., name] => rows.entry(name).or_default().own += fuel,
            [] => {}
        }
    }
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(|(_, row)| Reverse(row.own + row.host));
    let mut table = format!("{:>11} {:>11} {:>11}  function\n", "own", "host", "total");
    for (name, Row { total, own, host }) in rows {
        table += &format!("{own:>11} {host:>11} {total:>11}  {name}\n");
    }
    table
}
