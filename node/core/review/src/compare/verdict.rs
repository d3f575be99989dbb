//! Objections to a change, which of them an operator accepts, and the text of a refusal.

use std::collections::BTreeSet;

use balsa_engine::command::{Refusal, TrapClass};
use balsa_protocol::{admin, command};
use bytes::Bytes;

use super::{Change, KEEP_THE_NAME, stored};

/// What an objection is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The module cannot serve at all. This cannot be allowed.
    Invalid,
    /// Stored data would get another meaning.
    Misread,
    /// A stored field or enum value would not be known.
    Lost,
    /// A collection would no longer be kept up to date.
    Undeclared,
    /// Going back would delete a collection.
    Deleted,
    /// Entries of a schedule would be deleted before they have run.
    Pending,
    /// Another version has converted data.
    Converted,
    /// A migration may do again what a `migrate` has done.
    Repeated,
    /// A conversion would stay unfinished.
    Backfill,
    /// Clients would break.
    Client,
    /// Effects wait for a handler that is gone.
    Handler,
    /// Effects wait with a tag, or for an answer, that would be misread.
    Tag,
    /// A caller and its callee would not fit each other.
    Call,
    /// A service would be answered without the rows that another module has for it.
    Takeover,
    /// A migration would stop calls for long. Only a rehearsal finds this.
    Pause,
    /// The version fails on a copy of the state: in a call, its invariant or its background work.
    Trial,
    /// A migration or a conversion was not tried to its end. Only a rehearsal finds this.
    Untried,
}

/// One reason to refuse a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Objection {
    /// What it is about.
    pub kind: Kind,
    /// The collection, field, method or version. It does not depend on counts or on wording.
    pub place: String,
    /// A sentence without a full stop.
    pub text: String,
}

/// The objections that an operator accepts.
#[derive(Debug, Clone, Default)]
pub struct Allowed {
    /// `allow_breaking`.
    pub all: bool,
    /// `allow`: values of [`Objection::id`].
    pub ids: Vec<String>,
}

/// The result of [`compare`](super::compare).
#[derive(Debug, Clone, Default)]
pub struct Compatibility {
    /// Also those that are allowed by their id.
    pub objections: Vec<Objection>,
    /// Prefixes of the module's keys that must still have no rows at the activation.
    pub empty: Vec<Bytes>,
    /// Rows that must still be the same then.
    pub rows: Vec<command::CheckedRow>,
    /// What could not be compared, in sentences without a full stop.
    pub unchecked: Vec<String>,
    /// Whether rows that are written later could raise an objection.
    pub depends_on_rows: bool,
    /// The handlers for which a later effect would raise one.
    pub unfit_handlers: Vec<String>,
    /// Why the activation would fail even if all objections were accepted, and what to do instead.
    pub dead_end: Option<String>,
}

impl Kind {
    /// Ids are in users' files, so these words never change.
    pub(super) fn id(self, place: &str) -> String {
        let word = match self {
            Self::Invalid => "invalid",
            Self::Misread => "misread",
            Self::Lost => "lost",
            Self::Undeclared => "undeclared",
            Self::Deleted => "deleted",
            Self::Pending => "pending",
            Self::Converted => "converted",
            Self::Repeated => "repeated",
            Self::Backfill => "backfill",
            Self::Client => "client",
            Self::Handler => "handler",
            Self::Tag => "tag",
            Self::Call => "call",
            Self::Takeover => "takeover",
            Self::Pause => "pause",
            Self::Trial => "trial",
            Self::Untried => "untried",
        };
        // A module chooses its names, and operators paste ids into shells.
        let escape = |byte: u8| match byte.is_ascii_alphanumeric() || b"._-+/".contains(&byte) {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        };
        format!("{word}:{}", place.bytes().map(escape).collect::<String>())
    }

    /// What a refusal says before and after objections of this kind. It has those of `all` kinds.
    fn heading_and_remedy(self, change: &Change<'_>, all: &[Self]) -> (String, String) {
        let from = change.old.map_or("", |old| old.version());
        let clients = format!("would break clients of {from}");
        let (heading, remedy) = match self {
            Self::Client => (&*clients, "keep what they use"),
            Self::Repeated => (
                "may convert data twice",
                "if `migrate` has done the same, add `.performed_by(..)`, or `.performedBy(..)` in \
                 TypeScript, with the first version that did; see docs/reference/low-level.md",
            ),
            Self::Pending => (
                "would delete timers that have not run",
                "keep their schedule until they have run, or were moved to another one",
            ),
            Self::Handler => (
                "lacks handlers that effects wait for",
                "keep them until `balsa effects list` has no effect for them",
            ),
            Self::Tag => (
                "would misread the tags or answers of effects",
                "keep their types, add a handler with a new name, or convert tags with Versioned, \
                 or `value.versioned` in TypeScript",
            ),
            Self::Call => (
                "would break calls between modules",
                "upgrade a callee before its callers, and roll it back after them",
            ),
            Self::Takeover => ("would take over a service without its data", KEEP_THE_NAME),
            _ => return (format!("does not fit the data of {from}"), stored::remedy(change, all)),
        };
        (heading.into(), remedy.into())
    }
}

impl Objection {
    /// The name by which it is allowed, such as `lost:invoices/Invoice.tax`.
    pub fn id(&self) -> String {
        self.kind.id(&self.place)
    }
}

impl From<&Objection> for admin::Objection {
    fn from(objection: &Objection) -> Self {
        Self { id: objection.id(), text: objection.text.clone() }
    }
}

impl Allowed {
    /// Whether the objection with this id is accepted.
    pub fn covers(&self, id: &str) -> bool {
        self.all || self.ids.iter().any(|allowed| allowed == id)
    }
}

impl Compatibility {
    pub(super) fn object(&mut self, kind: Kind, place: impl Into<String>, text: impl Into<String>) {
        self.objections.push(Objection { kind, place: place.into(), text: text.into() });
    }

    /// The objections that are not allowed.
    pub fn standing<'a>(&'a self, allowed: &'a Allowed) -> impl Iterator<Item = &'a Objection> {
        self.objections.iter().filter(|it| it.kind == Kind::Invalid || !allowed.covers(&it.id()))
    }

    /// Why the change is refused, for people. `None`: it is not.
    pub fn refusal(&self, change: &Change<'_>) -> Option<String> {
        let (invalid, acceptable): (Vec<_>, Vec<_>) =
            self.standing(change.allowed).partition(|it| it.kind == Kind::Invalid);
        let invalid = invalid.first().map(|it| it.text.clone());
        if acceptable.is_empty() {
            return invalid;
        }
        let kinds: Vec<_> = acceptable.iter().map(|it| it.kind).collect();
        let mut groups: Vec<((String, String), String)> = Vec::new();
        for objection in &acceptable {
            let words = objection.kind.heading_and_remedy(change, &kinds);
            let line = format!("- {} [{}]\n", objection.text, objection.id());
            match groups.iter_mut().find(|(other, _)| *other == words) {
                Some((_, list)) => list.push_str(&line),
                None => groups.push((words, line)),
            }
        }
        let (name, version) = (change.name, change.new.version());
        let groups = groups.iter().map(|((heading, remedy), list)| match self.dead_end {
            None => format!("{name} {version} {heading}:\n{list}{remedy}"),
            Some(_) => format!("{name} {version} {heading}:\n{}", list.trim_end()),
        });
        let ids: BTreeSet<_> = acceptable.iter().map(|it| it.id()).collect();
        let flags: Vec<_> = ids.iter().map(|id| format!("--allow {id}")).collect();
        let flags = flags.join(" ");
        let last = self.dead_end.clone().unwrap_or_else(|| {
            format!("or accept each by its id: {flags}, or `allow` if you change [[module]]")
        });
        Some(invalid.into_iter().chain(groups).chain([last]).collect::<Vec<_>>().join("\n"))
    }
}

/// Why a module was refused: the text in the history, if there is one.
pub fn why_refused(refused: &command::Refused) -> String {
    let call = match refused {
        _ if refused.by_configure => "configure",
        _ if refused.by_step => "migration's first steps",
        _ => "init or migrate",
    };
    let trap = TrapClass::from_number(refused.trap).map(|class| {
        let limit = match class {
            TrapClass::OutOfFuel | TrapClass::WriteLimit if refused.by_step => {
                "; a step has the limits of a command, so convert one row at a time, with \
                 `Migration::each_row` or `migration.eachRow`; if only values change, \
                 `.versioned(..)` or `value.versioned` needs no migration"
                    .into()
            }
            TrapClass::OutOfFuel => format!(": {} (`migrate_fuel` in [limits])", refused.fuel),
            TrapClass::OutOfMemory => " (`memory_bytes` in [limits])".into(),
            TrapClass::WriteLimit => " (`migrate_writes` and `migrate_bytes` in [limits])".into(),
            _ => String::new(),
        };
        format!("its {call} failed: {class}{limit}")
    });
    let status =
        refused.status.as_ref().map(|status| format!("its {call} refused: {}", status.message));
    let refusal = Refusal::from_number(refused.refusal).map(|refusal| refusal.to_string());
    let words = Some(refused.reason.clone()).filter(|it| !it.is_empty());
    words
        .or(trap)
        .or(status)
        .or(refusal)
        .unwrap_or_else(|| "for a reason that only a newer version of balsa knows".to_owned())
}
