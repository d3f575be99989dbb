//! One thing that happens to a host.

use std::sync::Arc;

use balsa_engine::state_machine::Fate;
use balsa_protocol::command as pb;
use balsa_review::compare::Allowed;

use super::finding::{self, Finding, check};
use crate::{Activation, Answer, Call, Called, Code, Error, Host, Outcome, Run};

/// A line of a script that acts on the host. Cheap to clone.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// `{"activate":"ledger","settings":{"a":1}}`
    Activate(Arc<Activate>),
    /// `{"rollback":"booking"}`. `wait` is as in [`Activate`].
    Rollback { module: String, allow: Vec<String>, wait: bool },
    /// `{"grant":"module:booking","roles":["teller"]}`
    Grant { who: String, roles: Vec<String> },
    /// `{"target":"payments","at_most_once":true}`
    Target(pb::Target),
    /// `{"call":"Booking/Hold","request":{"seat":"a"},"as":"token:ann"}`
    Call(Call),
    /// `{"poll":1}`
    Poll(u64),
    /// `{"close":1}`
    Close(u64),
    /// `{"advance":"1m 30s"}`. `limit` is that of [`Host::advance_within`].
    Advance { ms: u64, limit: Option<usize> },
    /// `{"work":1}`: at most so many entries of the work that is due.
    Work(usize),
    /// `{"outage":"1h"}`
    Outage { ms: u64 },
    /// `{"elect":true}`
    Elect,
    /// `{"answer":"payments","status":200}`, for the effect of this target that has `skip` older
    /// ones waiting. Unlike its key, that seldom changes when other steps are removed.
    Answer { target: String, skip: usize, answer: Answer },
    /// `{"retry":true}`: failed handlers run again.
    Retry,
    /// `{"seed":7}`
    Seed(u64),
    /// `{"index":40}`: see [`Host::skip_to`].
    Index(u64),
    /// `{"known":"seat 0"}`: findings with this text are only counted.
    Known(String),
}

/// A module's first or next version.
#[derive(Debug, Clone)]
pub struct Activate {
    /// An installed name, or the path of a file or a project, relative to the script.
    pub source: String,
    /// What was found there.
    pub code: Code,
    /// Its settings and limits.
    pub how: Activation,
    /// Whether the work that is then due, such as a migration, runs to its end within the step.
    pub wait: bool,
}

impl PartialEq for Activate {
    fn eq(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|Self { code, how, wait, .. }| {
            (code.module.hash(), &how.settings, how.limits, how.allowed.all, &how.allowed.ids, wait)
        });
        own == other
    }
}

/// What a step has done.
#[derive(Debug, Clone, Default)]
pub struct Done {
    /// Of a call or a poll.
    pub called: Option<Called>,
    /// Of an answer: its effect, and what became of that unless it still waits.
    pub answered: Option<(pb::Effect, Option<Fate>)>,
    /// All code that has run.
    pub runs: Vec<Run>,
    /// Whether it may have changed effects that an invariant reads.
    pub touches_effects: bool,
    /// The first bug that it has shown.
    pub finding: Option<Finding>,
}

impl Done {
    /// Whether rows may have changed.
    pub fn has_written(&self) -> bool {
        self.runs.iter().any(|run| run.writes > 0)
    }
}

impl Step {
    /// Runs it, and looks for all findings but those of [`check`].
    pub fn run(&self, host: &mut Host) -> Result<Done, Error> {
        let mut done = Done::default();
        let index = host.index();
        let acted = self.act(host, &mut done);
        done.runs = host.take_runs();
        done.touches_effects = host.leader.sent.is_wanted
            && host.index() != index
            && done.called.as_ref().is_none_or(|it| matches!(it.outcome, Outcome::Ok(_)));
        match acted {
            Ok(()) => done.finding = finding::among(&done.runs, host)?.or(done.finding),
            // A migration may refuse, but not trap.
            Err(refused @ Error::Refused(_)) => {
                done.finding = Some(finding::trap(&done.runs, host).ok_or(refused)?);
            }
            Err(error) => return Err(error),
        }
        Ok(done)
    }

    /// Runs it as a script does: with [`check`], if it [needs](Self::needs_check) that and
    /// the host does not [skip checks](Host::skip_checks).
    pub fn run_checked(&self, host: &mut Host) -> Result<Done, Error> {
        let mut done = self.run(host)?;
        if done.finding.is_none() && !host.skips_checks && self.needs_check(&done) {
            done.finding = check(host)?;
        }
        Ok(done)
    }

    /// Whether it can have broken an invariant, which depends on rows, effects, code and time.
    pub fn needs_check(&self, done: &Done) -> bool {
        use Step::{Activate, Advance, Rollback, Work};
        done.has_written()
            || done.touches_effects
            || matches!(self, Activate(_) | Rollback { .. } | Advance { .. } | Work(_))
    }

    fn act(&self, host: &mut Host, done: &mut Done) -> Result<(), Error> {
        let mut advance = |host: &mut Host, ms| {
            done.finding = (!host.advance(ms)?).then(|| finding::endless(host)).flatten();
            Ok::<_, Error>(())
        };
        match self {
            Self::Activate(it) => {
                host.activate(&it.code, &it.how)?;
                if it.wait {
                    advance(host, 0)?;
                }
            }
            Self::Rollback { module, allow, wait } => {
                host.rollback(module, &Allowed { all: false, ids: allow.clone() })?;
                if *wait {
                    advance(host, 0)?;
                }
            }
            Self::Grant { who, roles } => host.grant(who, roles)?,
            Self::Target(target) => host.set_target(target.clone())?,
            Self::Call(call) => done.called = Some(host.call(call)?),
            Self::Poll(stream) => done.called = Some(host.poll(*stream)?),
            Self::Close(stream) => host.close(*stream)?,
            Self::Advance { ms, limit: None } => advance(host, *ms)?,
            Self::Advance { ms, limit: Some(limit) } => _ = host.advance_within(*ms, *limit)?,
            Self::Work(entries) => {
                for _ in 0..*entries {
                    if !host.step()? {
                        break;
                    }
                }
            }
            Self::Outage { ms } => host.outage(*ms)?,
            Self::Elect => host.elect()?,
            Self::Answer { target, skip, answer } => {
                let effect = waiting(host, target, *skip)?;
                let fate = host.answer(&effect, answer.clone())?;
                done.answered = Some((effect, fate));
            }
            Self::Retry => host.retry_handlers()?,
            Self::Seed(seed) => host.set_seed(*seed),
            Self::Known(text) => host.leader.known.add(text)?,
            Self::Index(index) => host.skip_to(*index)?,
        }
        Ok(())
    }
}

/// The effect that an answer is for.
pub(super) fn waiting(host: &Host, target: &str, skip: usize) -> Result<pb::Effect, Error> {
    let mut effects = host.effects()?;
    effects.retain(|effect| effect.target == target);
    match effects.len() {
        0 => Err(Error::Invalid(format!("no effect waits for the target `{target}`"))),
        count if skip < count => Ok(effects.swap_remove(skip)),
        count => Err(Error::Invalid(format!(
            "`skip` must be below {count}, the number of effects that wait for `{target}`"
        ))),
    }
}
