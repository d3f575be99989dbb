//! The invariant of one version of a module, on states that other versions have written.
//! The review and `balsa audit --invariant` share this.

use std::fmt;

use balsa_protocol::text::printable;
use balsa_sdk::abi::{Collection, Kind};
use serde_json::{Value, json};

use balsa_engine::command::Outcome;
use balsa_engine::inspect::collections::kind;
use balsa_engine::state_machine::{ActiveModule, CheckBounds, View};
use balsa_engine::wasm::{HostFault, MethodKind, Module};

use crate::compare::{self, Change};

/// Puts a failure into words, with the detail of a trap or a refusal. `None` for a success.
pub type Describe = fn(&Outcome, Option<&str>) -> Option<String>;

/// What an invariant says about a state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InvariantCheck {
    /// It has run, and found nothing.
    Holds,
    /// With its message.
    Broken(String),
    /// With the reason.
    Unchecked(String),
    /// Unchecked, because it has used up its fuel or memory. That takes long, so it runs once.
    Exhausted(String),
}

impl InvariantCheck {
    /// Whether it has run, and failed.
    pub fn is_broken(&self) -> bool {
        matches!(self, Self::Broken(_))
    }

    /// As commands print it.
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

impl fmt::Display for InvariantCheck {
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
pub fn judge(rule: &Module, view: &View, describe: Describe) -> Result<InvariantCheck, HostFault> {
    let name = rule.name();
    let Some(active) = view.registry().get(name) else {
        return Ok(InvariantCheck::Unchecked(format!("{name} is not active")));
    };
    let version = active.module.version();
    if let Some(why) = unreadable(rule, &active.module)? {
        return Ok(InvariantCheck::Unchecked(format!("the rows are those of {version}: {why}")));
    }

    let visitor = ActiveModule { module: rule.clone(), ..active.clone() };
    let may_convert = rule.has_migrate() && rule.version() != version;
    Ok(match run(&visitor, view, None, describe)? {
        InvariantCheck::Broken(why) if may_convert => InvariantCheck::Broken(format!(
            "{why} (a false alarm if `migrate` converts these rows of {version})"
        )),
        verdict => verdict,
    })
}

/// Like [`judge`], for a caller that knows that `rule` can read the rows.
pub(crate) fn run(
    rule: &ActiveModule,
    view: &View,
    bounds: Option<CheckBounds>,
    describe: Describe,
) -> Result<InvariantCheck, HostFault> {
    let name = rule.module.name();
    if let Some(why) = unfit_callee(&rule.module, view)? {
        return Ok(InvariantCheck::Unchecked(why));
    }
    // The SDK's check would leave out the invariant, and succeed.
    if is_building(view, name)? {
        return Ok(InvariantCheck::Unchecked("an index is being built".into()));
    }

    let ran = match bounds {
        None => view.check(name, rule)?,
        Some(bounds) => view.check_bounded(name, rule, bounds)?,
    };
    let Some(ran) = ran else {
        return Ok(InvariantCheck::Unchecked("a migration or an index is unfinished".into()));
    };
    let Some(why) = describe(&ran.outcome, ran.trap_detail.as_deref()) else {
        return Ok(InvariantCheck::Holds);
    };
    Ok(match ran.outcome {
        Outcome::Refused(_) => InvariantCheck::Unchecked(why),
        Outcome::Trap(class) if class.is_limit() => InvariantCheck::Exhausted(why),
        _ => InvariantCheck::Broken(why),
    })
}

/// Whether an index of the module is being built.
fn is_building(view: &View, module: &str) -> Result<bool, HostFault> {
    Ok(view.tasks()?.iter().any(|task| task.module == module && task.kind == kind::INDEX))
}

/// Why `rule` would misunderstand a query of another module, for example by taking a field that
/// came later for zero. The engine itself refuses the call of an absent method.
fn unfit_callee(rule: &Module, view: &View) -> Result<Option<String>, HostFault> {
    if rule.needs().calls.is_empty() {
        return Ok(None);
    }
    let change = Change { old: None, view: Some(view), ..Change::between(rule, rule) };
    let is_queried = |path: &str| {
        let served = view.registry().resolve(path);
        rule.needs().calls.contains_key(path)
            && served.is_some_and(|(.., method)| method.kind != MethodKind::Command)
    };
    let objections = compare::compare(&change)?.objections.into_iter();
    let mut about_calls = objections.filter(|it| it.kind == compare::Kind::Call);
    Ok(about_calls.find(|it| is_queried(&format!("/{}", it.place))).map(|it| it.text))
}

/// Why `rule` would misunderstand the rows that `writer` keeps.
fn unreadable(rule: &Module, writer: &Module) -> Result<Option<String>, HostFault> {
    if rule.hash() == writer.hash() {
        return Ok(None);
    }
    if let Some(why) = misread(rule, writer)? {
        return Ok(Some(why));
    }
    let Some(needed) = rule.declaration() else { return Ok(None) };
    let Some(kept) = writer.declaration() else {
        return Ok(Some("it declares no collections".into()));
    };
    if let Some(name) = needed.migrations.iter().find(|it| !kept.migrations.contains(it)) {
        return Ok(Some(format!("the migration `{name}` has not run")));
    }
    // The check compares these with their rows, and only an activation builds them.
    let is_derived =
        |it: &&Collection| it.kind() == Kind::Index || it.keyed || !it.copy_of.is_empty();
    let mut derived = needed.collections.iter().filter(is_derived);
    let missing = derived.find(|it| !kept.collections.contains(it));
    Ok(missing.map(|it| format!("`{}` is not built", it.name)))
}

/// Whether `rule` finds all of its collections among the rows that `writer` keeps, in their form.
/// Otherwise an invariant could hold only because it sees nothing.
pub(crate) fn sees_all_rows(rule: &Module, writer: &Module) -> Result<bool, HostFault> {
    let has_all = match (rule.declaration(), writer.declaration()) {
        (Some(needed), Some(kept)) => {
            needed.collections.iter().all(|it| kept.collections.contains(it))
        }
        (needed, kept) => needed.is_none() && kept.is_none(),
    };
    Ok(has_all && misread(rule, writer)?.is_none())
}

/// Whether `rule` needs nothing that `writer` does not store, not even a new field. Otherwise an
/// invariant could fail only because the rows lack its migration.
pub(crate) fn needs_no_more(rule: &Module, writer: &Module) -> Result<bool, HostFault> {
    let objections = compare::compare(&Change::between(rule, writer))?.objections;
    let has_new_field = objections.iter().any(|it| it.kind == compare::Kind::Lost);
    Ok(!has_new_field && sees_all_rows(rule, writer)?)
}

fn misread(rule: &Module, writer: &Module) -> Result<Option<String>, HostFault> {
    let mut objections = compare::compare(&Change::between(writer, rule))?.objections.into_iter();
    let about_meaning = [compare::Kind::Misread, compare::Kind::Converted];
    Ok(objections.find(|it| about_meaning.contains(&it.kind)).map(|it| it.text))
}
