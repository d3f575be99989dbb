//! The two schema changes that need no pause, checked against a model: versioned values, and a copy
//! with its switch. `shop.rs.in` describes the four versions.
//!
//! Each run first interrupts one kind of background work in one way, then takes random steps, and
//! at last goes on to version 4. After each step, no call may wait, and all reads equal the model.

use std::collections::BTreeMap;

use balsa_engine::testing::engine;
use balsa_engine::wasm::on_a_deep_stack;
use balsa_host::{Activation, Call, Code, Error, Host, Mark, Outcome, why};
use balsa_protocol::admin::Task;
use balsa_protocol::command::ModuleLimits;
use balsa_tables::import::Correction;
use prost::Message;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::{club, tables};

/// The shop is built in the project of the club.
const MODULE: &str = "club";
/// Enough for three steps of a rewrite or a copy.
const ARTICLES: u64 = 1_100;
/// An entry of work ends after an eighth of this, so each phase takes several entries.
const COMMAND_FUEL: u64 = 6_000_000;
const QUERY_FUEL: u64 = 2_000_000_000;
const COPIES: [&str; 2] = ["places", "prices"];
const RANDOM_STEPS: usize = 14;

#[derive(Clone, PartialEq, Message)]
struct Article {
    #[prost(uint64, tag = "1")]
    id: u64,
    /// Empty: the article is removed.
    #[prost(string, tag = "2")]
    code: String,
    #[prost(uint32, tag = "3")]
    shelf: u32,
    #[prost(uint32, tag = "4")]
    cents: u32,
}

#[derive(Clone, PartialEq, Message)]
struct Articles {
    #[prost(message, repeated, tag = "1")]
    articles: Vec<Article>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Phase {
    Rewrite,
    Sweep,
    Fill,
}

#[derive(Debug, Clone)]
enum Step {
    Put(Article),
    /// An operator sets the price of an article, in cents.
    Edit(u64, u32),
    /// So many entries of work.
    Work(usize),
    /// Works until the phase has done some of its rows.
    Enter(Phase),
    FinishWork,
    Push(usize),
    /// Activates the same code with other limits.
    ChangeLimits,
    Rollback,
    Restart,
    Backup,
    Restore,
}

#[derive(Clone)]
struct Model {
    articles: BTreeMap<u64, Article>,
    version: usize,
    previous: Option<usize>,
}

struct Shop {
    host: Host,
    versions: [Code; 4],
    model: Model,
    backup: (Mark, Model),
    /// A restart replays the log from here.
    checkpoint: Mark,
}

fn call(host: &mut Host, method: &str, articles: &[Article]) -> Result<Vec<Article>, String> {
    let request = Articles { articles: articles.into() }.encode_to_vec().into();
    let call = Call { method: format!("/shop.v1.Shop/{method}"), request, ..Call::default() };
    let called = host.call(&call).unwrap();
    match called.outcome {
        Outcome::Ok(response) => Ok(Articles::decode(response).unwrap().articles),
        other => Err(why(&other, called.detail.as_deref()).unwrap()),
    }
}

fn with_limits(query_fuel: u64) -> Activation {
    let limits = ModuleLimits {
        command_fuel: Some(COMMAND_FUEL),
        query_fuel: Some(query_fuel),
        ..ModuleLimits::default()
    };
    Activation { limits: Some(limits), ..Activation::default() }
}

impl Shop {
    fn new(language: &str) -> Self {
        let mut host = Host::new(engine(), 0).unwrap();
        let versions = club::shop(language).map(|it| Code::load(host.engine(), it).unwrap());
        host.activate(&versions[0], &with_limits(QUERY_FUEL)).unwrap();

        let article = |id| Article { id, code: format!("c{id}"), shelf: id as u32 % 7, cents: 300 };
        let articles: Vec<_> = (1..=ARTICLES).map(article).collect();
        for articles in articles.chunks(10) {
            call(&mut host, "Put", articles).unwrap();
        }

        let articles = articles.into_iter().map(|it| (it.id, it)).collect();
        let model = Model { articles, version: 1, previous: None };
        let checkpoint = host.mark().unwrap();
        Self { backup: (checkpoint.clone(), model.clone()), host, versions, model, checkpoint }
    }

    /// Takes the steps, and returns to the present state.
    fn play(&mut self, steps: &[Step]) {
        let start = (self.host.mark().unwrap(), self.model.clone());
        self.backup = start.clone();
        self.make_checkpoint();

        for step in steps {
            // The output of a failed test ends with the step that has failed.
            println!("{step:?}");
            self.take(step);
            self.host.take_runs();
            self.compare();
        }
        assert_eq!(self.model.version, 4);
        assert_eq!(self.work(), []);
        assert!(
            !self.host.rows(MODULE).unwrap().iter().any(|(key, _)| key.starts_with(b"articles"))
        );

        self.host.reset(&start.0).unwrap();
        self.model = start.1;
    }

    fn take(&mut self, step: &Step) {
        match step {
            Step::Put(article) => self.put(article),
            Step::Edit(id, cents) => self.edit(*id, *cents),
            Step::Work(entries) => (0..*entries).for_each(|_| _ = self.host.step().unwrap()),
            Step::Enter(phase) => {
                while !self.is_inside(*phase) {
                    assert!(self.host.step().unwrap(), "no entry has ended inside {phase:?}");
                }
            }
            Step::FinishWork => while self.host.step().unwrap() {},
            Step::Push(version) => self.change_to(*version, |host, code| {
                host.activate(code, &Activation::default()).map(drop)
            }),
            Step::ChangeLimits => self.change_limits(),
            Step::Rollback => {
                let Some(version) = self.model.previous else { return };
                self.change_to(version, |host, _| host.rollback(MODULE, &<_>::default()).map(drop));
            }
            Step::Restart => self.restart(),
            Step::Backup => self.backup = (self.host.mark().unwrap(), self.model.clone()),
            Step::Restore => {
                self.host.restore_mark(&self.backup.0, 1_000).unwrap();
                self.model = self.backup.1.clone();
                self.make_checkpoint();
            }
        }
    }

    fn put(&mut self, article: &Article) {
        let result = call(&mut self.host, "Put", std::slice::from_ref(article));
        let articles = &mut self.model.articles;
        if articles.values().any(|it| it.code == article.code && it.id != article.id) {
            return assert!(result.unwrap_err().contains("another entry has this key"));
        }

        result.unwrap();
        match article.code.is_empty() {
            true => articles.remove(&article.id),
            false => articles.insert(article.id, article.clone()),
        };
    }

    fn edit(&mut self, id: u64, cents: u32) {
        let Some(article) = self.model.articles.get_mut(&id) else { return };
        let row = |table: &str, cells| Correction {
            table: table.into(),
            key: vec![id.to_string()],
            cells,
            ..Correction::default()
        };
        let cell =
            |column: &str, value: &dyn ToString| (column.to_owned(), Some(value.to_string()));
        let in_prices = row("prices", vec![cell("value", &cents)]);
        // The row can have another version of values, so the edit gives all of its cells.
        let price = if self.model.version == 1 { cents / 100 } else { cents };
        let mut cells = vec![cell("code", &article.code), cell("shelf", &article.shelf)];
        cells.extend([cell("price", &price), ("_stored".into(), None)]);

        let correction = if self.model.version < 4 { &row("articles", cells) } else { &in_prices };
        tables::correct(&mut self.host, correction).unwrap();
        article.cents = cents;

        if self.model.version == 3 {
            let refused = tables::correct(&mut self.host, &in_prices);
            assert!(refused.unwrap_err().contains("derives it from its map"));
        }
    }

    /// Only a complete copy of the active version allows the switch, and nothing follows that.
    fn change_to(&mut self, version: usize, change: fn(&mut Host, &Code) -> Result<(), Error>) {
        let from = self.model.version;
        if version == from {
            return;
        }
        let objection = match (from, version) {
            (4, _) => Some("has converted"),
            (3, 4) if self.copy_work().is_empty() => None,
            (3, 4) => Some("has not finished"),
            (_, 4) => Some("the active version does not make"),
            _ => None,
        };

        let result = change(&mut self.host, &self.versions[version - 1]);
        if let Some(words) = objection {
            let why = result.unwrap_err().to_string();
            return assert!(why.contains(words), "{why}");
        }
        result.unwrap();
        self.model.previous = Some(from);
        self.model.version = version;
        assert!(
            version != 3 || self.copy_work().len() == COPIES.len(),
            "a copy has not begun anew"
        );
    }

    /// That must not cost a copy its progress.
    fn change_limits(&mut self) {
        let rows = self.host.rows(MODULE).unwrap();
        let how = with_limits(QUERY_FUEL + self.host.index() % 1_000);
        self.host.activate(&self.versions[self.model.version - 1], &how).unwrap();
        assert!(self.host.rows(MODULE).unwrap() == rows, "new limits have changed rows");
    }

    /// As on a node: returns to the checkpoint, replays the log, and elects a leader.
    fn restart(&mut self) {
        let rows = self.host.rows(MODULE).unwrap();
        let log = self.host.record(false);
        self.host.reset(&self.checkpoint).unwrap();
        self.host.replay(&log).unwrap();
        assert!(self.host.rows(MODULE).unwrap() == rows, "the replay has given other rows");

        self.host.outage(3_000).unwrap();
        self.make_checkpoint();
    }

    fn make_checkpoint(&mut self) {
        self.checkpoint = self.host.mark().unwrap();
        self.host.record(true);
    }

    fn work(&self) -> Vec<Task> {
        self.host.view().tasks().unwrap()
    }

    fn copy_work(&self) -> Vec<Task> {
        self.work().into_iter().filter(|task| COPIES.contains(&&*task.collection)).collect()
    }

    fn is_inside(&self, phase: Phase) -> bool {
        let (tasks, kind_or_phase) = match phase {
            Phase::Rewrite => (self.work(), "rewrite"),
            Phase::Sweep => (self.copy_work(), "sweep"),
            Phase::Fill => (self.copy_work(), "fill"),
        };
        tasks.iter().any(|it| it.count > 0 && [&*it.kind, &*it.phase].contains(&kind_or_phase))
    }

    fn compare(&mut self) {
        for method in ["List", "ListByCode", "ListByShelf"] {
            let mut found = call(&mut self.host, method, &[]).unwrap();
            found.sort_by_key(|article| article.id);
            let mut pairs = found.iter().zip(self.model.articles.values());
            assert_eq!(pairs.find(|(found, expected)| found != expected), None, "{method}");
            assert_eq!(found.len(), self.model.articles.len(), "{method}");
        }

        // It compares the indexes and the copies with their maps.
        let broken = self.host.check().unwrap();
        assert!(broken.is_none(), "{broken:?}");
        let failures = self.host.failures().unwrap();
        assert!(failures.is_empty(), "{failures:?}");
    }
}

/// An insertion, an update or a removal, anywhere in the map. Some codes are taken.
fn write(random: &mut Xoshiro256PlusPlus) -> Step {
    let id = random.random_range(0..=ARTICLES / 50 + 1) * 50;
    let cents = random.random_range(1..1_000) * 100;
    let code = match random.random_range(0..6) {
        0 => return Step::Edit(id, cents),
        1 => String::new(),
        2 => format!("shared{}", random.random_range(0..2)),
        _ => format!("c{id}"),
    };
    Step::Put(Article { id, code, shelf: random.random_range(0..7), cents })
}

fn any_step(random: &mut Xoshiro256PlusPlus) -> Step {
    match random.random_range(0..16) {
        0..4 => write(random),
        4..7 => Step::Work(random.random_range(1..40)),
        7 => Step::FinishWork,
        8..11 => Step::Push(random.random_range(1..=4)),
        11 => Step::ChangeLimits,
        12 => Step::Rollback,
        13 => Step::Restart,
        14 => Step::Backup,
        _ => Step::Restore,
    }
}

/// The steps of a seed. Nine seeds in a row interrupt each phase in each way.
fn steps_of(seed: u64) -> Vec<Step> {
    use Step::*;
    let random = &mut Xoshiro256PlusPlus::seed_from_u64(seed);
    let phase = [Phase::Rewrite, Phase::Sweep, Phase::Fill][seed as usize % 3];
    let version = if phase == Phase::Rewrite { 2 } else { 3 };

    let mut steps = match phase {
        Phase::Sweep => vec![Push(3), FinishWork, Rollback, write(random), Push(3)],
        _ => vec![Push(version)],
    };
    steps.extend([Enter(phase), write(random), write(random), ChangeLimits]);
    steps.extend(match seed / 3 % 3 {
        0 => vec![Rollback, write(random), write(random), Push(4), Push(version)],
        1 => vec![Restart],
        _ => vec![Backup, write(random), FinishWork, Push(4), Restore],
    });
    steps.extend([write(random), Push(4)]);

    steps.extend((0..RANDOM_STEPS).map(|_| any_step(random)));
    steps.extend([
        Push(3),
        FinishWork,
        write(random),
        Push(4),
        write(random),
        Rollback,
        FinishWork,
    ]);
    steps
}

fn assert_holds(language: &str, seeds: u64) {
    let run = || {
        let mut shop = Shop::new(language);
        for seed in 0..seeds {
            println!("seed {seed}");
            shop.play(&steps_of(seed));
        }
    };
    on_a_deep_stack(run).unwrap();
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn values_and_keys_change_without_a_pause_in_rust() {
        assert_holds("rust", 45);
    }

    #[test]
    #[ignore = "long"]
    fn values_and_keys_change_without_a_pause_in_typescript() {
        assert_holds("ts", 9);
    }
}
