//! A grant to call a module waits for the version and the settings that come with it.
//!
//! Rules take effect before modules, and also if those are refused. But the new version may be the
//! one that checks the new callers. So until it is active, each caller keeps of that module's methods
//! only those that it may call already. All else in the rules takes effect.

use std::collections::BTreeSet;

use balsa_engine::policy::{self, Caller, covers};
use balsa_engine::wasm::MethodKind;
use balsa_protocol::admin::DesiredState;
use balsa_protocol::command::{ActiveModule, People, Policy, Rule};

use crate::deploy::Deployment;

/// A method of a module that serves.
pub(crate) struct Served<'a> {
    pub(crate) module: &'a str,
    /// Without the leading slash, as in rules.
    pub(crate) path: &'a str,
    pub(crate) kind: MethodKind,
    /// The files ask for another version of its module, or for other settings.
    pub(crate) is_pending: bool,
}

/// Whether a voter's files ask for no change of a module's code or settings.
pub(crate) fn is_settled(files: &DesiredState, active: &ActiveModule, row: &Deployment) -> bool {
    if files.delayed_modules.contains(&active.name) {
        return false;
    }
    match files.modules.iter().find(|spec| spec.name == active.name) {
        Some(spec) => {
            row.has_accepted(spec) || spec.hash == active.hash && spec.config == active.config
        }
        None => !row.stops_without_entry(),
    }
}

/// Removes from `next` what it newly grants of pending modules, and returns their names.
pub(crate) fn hold_back<'a>(
    next: &mut Policy,
    in_force: &policy::Policy,
    methods: &[Served<'a>],
) -> BTreeSet<&'a str> {
    let (wanted, mut awaited) = (policy::Policy::from(next.clone()), BTreeSet::new());
    for rule in std::mem::take(&mut next.rules) {
        if in_force.pb().rules.contains(&rule) {
            next.rules.push(rule);
            continue;
        }

        let mut parts = by_caller(&rule);
        for part in &mut parts {
            let is_new =
                |it: &&Served<'_>| it.is_pending && grants(part, it) && !admits(in_force, part, it);
            let withheld: Vec<_> = methods.iter().filter(is_new).collect();
            awaited.extend(withheld.iter().map(|method| method.module));
            part.call =
                rule.call.iter().flat_map(|call| without(call, &withheld, methods)).collect();
        }

        if parts.iter().all(|part| part.call == rule.call) {
            next.rules.push(rule);
        } else {
            next.rules.extend(joined(parts));
        }
    }

    if !awaited.is_empty() {
        let kept = absorbed(in_force, &wanted, &next.clone().into(), methods);
        next.rules.extend(kept);
    }
    awaited
}

/// Rules for callers whose own rule gives way to a wider one that waits, such as one for anyone.
fn absorbed(
    in_force: &policy::Policy,
    wanted: &policy::Policy,
    held: &policy::Policy,
    methods: &[Served<'_>],
) -> Vec<Rule> {
    let mut kept = Vec::new();
    for part in in_force.pb().rules.iter().flat_map(by_caller) {
        let is_lost = |it: &&Served<'_>| {
            grants(&part, it) && admits(wanted, &part, it) && !admits(held, &part, it)
        };
        let call: Vec<_> = methods.iter().filter(is_lost).map(|it| it.path.into()).collect();
        if !call.is_empty() {
            let people = part.people.map(|it| People { roles_from: String::new(), ..it });
            kept.push(Rule { who: part.who, people, call, ..Rule::default() });
        }
    }
    kept
}

/// Whether `file` grants all that `rule` does, as it does for what [`hold_back`] makes of its rules.
pub(crate) fn is_within(rule: &Rule, file: &Policy) -> bool {
    if file.rules.contains(rule) {
        return true;
    }

    let granted = policy::Policy::from(file.clone());
    let own: Vec<_> = file.rules.iter().flat_map(by_caller).collect();
    granted.is_restricted()
        && by_caller(rule).iter().all(|part| {
            let alike =
                own.iter().find(|it| Rule { call: part.call.clone(), ..(*it).clone() } == *part);
            let only_calls = part.role.is_empty()
                && part.operate.is_empty()
                && part.people.iter().all(|people| people.roles_from.is_empty());
            let is_granted = |path: &String| {
                let method =
                    Served { module: "", path, kind: MethodKind::Command, is_pending: false };
                alike.is_some_and(|it| it.call.contains(path)) || admits(&granted, part, &method)
            };
            (alike.is_some() || only_calls && !part.call.is_empty())
                && part.call.iter().all(is_granted)
        })
}

/// A rule for each name, subject, value and scope in `rule`.
fn by_caller(rule: &Rule) -> Vec<Rule> {
    let nobody = Rule { who: Vec::new(), people: None, ..rule.clone() };
    let mut parts: Vec<_> = each(&rule.who).map(|who| Rule { who, ..nobody.clone() }).collect();
    let Some(all) = &rule.people else { return parts };

    let none =
        People { subjects: Vec::new(), values: Vec::new(), scopes: Vec::new(), ..all.clone() };
    let people = (each(&all.subjects).map(|subjects| People { subjects, ..none.clone() }))
        .chain(each(&all.values).map(|values| People { values, ..none.clone() }))
        .chain(each(&all.scopes).map(|scopes| People { scopes, ..none.clone() }));
    parts.extend(people.map(|people| Rule { people: Some(people), ..nobody.clone() }));
    parts
}

/// One rule for all names with the same methods, so that the policy stays small.
fn joined(parts: Vec<Rule>) -> Vec<Rule> {
    let mut rules: Vec<Rule> = Vec::new();
    for part in parts {
        match rules.iter_mut().find(|it| it.call == part.call && it.people == part.people) {
            Some(rule) => rule.who.extend(part.who),
            None => rules.push(part),
        }
    }
    rules
}

fn each(texts: &[String]) -> impl Iterator<Item = Vec<String>> {
    texts.chunks(1).map(<[String]>::to_vec)
}

fn grants(rule: &Rule, method: &Served<'_>) -> bool {
    rule.call.iter().any(|call| covers(call, method.path, method.kind))
}

/// Whether `policy` lets all call `method` whom a rule [for one caller](by_caller) means.
fn admits(policy: &policy::Policy, part: &Rule, method: &Served<'_>) -> bool {
    // A caller that has nothing but what the rule asks for.
    let (name, claims) = match &part.people {
        None => (part.who.concat(), String::new()),
        Some(People { issuer, subjects, claim, values, scopes, .. }) => {
            let values = values.iter().map(|value| format!("\n{claim}\t{value}"));
            let scopes = scopes.iter().map(|scope| format!("\nscope\t{scope}"));
            let others: String = values.chain(scopes).collect();
            (format!("jwt:{}", subjects.concat()), format!("iss\t{issuer}{others}"))
        }
    };
    policy.may_call(Caller { name: &name, claims: &claims, metadata: "" }, method.path, method.kind)
}

/// An entry of `call`, or else the methods that it covers besides the `withheld` ones.
fn without(call: &str, withheld: &[&Served<'_>], methods: &[Served<'_>]) -> Vec<String> {
    let is_covered = |method: &&Served<'_>| covers(call, method.path, method.kind);
    if !withheld.iter().any(is_covered) {
        return vec![call.into()];
    }
    let paths = methods.iter().filter(is_covered).map(|method| method.path);
    paths.filter(|path| withheld.iter().all(|it| it.path != *path)).map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn served(module: &'static str, path: &'static str, is_pending: bool) -> Served<'static> {
        Served { module, path, kind: MethodKind::Command, is_pending }
    }

    const METHODS: [Served<'_>; 3] =
        [served("shop", "S/a", true), served("shop", "S/b", true), served("other", "O/c", false)];

    /// Rules such as `ann bob=S/*; jwt:a*=*`.
    fn policy(rules: &str) -> Policy {
        let rule = |text: &str| {
            let (who, call) = text.split_once('=').unwrap();
            let words = |text: &str| text.split(' ').map(String::from).collect();
            let rule = Rule { call: words(call), operate: words("backup"), ..Rule::default() };
            let Some(subjects) = who.strip_prefix("jwt:") else {
                return Rule { who: words(who), ..rule };
            };
            let people = People { issuer: "i".into(), subjects: words(subjects), ..<_>::default() };
            Rule { people: Some(people), ..rule }
        };
        Policy { rules: rules.split_terminator("; ").map(rule).collect(), ..Policy::default() }
    }

    #[test]
    fn only_new_grants_of_a_pending_module_wait() {
        for (in_force, wanted, caller, allowed) in [
            ("ann=*", "ann bob=*", "ann", "S/a S/b O/c"),
            ("ann=*", "ann bob=*", "bob", "O/c"),
            ("ann=S/a", "ann=S/*", "ann", "S/a"),
            ("ann=S/a", "ann=S/b", "ann", ""),
            ("ann=*", "*=S/*", "bob", ""),
            ("ann=*", "*=S/*", "ann", "S/a S/b"),
            ("*=S/a", "bob=S/*", "bob", "S/a"),
            ("", "bob=S/*", "bob", "S/a S/b"),
            ("ann=*", "module:m=S/a", "module:m", ""),
            ("jwt:a*=*", "jwt:ann bob=S/a", "jwt:ann", "S/a"),
            ("jwt:a*=*", "jwt:ann bob=S/a", "jwt:bob", ""),
            ("jwt:ann=*", "jwt:*=S/a", "jwt:ann", "S/a"),
            ("jwt:ann=*", "jwt:*=S/a", "jwt:bob", ""),
        ] {
            let round = |in_force: &policy::Policy| {
                let mut next = policy(wanted);
                hold_back(&mut next, in_force, &METHODS);
                policy::Policy::from(next)
            };
            let next = round(&policy(in_force).into());
            assert_eq!(round(&next), next, "the leader would log it again and again");

            let caller = Caller { name: caller, claims: "iss\ti", metadata: "" };
            let paths = METHODS.iter().filter(|it| next.may_call(caller, it.path, it.kind));
            let paths: Vec<_> = paths.map(|it| it.path).collect();
            assert_eq!(paths.join(" "), allowed, "{in_force} -> {wanted}: {caller:?}");
            assert!(next.may_operate(caller, "backup"));
            assert!(next.pb().rules.iter().all(|rule| is_within(rule, &policy(wanted))));
            assert!(!next.pb().rules.iter().any(|rule| is_within(rule, &policy("cy=*"))));
        }
    }
}
