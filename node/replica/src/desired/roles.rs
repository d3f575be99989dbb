//! New callers wait for the settings that name their role.
//!
//! A module's settings can restrict a role, as etcd's `rights` do. But rules take effect before
//! settings, and also if those are refused, so a new caller would have no restriction meanwhile.

use balsa_engine::policy::MODULE_PREFIX;
use balsa_protocol::command::{Policy, Rule};

/// Removes from `next` the new callers whose role a module's `desired` settings name, and its
/// `active` ones do not. Returns whether there were any.
pub(crate) fn hold_back(next: &mut Policy, in_force: &Policy, active: &str, desired: &str) -> bool {
    // In an open cluster, nobody is new.
    if in_force.rules.is_empty() {
        return false;
    }
    let calling = || in_force.rules.iter().filter(|rule| !rule.call.is_empty());
    let mut has_held = false;
    for rule in next.rules.iter_mut().filter(|rule| !rule.call.is_empty()) {
        let is_awaited = names(desired, &rule.role) && !names(active, &rule.role);
        if !is_awaited || calling().any(|old| lets_anyone_call(old, &rule.call)) {
            continue;
        }
        let count = rule.who.len();
        rule.who.retain(|who| {
            who.starts_with(MODULE_PREFIX) || calling().any(|old| old.who.contains(who))
        });
        has_held |= rule.who.len() < count;
        if calling().all(|old| old.people != rule.people) {
            has_held |= rule.people.take().is_some();
        }
    }
    has_held
}

fn lets_anyone_call(rule: &Rule, calls: &[String]) -> bool {
    let is_allowed = |call: &String| rule.call.iter().any(|own| own == "*" || own == call);
    rule.who.iter().any(|who| who == "*") && calls.iter().all(is_allowed)
}

/// Whether the role is a word of the settings, and not just a part of a name or a path.
fn names(settings: &str, role: &str) -> bool {
    let separates = |it: char| it.is_whitespace() || it == ',';
    !role.is_empty() && settings.split(separates).any(|word| word == role)
}

#[cfg(test)]
mod tests {
    use balsa_protocol::command::People;

    use super::*;

    const RIGHTS: &str = "rights\troot readwrite *,app read /shop/*";

    fn policy(who: &str, call: &str, role: &str) -> Policy {
        let who = who.split_whitespace().map(String::from).collect();
        let rule = Rule { who, call: vec![call.into()], role: role.into(), ..Rule::default() };
        Policy { rules: vec![rule], ..Policy::default() }
    }

    #[test]
    fn only_new_callers_of_an_awaited_role_are_held_back() {
        let wanted = "old new module:a";
        let known = "old module:a";
        for (in_force, role, active, admitted) in [
            (policy("old revoked", "*", ""), "app", "", known),
            (policy("old", "*", "app"), "app", "rights\toff", known),
            (policy("old", "*", ""), "app", "rights\tapp read a", wanted),
            (policy("old", "*", ""), "shop", "", wanted),
            (policy("old", "*", ""), "", "", wanted),
            (policy("*", "queries", ""), "app", "", "module:a"),
            (policy("*", "*", ""), "app", "", wanted),
            (Policy::default(), "app", "", wanted),
        ] {
            // The second round begins with what the first has put in force.
            let expected = policy(admitted, "*", role);
            for in_force in [&in_force, &expected] {
                let mut next = policy(wanted, "*", role);
                assert_eq!(hold_back(&mut next, in_force, active, RIGHTS), admitted != wanted);
                assert_eq!(next, expected, "{in_force:?}");
            }
        }
    }

    #[test]
    fn a_new_rule_for_people_is_held_back() {
        let nobody = policy("", "*", "app");
        let mut people = nobody.clone();
        people.rules[0].people = Some(People { subjects: vec!["*".into()], ..People::default() });
        for in_force in [&nobody, &people] {
            let mut next = people.clone();
            hold_back(&mut next, in_force, "", RIGHTS);
            assert_eq!(next, *in_force);
        }
    }
}
