//! A property of all ways in which files reach a node's guards: no accident widens access, and none
//! keeps a revocation from taking effect.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use balsa_engine::policy::{Caller, Policy};
use balsa_engine::wasm::MethodKind;
use balsa_replica::desired::next_policy;
use balsa_tls::Mode;
use balsa_tls::create::Authority;
use proptest::prelude::*;
use proptest::test_runner::{Config as Runs, RngAlgorithm, TestRng, TestRunner};
use serde_json::json;
use tempfile::TempDir;

use super::{Security, Watcher};
use crate::api::tests::issuers::{claims, claims_in_log, jwt, key_set};
use crate::config::Source;

/// With `{old}` and `{new}` for the hashes of two tokens.
const SECTIONS: [&str; 11] = [
    "[log]\nlevel = \"warn\"\n",
    "[[module]]\nname = \"tape\"\npath = \"tape.wasm\"\n",
    "[tls]\ndir = \"tls\"\nclients = \"required\"\npeers = \"required\"\n",
    "[[token]]\nname = \"ci\"\nhash = \"{old}\"\n",
    "[[token]]\nname = \"ci\"\nhash = \"{new}\"\n",
    "[[issuer]]\nurl = \"a\"\naudience = \"balsa\"\njwks = \"a.json\"\n",
    "[[issuer]]\nurl = \"b\"\naudience = \"balsa\"\njwks = \"b.json\"\n",
    "[[allow]]\nwho = [\"token:ci\"]\ncall = [\"a.B/Put\"]\n",
    "[[allow]]\nissuer = \"a\"\nsubjects = [\"*\"]\ncall = [\"queries\"]\n",
    "[[allow]]\ncall = [\"*\"]\nissuer = \"b\"\nclaim = \"groups\"\nvalues = [\"staff\"]\n",
    "[[allow]]\noperate = [\"backup\"]\nwho = [\"cert:ann\"]\n",
];
/// A section, and what must not be possible without it.
const REVOCATIONS: [(usize, &str); 5] = [
    (3, "old Put"),
    (5, "a/guests Get"),
    (6, "b/staff Put"),
    (7, "new Put"),
    (10, "cert:ann backup"),
];
/// Each leaves the file valid TOML.
const TYPOS: [&str; 6] = ["level", "module]]", "clients", "hash", "subjects", "audience"];
const OTHER_FILES: [&str; 6] =
    ["tape.wasm", "a.json", "b.json", "tls/tls.crt", "tls/tls.key", "tls/ca.crt"];

#[derive(Debug, Clone)]
enum Accident {
    LoseLines(Vec<usize>),
    /// `balsa.toml` ends after this part of its bytes.
    Truncate(f64),
    /// At the first place that has this text.
    Typo(&'static str),
    /// Of [`OTHER_FILES`].
    Remove(usize),
    Empty(usize),
    Restart,
}

fn elsewhere() -> impl Strategy<Value = Accident> {
    let file = || 0..OTHER_FILES.len();
    prop_oneof![
        prop::sample::select(&TYPOS[..]).prop_map(Accident::Typo),
        file().prop_map(Accident::Remove),
        file().prop_map(Accident::Empty)
    ]
}

fn any_accident() -> impl Strategy<Value = Accident> {
    prop_oneof![
        prop::collection::vec(0..40_usize, 1..4).prop_map(Accident::LoseLines),
        (0.0..1.0).prop_map(Accident::Truncate),
        elsewhere(),
        Just(Accident::Restart),
    ]
}

/// The only node of a cluster.
struct Node {
    dir: TempDir,
    /// `None` if it does not start.
    watcher: Option<Watcher>,
    in_force: Policy,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let tls = dir.path().join("tls");
        Authority::open_or_create(&tls, "test").unwrap().issue_node(&tls, "balsa", &[]).unwrap();
        let mut node = Self { dir, watcher: None, in_force: Policy::default() };
        fs::write(node.path("tape.wasm"), balsa_engine::testing::tape("Tape", "")).unwrap();
        for name in ["a.json", "b.json"] {
            fs::write(node.path(name), key_set().to_string()).unwrap();
        }
        let hash = |token: &str| blake3::hash(token.as_bytes()).to_string();
        let toml = SECTIONS.concat().replace("{old}", &hash("old")).replace("{new}", &hash("new"));
        fs::write(node.path("balsa.toml"), toml).unwrap();
        fs::create_dir(node.path("data")).unwrap();
        node.suffer(&Accident::Restart);
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn edit(&self, change: impl FnOnce(String) -> String) {
        let text = change(fs::read_to_string(self.path("balsa.toml")).unwrap());
        replace(&self.path("balsa.toml"), &text);
    }

    fn start(&self) -> Option<Watcher> {
        let (path, data_dir) = (Some(self.path("balsa.toml")), Some(self.path("data")));
        let mut config = Source { path, data_dir, ..Source::default() }.load().ok()?;
        let security = Security::open(&mut config, false).ok()?;
        security.remember_in(config.node.data_dir.clone());
        Some(Watcher::new(config, security))
    }

    fn suffer(&mut self, accident: &Accident) {
        match accident {
            Accident::LoseLines(lost) => self.edit(|text| {
                let lines = text.split_inclusive('\n').enumerate();
                lines.filter(|(at, _)| !lost.contains(at)).map(|(_, line)| line).collect()
            }),
            Accident::Truncate(part) => {
                self.edit(|text| text[..(text.len() as f64 * part) as usize].into())
            }
            Accident::Typo(at) => self.edit(|text| text.replacen(at, &format!("x{at}"), 1)),
            Accident::Remove(file) => drop(fs::remove_file(self.path(OTHER_FILES[*file]))),
            Accident::Empty(file) => replace(&self.path(OTHER_FILES[*file]), ""),
            Accident::Restart => self.watcher = self.start(),
        }
        let Some(watcher) = &mut self.watcher else { return };
        // A file can be replaced within one tick of its clock.
        watcher.seen.clear();
        while watcher.poll() | watcher.poll() {}
        let file = [watcher.state.desired.policy.clone().unwrap_or_default()];
        self.in_force = next_policy(self.in_force.pb(), &file, 1).unwrap().into();
    }

    /// What is possible at this node.
    fn access(&self) -> BTreeSet<String> {
        let Some(Watcher { security, .. }) = &self.watcher else { return BTreeSet::new() };
        let (policy, mut possible) = (&self.in_force, BTreeSet::new());
        for (port, tls) in [("clients", &security.clients), ("peers", &security.peers)] {
            possible.extend((tls.mode() != Mode::Required).then(|| format!("plaintext {port}")));
        }
        let mut callers =
            Vec::from(["", "cert:ann"].map(|name| (name.into(), name.into(), String::new())));
        for token in ["old", "new"] {
            let name = policy.token(&blake3::hash(token.as_bytes()));
            callers.extend(
                name.map(|name| (token.to_owned(), format!("token:{name}"), String::new())),
            );
        }
        for (issuer, group) in [("a", "staff"), ("a", "guests"), ("b", "staff"), ("b", "guests")] {
            let mut claims = claims();
            (claims["iss"], claims["groups"]) = (issuer.into(), json!([group]));
            let claims =
                claims_in_log(&security.issuers, &jwt(&json!({"alg": "EdDSA"}), &claims), policy);
            callers.extend(
                claims.map(|claims| (format!("{issuer}/{group}"), "jwt:ann".into(), claims)),
            );
        }
        for (label, name, claims) in &callers {
            let caller = Caller { name, claims, metadata: "" };
            let rights = [
                ("Put", policy.may_call(caller, "/a.B/Put", MethodKind::Command)),
                ("Get", policy.may_call(caller, "/a.B/Get", MethodKind::Query)),
                ("backup", policy.may_operate(caller, "backup")),
            ];
            possible.extend(
                rights.iter().filter(|(_, may)| *may).map(|(it, _)| format!("{label} {it}")),
            );
        }
        possible
    }
}

fn replace(path: &Path, text: &str) {
    fs::write(path.with_extension("draft"), text).unwrap();
    fs::rename(path.with_extension("draft"), path).unwrap();
}

fn check<S: Strategy>(cases: u32, inputs: S, test: impl Fn(S::Value)) {
    let runs = Runs { cases, failure_persistence: None, ..Runs::default() };
    let mut runner =
        TestRunner::new_with_rng(runs, TestRng::deterministic_rng(RngAlgorithm::default()));
    let result = runner.run(&inputs, |input| {
        test(input);
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
}

fn no_accident_widens_access(cases: u32) {
    check(cases, prop::collection::vec(any_accident(), 1..6), |accidents| {
        let mut node = Node::new();
        let intended = node.access();
        let expected = [
            "a/guests Get",
            "a/staff Get",
            "b/staff Get",
            "b/staff Put",
            "cert:ann backup",
            "new Put",
            "old Put",
        ];
        assert_eq!(intended, expected.map(String::from).into());
        for accident in &accidents {
            node.suffer(accident);
            let now = node.access();
            assert!(now.is_subset(&intended), "{:?}", now.difference(&intended));
        }
    });
}

fn no_accident_delays_a_revocation(cases: u32) {
    let inputs = (prop::collection::vec(elsewhere(), 1..4), prop::sample::select(&REVOCATIONS[..]));
    check(cases, inputs, |(accidents, (section, revoked))| {
        let mut node = Node::new();
        // Together, because a typo may be in the section that is removed.
        let old = blake3::hash(b"old").to_string();
        node.edit(|text| text.replace(&SECTIONS[section].replace("{old}", &old), ""));
        for accident in accidents.iter().chain([&Accident::Restart]) {
            node.suffer(accident);
            assert!(!node.access().contains(revoked), "after {accident:?}");
        }
    });
}

#[test]
fn accidents_do_not_widen_access() {
    no_accident_widens_access(60);
}

#[test]
fn accidents_do_not_delay_a_revocation() {
    no_accident_delays_a_revocation(30);
}

#[test]
fn a_broken_file_of_keys_locks_out_only_its_own_issuer() {
    let mut node = Node::new();
    for accident in [Accident::Empty(2), Accident::Restart] {
        node.suffer(&accident);
        let access = node.access();
        assert!(access.contains("a/staff Get") && !access.contains("b/staff Get"), "{access:?}");
    }
}

#[test]
fn an_entry_in_single_brackets_allows_nothing() {
    let mut node = Node::new();
    let rule = "[allow]\nwho = [\"token:ci\"]\ncall = [\"a.B/Put\"]\n";
    node.edit(|text| text[..text.find("[[allow]]").unwrap()].to_owned() + rule);
    node.suffer(&Accident::LoseLines(Vec::new()));
    assert_eq!(node.access(), BTreeSet::new());
}

#[test]
fn a_first_rule_with_a_mistake_closes_the_cluster() {
    let mut node = Node::new();
    node.edit(|text| text[..text.find("[[allow]]").unwrap()].into());
    node.in_force = Policy::default();
    node.suffer(&Accident::Restart);
    assert!(node.access().contains(" Put"));
    node.edit(|text| text + "[[allow]]\nwho = [\"token:ci\"]\ncal = [\"*\"]\n");
    node.suffer(&Accident::LoseLines(Vec::new()));
    assert_eq!(node.access(), BTreeSet::new());
}

mod long {
    #[test]
    #[ignore = "long"]
    fn many_accidents_neither_widen_access_nor_delay_a_revocation() {
        super::no_accident_widens_access(1500);
        super::no_accident_delays_a_revocation(300);
    }
}
