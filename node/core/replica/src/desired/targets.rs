//! The targets that the voters' files agree on. Each is decided by itself, apart from the rules.

use std::collections::BTreeSet;

use balsa_protocol::command::{Policy, Target};
use prost::Message;

use super::majority;

/// The targets after those `in_force`, by name.
pub(super) fn next(in_force: &Policy, files: &[Policy], voters: usize) -> Vec<Target> {
    let all = files.iter().chain([in_force]).flat_map(|policy| &policy.targets);
    let decide = |name: &String| {
        let votes = || files.iter().map(|file| find(file, name));
        if let Some(agreed) = majority(votes(), voters, |vote| vote.map(Message::encode_to_vec)) {
            return agreed.cloned();
        }
        // Files that differ can still agree on what they revoke.
        let old = find(in_force, name)?;
        let stays = |module: &&String| {
            let allows = |it: &Target| it.modules.iter().any(|it| it == *module || it == "*");
            allows(old) && votes().filter(|vote| !vote.is_some_and(allows)).count() <= voters / 2
        };
        let named = BTreeSet::from_iter(votes().flatten().chain([old]).flat_map(|it| &it.modules));
        Some(Target { modules: named.into_iter().filter(stays).cloned().collect(), ..old.clone() })
    };
    BTreeSet::from_iter(all.map(|target| &target.name)).into_iter().filter_map(decide).collect()
}

fn find<'a>(policy: &'a Policy, name: &str) -> Option<&'a Target> {
    policy.targets.iter().find(|target| target.name == name)
}

#[cfg(test)]
mod tests {
    use balsa_protocol::command::Rule;

    use super::*;
    use crate::desired::next_policy;

    /// Each word is the letter of a target, and those of its modules.
    fn policy(words: &str) -> Policy {
        let target = |word: &str| Target {
            name: word[..1].into(),
            modules: word[1..].chars().map(String::from).collect(),
            ..Target::default()
        };
        Policy { targets: words.split_whitespace().map(target).collect(), ..Policy::default() }
    }

    #[test]
    fn targets_need_a_majority_and_change_no_rule() {
        for (in_force, files, expected) in [
            ("", ["Aa Bb", "Aa Cc", ""], "Aa"),
            ("Aa", ["Aa", "", ""], ""),
            ("A*", ["Aa", "Aab", "Aac"], "Aa"),
            ("Aab", ["Aab", "Aac", ""], "Aa"),
        ] {
            for rules in [vec![], vec![Rule { who: vec!["*".into()], ..Rule::default() }]] {
                let ruled = |words| Policy { rules: rules.clone(), ..policy(words) };
                let next = next_policy(&policy(in_force), &files.map(ruled), 3);
                assert_eq!(next, Some(ruled(expected)), "{files:?}");
            }
        }
    }
}
