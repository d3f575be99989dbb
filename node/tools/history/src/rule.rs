//! The invariant of one version of a module, on states that other versions have written.

use std::fmt;

use balsa_engine::command::Outcome;
use balsa_engine::inspect::collections::kind;
use balsa_engine::inspect::{self, Change};
use balsa_engine::state_machine::{ActiveModule, View};
use balsa_engine::wasm::{HostFault, MethodKind, Module};
use balsa_protocol::text::printable;
use balsa_sdk::abi::{Collection, Kind};
use serde_json::{Value, json};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Holds,
    Broken(String),
    /// With the reason.
    Unchecked(String),
    /// Unchecked, because it has used up its fuel or memory. That takes long, so it is not repeated.
    Exhausted(String),
}

impl Verdict {
    pub fn is_broken(&self) -> bool {
        matches!(self, Self::Broken(_))
    }

    pub fn to_json(&self) -> Value {
        match self {
            Self::Holds => json!({ "verdict": "holds" }),
            Self::Broken(why) => json!({ "verdict": "broken", "message": why }),
            Self::Unchecked(why) | Self::Exhausted(why) => {
                json!({ "verdict": "unchecked", "message": why })
            }
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Holds => f.write_str("holds"),
            Self::Broken(why) => write!(f, "broken: {}", printable(why)),
            Self::Unchecked(why) | Self::Exhausted(why) => {
                write!(f, "not checked: {}", printable(why))
            }
        }
    }
}

/// Runs the check of `rule` on the rows of the module with its name.
pub fn judge(rule: &Module, view: &View) -> Result<Verdict, HostFault> {
    let name = rule.name();
    let Some(active) = view.registry().get(name) else {
        return Ok(Verdict::Unchecked(format!("{name} is not active")));
    };
    if let Some(why) = unreadable(rule, &active.module)? {
        let version = active.module.version();
        return Ok(Verdict::Unchecked(format!("the rows are those of {version}: {why}")));
    }
    if let Some(why) = unfit_callee(rule, view)? {
        return Ok(Verdict::Unchecked(why));
    }
    // The SDK's check would leave out the invariant, and succeed.
    if view.tasks()?.iter().any(|task| task.module == name && task.kind == kind::INDEX) {
        return Ok(Verdict::Unchecked("an index is being built".into()));
    }
    let visitor = ActiveModule { module: rule.clone(), ..active.clone() };
    let Some(ran) = view.check(name, &visitor)? else {
        return Ok(Verdict::Unchecked("a migration or an index is unfinished".into()));
    };
    let Some(why) = balsa_host::why(&ran.outcome, ran.trap_detail.as_deref()) else {
        return Ok(Verdict::Holds);
    };
    let version = active.module.version();
    let may_convert = rule.has_migrate() && rule.version() != version;
    Ok(match ran.outcome {
        Outcome::Refused(_) => Verdict::Unchecked(why),
        Outcome::Trap(class) if class.is_limit() => Verdict::Exhausted(why),
        _ if may_convert => Verdict::Broken(format!(
            "{why} (a false alarm if `migrate` converts these rows of {version})"
        )),
        _ => Verdict::Broken(why),
    })
}

/// Why `rule` would misunderstand a query of another module, for example by taking a field that
/// came later for zero. The engine itself refuses the call of an absent method.
fn unfit_callee(rule: &Module, view: &View) -> Result<Option<String>, HostFault> {
    let change = Change { old: None, view: Some(view), ..Change::between(rule, rule) };
    let is_queried = |path: &str| {
        let served = view.registry().resolve(path);
        rule.needs().calls.contains_key(path)
            && served.is_some_and(|(.., method)| method.kind != MethodKind::Command)
    };
    let objections = inspect::compare(&change)?.objections.into_iter();
    let mut about_calls = objections.filter(|it| it.kind == inspect::Kind::Call);
    Ok(about_calls.find(|it| is_queried(&format!("/{}", it.place))).map(|it| it.text))
}

/// Why `rule` would misunderstand the rows that `writer` keeps.
fn unreadable(rule: &Module, writer: &Module) -> Result<Option<String>, HostFault> {
    if rule.hash() == writer.hash() {
        return Ok(None);
    }
    let objections = inspect::compare(&Change::between(writer, rule))?.objections;
    let about_meaning = [inspect::Kind::Misread, inspect::Kind::Converted];
    if let Some(objection) = objections.into_iter().find(|it| about_meaning.contains(&it.kind)) {
        return Ok(Some(objection.text));
    }
    let Some(needed) = rule.declaration() else { return Ok(None) };
    let Some(kept) = writer.declaration() else {
        return Ok(Some("it declares no collections".into()));
    };
    if let Some(name) = needed.migrations.iter().find(|it| !kept.migrations.contains(it)) {
        return Ok(Some(format!("the migration `{name}` has not run")));
    }
    // The check compares these with their rows, and only an activation builds them.
    let is_derived = |it: &&Collection| it.kind() == Kind::Index || it.keyed;
    let mut derived = needed.collections.iter().filter(is_derived);
    let missing = derived.find(|it| !kept.collections.contains(it));
    Ok(missing.map(|it| format!("`{}` is not built", it.name)))
}
