//! Notes about names in the policy that may be misspelled. They are no warnings, since a module may
//! come later.

use std::collections::BTreeSet;

use balsa_engine::policy::MODULE_PREFIX;
use balsa_protocol::command::Policy;

pub(super) fn notes(policy: &Policy, is_active: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let of_targets = policy.targets.iter().flat_map(|target| {
        let modules = target.modules.iter().filter(|name| *name != "*" && !is_active(name));
        modules.map(|name| format!("the [[target]] {:?} names {name:?}", target.name))
    });
    let callers = policy.rules.iter().flat_map(|rule| &rule.who);
    let of_rules = callers
        .filter(|who| who.strip_prefix(MODULE_PREFIX).is_some_and(|name| !is_active(name)))
        .map(|who| format!("an [[allow]] names {who:?}"));
    of_targets.chain(of_rules).map(|it| it + ", but no such module is active").collect()
}

#[cfg(test)]
mod tests {
    use balsa_protocol::command::{Rule, Target};

    use super::*;

    #[test]
    fn each_name_without_a_module_has_one_note() {
        let who = ["*", "cert:ann", "module:shop", "module:shpo"].map(String::from).into();
        let modules = ["*", "shop", "shpo"].map(String::from).into();
        let policy = Policy {
            rules: vec![Rule { who, ..Rule::default() }; 2],
            targets: vec![Target { name: "mail".into(), modules, ..Target::default() }],
            ..Policy::default()
        };
        let expected = [
            r#"an [[allow]] names "module:shpo", but no such module is active"#,
            r#"the [[target]] "mail" names "shpo", but no such module is active"#,
        ];
        assert_eq!(Vec::from_iter(notes(&policy, |name| name == "shop")), expected);
    }
}
