//! Random histories, in which the active version must be the one that the four rules name.
//!
//! The model knows nothing of rows and requests. It has only the one version that is wanted.

use std::collections::{BTreeMap, BTreeSet};

use balsa_protocol::command::Serving;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::world::{State, World, entry, text};
use crate::deploy::plan::Job;
use crate::deploy::voters::{self, Readiness};
use crate::deploy::{Kind, Request};

const SEEDS: u64 = 150;
const EVENTS: usize = 150;
/// Reviews reject the code in lower case.
const CODES: [&str; 6] = ["A", "B", "C", "D", "x", "y"];

type Config = BTreeMap<&'static str, u8>;

#[derive(Debug, Clone, PartialEq)]
struct Version {
    code: &'static str,
    config: Config,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Wanted {
    File,
    Push(&'static str),
    Rollback,
}

/// What a backup has.
#[derive(Debug, Clone)]
struct Model {
    active: Version,
    previous: Option<Version>,
    /// The settings that were edited since the active code came.
    edited: BTreeSet<&'static str>,
    quota: Option<u64>,
    /// The files, as the cluster has last seen them.
    file: Version,
    wanted: Option<Wanted>,
    /// The file was rejected, and no other version has become active since.
    is_file_rejected: bool,
    is_file_accepted: bool,
    is_file_decided: bool,
}

struct Run {
    random: StdRng,
    world: World,
    model: Model,
    file: Version,
    quota: Option<u64>,
    /// What the present leader is reviewing.
    review: Option<Job>,
    dead_nodes: usize,
    /// The last push, which its client sends again when the leader changes.
    last_push: Option<Request>,
    backup: (State, Model),
    events: Vec<String>,
}

fn lines(config: &Config) -> String {
    config.iter().map(|(name, value)| format!("{name}\t{value}")).collect::<Vec<_>>().join("\n")
}

impl Model {
    /// Rules 1 and 2, when the files change.
    fn sees(&mut self, file: &Version, quota: Option<u64>) {
        let old = std::mem::replace(&mut self.file, file.clone());
        let is_edited = std::mem::replace(&mut self.quota, quota) != quota || old != *file;
        if old.code != file.code {
            self.edited.retain(|name| old.config[name] == file.config[name]);
            return self.wants_file();
        }

        let has_own_code = old.config != file.config && self.active.code == file.code;
        let before = if has_own_code { self.active.config.clone() } else { old.config };
        for (name, value) in file.config.iter().filter(|(name, it)| before[*name] != **it) {
            self.active.config.insert(name, *value);
            self.edited.insert(name);
        }
        if is_edited && self.is_file_rejected && self.wanted.is_none() {
            self.wants_file();
        }
    }

    fn wants_file(&mut self) {
        self.wanted = Some(Wanted::File);
        self.is_file_rejected = false;
        self.is_file_accepted = false;
        self.is_file_decided = false;
    }

    fn version(&self, wanted: Wanted) -> Version {
        match wanted {
            Wanted::File => self.file.clone(),
            Wanted::Push(code) => Version { code, ..self.active.clone() },
            Wanted::Rollback => {
                let mut previous = self.previous.clone().unwrap();
                previous.config.extend(self.edited.iter().map(|it| (*it, self.file.config[it])));
                previous
            }
        }
    }

    /// Returns whether the wanted version is accepted.
    fn decides(&mut self) -> bool {
        let wanted = self.wanted.take().unwrap();
        let version = self.version(wanted);
        let is_accepted = version.code.chars().all(char::is_uppercase);
        self.is_file_decided |= wanted == Wanted::File;
        self.is_file_accepted |= is_accepted && wanted == Wanted::File;
        self.is_file_rejected = !is_accepted && (self.is_file_rejected || wanted == Wanted::File);
        if is_accepted {
            if wanted != Wanted::Rollback && version.code != self.active.code {
                self.edited.clear();
            }
            let old = std::mem::replace(&mut self.active, version);
            self.previous =
                if old.code == self.active.code { self.previous.take() } else { Some(old) };
        }
        if is_accepted && !self.is_file_decided && self.active.code == self.file.code {
            self.wants_file();
        }
        is_accepted
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let file = Version { code: "A", config: [("fee", 0), ("limit", 0)].into() };
        let mut world = World::default();
        world.entry = Some(entry("A", &lines(&file.config), None, &[]));
        world.advance();
        world.decide(true);

        let model = Model {
            active: file.clone(),
            previous: None,
            edited: BTreeSet::new(),
            quota: None,
            file: file.clone(),
            wanted: None,
            is_file_rejected: false,
            is_file_accepted: true,
            is_file_decided: true,
        };
        Self {
            random: StdRng::seed_from_u64(seed),
            backup: (world.state.clone(), model.clone()),
            world,
            model,
            file,
            quota: None,
            review: None,
            dead_nodes: 0,
            last_push: None,
            events: Vec::new(),
        }
    }

    fn play(&mut self) {
        let code = *CODES.choose(&mut self.random).unwrap();
        let id = self.events.len() as u64 + 1;
        let event = match self.random.random_range(0..16) {
            0 | 1 => self.edit_files(code),
            2 | 3 => self.edit_files(self.file.code),
            4 | 5 => {
                let push = Request { id, ..Request::of(Kind::Push, code.into(), "ann") };
                self.world.ask(self.last_push.insert(push).clone());
                self.model.wanted = Some(Wanted::Push(code));
                format!("push {code}")
            }
            6 => {
                if let Some(rollback) = self.world.rollback(id) {
                    self.world.ask(rollback);
                    self.model.wanted = Some(Wanted::Rollback);
                }
                "rollback".into()
            }
            7 => {
                self.world.retry(true, &[]);
                if !self.model.is_file_accepted || self.model.active != self.model.file {
                    self.model.wants_file();
                }
                "retry".into()
            }
            8 => self.change_leader(),
            9 => {
                self.dead_nodes = self.random.random_range(0..3);
                format!("{} of five nodes are dead", self.dead_nodes)
            }
            10 => {
                self.backup = (self.world.state.clone(), self.model.clone());
                "backup".into()
            }
            11 => self.restore(),
            _ => self.end_review(),
        };
        self.events.push(event);

        self.world.advance();
        self.review = self.world.job();
    }

    fn edit_files(&mut self, code: &'static str) -> String {
        self.file.code = code;
        for value in self.file.config.values_mut() {
            *value += u8::from(self.random.random_bool(0.4));
        }
        if self.random.random_bool(0.3) {
            self.quota = Some(self.random.random_range(1..100));
        }

        self.world.entry = Some(entry(code, &lines(&self.file.config), self.quota, &[]));
        self.model.sees(&self.file, self.quota);
        format!("files {:?} {:?}", self.file, self.quota)
    }

    /// The new leader has only the log. For a round, it has not heard of the other nodes' files.
    fn change_leader(&mut self) -> String {
        self.world.files_differ = true;
        self.world.advance();
        assert_eq!(self.world.job(), self.review, "the new leader goes on: {:#?}", self.events);
        self.last_push.take().into_iter().for_each(|push| self.world.ask(push));
        self.world.files_differ = false;
        "a new leader".into()
    }

    fn restore(&mut self) -> String {
        self.world.restore(self.backup.0.clone());
        self.last_push = None;

        let model = &mut self.model;
        *model = self.backup.1.clone();
        model.sees(&self.file, self.quota);
        model.is_file_rejected = false;
        let has_restored_code = model.file.code == model.active.code;
        model.wanted.take_if(|wanted| *wanted != Wanted::File || !has_restored_code);
        "restore".into()
    }

    fn end_review(&mut self) -> String {
        let mut voters = [Readiness::Ready; 5];
        voters[..self.dead_nodes].fill(Readiness::Skipped);
        assert!(voters::are_ready(&voters), "a dead minority holds up a deployment");

        if self.model.wanted.is_some() {
            self.world.decide(self.model.decides());
        }
        "the review ends".into()
    }

    fn check(&self, seed: u64) {
        let model = &self.model;
        let module = self.world.state.module.as_ref().unwrap();
        let found =
            (text(&module.hash), module.config.clone(), module.limits.map(|it| it.max_bytes));
        let named = (model.active.code.into(), lines(&model.active.config), model.quota.map(Some));
        assert_eq!(found, named, "seed {seed}: {:#?}", self.events);
        assert_eq!(module.serving(), Serving::Serving);

        let reviewed =
            self.review.as_ref().and(self.world.row().pending()).map(|it| text(&it.code));
        let wanted = model.wanted.map(|wanted| model.version(wanted).code.to_owned());
        assert_eq!(reviewed, wanted, "seed {seed}: {:#?}", self.events);
    }
}

#[test]
fn the_active_version_is_always_the_one_that_the_rules_name() {
    for seed in 0..SEEDS {
        let mut run = Run::new(seed);
        for _ in 0..EVENTS {
            run.play();
            run.check(seed);
        }
    }
}

#[test]
fn a_deployment_waits_for_a_majority_and_for_each_voter_that_answers() {
    use Readiness::{Ready, Skipped, Unready};
    for (voters, expected) in [
        (&[Ready][..], true),
        (&[Ready, Ready, Skipped], true),
        (&[Ready, Ready, Unready], false),
        (&[Ready, Skipped, Skipped], false),
        (&[Ready, Ready, Skipped, Skipped], false),
    ] {
        assert_eq!(voters::are_ready(voters), expected, "{voters:?}");
    }
}
