//! A decision that an earlier release has stored keeps its meaning.

use balsa_engine::wasm::embedded;
use balsa_protocol::admin::ModuleSpec;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activation, ActiveModule, Decided, Refused, Source};
use bytes::Bytes;

use super::world::{World, entry};
use crate::deploy::plan::Code;
use crate::deploy::stored::{convert, old_decision};
use crate::desired::spec_hash;

const FILE: &str = "the code in the file, 32 bytes..";
const HOTFIX: &str = "the code of a hotfix, 32 bytes..";
const NEW: &str = "the code of a new file, 32 bytes";
const DECIDED_AT: u64 = 10;

/// A module that 0.6.0 or an earlier release has deployed.
struct Stored {
    spec: ModuleSpec,
    decided: Decided,
    module: ActiveModule,
    history: Vec<Activation>,
}

fn row(index: u64, code: &'static str, source: Source, outcome: Outcome) -> Activation {
    Activation {
        index,
        hash: code.into(),
        source: source.into(),
        version: "1".into(),
        outcome: Some(outcome),
        ..Activation::default()
    }
}

impl Stored {
    fn accepted() -> Self {
        let spec = entry(FILE, "fee\t1", None, &[]);
        let spec_hash = old_decision(&spec, FILE.as_bytes());
        Self {
            decided: Decided { spec_hash, index: DECIDED_AT, ..Decided::default() },
            module: ActiveModule {
                hash: FILE.into(),
                generation: DECIDED_AT,
                config: spec.config.clone(),
                ..ActiveModule::default()
            },
            history: vec![row(DECIDED_AT, FILE, Source::Files, Outcome::Activated(<_>::default()))],
            spec,
        }
    }

    fn rejected(by_rehearsal: bool) -> Self {
        let mut stored = Self::accepted();
        stored.decided.refused = true;
        stored.module = ActiveModule { hash: "old".into(), generation: 5, ..<_>::default() };
        let refused = Refused { reason: "no".into(), by_rehearsal, ..Refused::default() };
        stored.history = vec![row(DECIDED_AT, FILE, Source::Files, Outcome::Refused(refused))];
        stored
    }

    fn with_hotfix(mut self) -> Self {
        self.module = ActiveModule { hash: HOTFIX.into(), generation: 20, ..self.module };
        self.history.push(row(20, HOTFIX, Source::Push, Outcome::Activated(<_>::default())));
        self
    }

    /// As releases before 0.5.0 have stored it.
    fn without_code(mut self) -> Self {
        self.decided.spec_hash = self.spec.spec_hash.clone();
        self
    }

    /// The cluster after its upgrade, with these files.
    fn upgraded(&self, name: &str, files: Option<ModuleSpec>, is_restored: bool) -> World {
        let mut world = World::default();
        world.index = 50;
        world.state.module = Some(self.module.clone());
        if is_restored {
            world.restore(world.state.clone());
        }
        let restore = world.facts().restore;
        world.store(&convert(name, &self.decided, Some(&self.module), &self.history, restore));
        world.entry = files;
        world.advance();
        world
    }

    /// The code that is then reviewed, and the settings that the active code has got.
    fn after(&self, files: &ModuleSpec) -> (Option<Code>, Vec<String>) {
        let world = self.upgraded("shop", Some(files.clone()), false);
        (world.job().map(|job| job.code), world.said)
    }
}

fn reviews(code: &'static str) -> Option<Code> {
    Some(Code::Hash(code.into()))
}

fn with_and_without_code(make: fn() -> Stored) -> [Stored; 2] {
    [make(), make().without_code()]
}

#[test]
fn unchanged_files_change_nothing() {
    let all: [fn() -> Stored; 5] = [
        Stored::accepted,
        || Stored::accepted().with_hotfix(),
        || Stored::rejected(true),
        || Stored::rejected(true).with_hotfix(),
        || Stored::rejected(false).with_hotfix(),
    ];
    for stored in all.into_iter().flat_map(with_and_without_code) {
        assert_eq!(stored.after(&stored.spec), (None, Vec::new()));
        assert_eq!(stored.after(&entry(NEW, "fee\t2", None, &[])), (reviews(NEW), Vec::new()));
    }
}

#[test]
fn an_edit_during_the_upgrade_applies_to_a_hotfix() {
    for stored in with_and_without_code(|| Stored::accepted().with_hotfix()) {
        let (reviewed, said) = stored.after(&entry(FILE, "fee\t2", None, &[]));
        assert_eq!((reviewed, said), (None, vec!["configured {fee=2}".into()]));
    }

    // The fee has come with the rejected code.
    for stored in with_and_without_code(|| Stored::rejected(true).with_hotfix()) {
        let (reviewed, said) = stored.after(&entry(FILE, "fee\t1", Some(9), &[]));
        assert_eq!((reviewed, said), (None, vec!["configured {} quota=9".into()]));
    }
}

#[test]
fn a_rejected_file_is_tried_again_after_an_edit_or_if_it_has_never_run() {
    let allowed = entry(FILE, "fee\t1", None, &["pause:1"]);
    assert_eq!(Stored::rejected(true).after(&allowed), (reviews(FILE), Vec::new()));

    let stored = Stored::rejected(false);
    assert_eq!(stored.after(&stored.spec), (reviews(FILE), Vec::new()));
}

#[test]
fn a_fetched_file_is_not_new() {
    let mut stored = Stored::accepted().with_hotfix();
    let sha256 = Bytes::from(vec![9; 32]);
    let at_url = |config| {
        let spec = entry(FILE, config, None, &[]);
        let spec = ModuleSpec { hash: sha256.clone(), sha256: sha256.clone(), ..spec };
        ModuleSpec { spec_hash: spec_hash(&spec), ..spec }
    };
    stored.decided.spec_hash = old_decision(&at_url("fee\t1"), FILE.as_bytes());
    assert_eq!(stored.after(&at_url("fee\t2")), (None, vec!["configured {fee=2}".into()]));
}

#[test]
fn the_restored_backup_of_an_earlier_release_keeps_its_version() {
    let files = Some(entry(NEW, "", None, &[]));
    assert_eq!(Stored::accepted().upgraded("shop", files, true).job(), None);
}

#[test]
fn a_listed_module_is_stopped_by_its_removal_and_the_built_in_store_is_not() {
    let mut stored = Stored::accepted();
    assert_eq!(stored.upgraded(embedded::NAME, None, false).said, ["stopped"]);

    let built_in = ModuleSpec { name: embedded::NAME.into(), ..ModuleSpec::default() };
    let built_in = ModuleSpec { spec_hash: spec_hash(&built_in), ..built_in };
    stored.decided.spec_hash = old_decision(&built_in, FILE.as_bytes());
    assert_eq!(stored.upgraded(embedded::NAME, None, false).said, Vec::<String>::new());
}
