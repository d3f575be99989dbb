//! Once a second, the leader logs what the files say, and takes each module's next steps.

use std::collections::BTreeMap;
use std::sync::Arc;

use balsa_engine::state_machine::View;
use balsa_protocol::admin::DesiredState;
use balsa_protocol::command as pb;

use super::change::{Change, UNREAD_CONFIG};
use super::rows::{Read, Ruling, Writer, logs_requests};
use super::takeover::Kept;
use super::{Modules, Undecided};
use crate::deploy::plan::{self, Settings, Step};
use crate::deploy::{Facts, Listed, stored};
use crate::desired;

/// For the history, if it is not known which voters have the files.
const FILES: &str = "files";

/// The files of a majority of the voters, at one moment.
pub(super) struct Agreed {
    pub(super) state: DesiredState,
    /// Those voters, for the history.
    wanted_by: String,
}

/// What the plan of the module `name` depends on.
pub(super) fn facts<'a>(
    name: &str,
    view: &'a View,
    agreed: Option<&'a Agreed>,
    kept: &[Kept],
) -> Facts<'a> {
    let module = view.registry().row(name);
    // A new cluster must get its first modules, also if it is pinned to the previous release.
    let agreed = agreed.filter(|_| logs_requests(view) || module.is_none());
    let listed = |agreed: &'a Agreed| Listed {
        entry: agreed.state.modules.iter().find(|spec| spec.name == name),
        wanted_by: &agreed.wanted_by,
    };
    let predecessors = kept.iter().filter(|it| it.successor == name);
    Facts {
        files: agreed.map(listed),
        module,
        restore: stored::last_restore(view),
        has_successor: kept.iter().any(|it| it.name == name),
        predecessor_removed_at: predecessors.map(|it| it.removed_at).max().unwrap_or(0),
    }
}

impl Modules {
    /// Brings modules, limits and the policy to the desired state.
    pub(crate) async fn reconcile_modules(self: &Arc<Self>) {
        if let Err(error) = self.reconcile().await {
            tracing::debug!(%error, "a step towards the desired state was not logged");
        }
    }

    async fn reconcile(self: &Arc<Self>) -> Result<(), Undecided> {
        // The previous leader may have logged a decision that is not applied here yet.
        self.quorum.read_index().await?;
        let writer = self.writer().await;
        let agreed = self.log_files(&writer).await?;

        let mut names = stored::names(&self.applied.view())?;
        names.extend(agreed.iter().flat_map(|it| &it.state.modules).map(|it| it.name.clone()));
        names.extend(self.notes.names());
        let kept = self.find_kept(&names).await?;
        self.notes.set_kept(kept.iter().map(Kept::in_words).collect());

        for name in &names {
            match self.advance(&writer, name, agreed.as_ref(), &kept).await {
                // A full disk can refuse settings. That must not hold up a hotfix, or other
                // modules.
                Err(Undecided::Refused(refusal, _)) => {
                    self.notes.fail(name, refusal.to_string());
                    self.start_change(name)?;
                }
                advanced => advanced?,
            }
        }
        Ok(())
    }

    /// Logs what the files of a majority say now, and returns those files.
    pub(super) async fn log_files(&self, writer: &Writer<'_>) -> Result<Option<Agreed>, Undecided> {
        // The files are read before the policy is compared, so no module starts under an older one.
        let agreed = self.agreed();
        self.reconcile_policy().await?;
        let Some(agreed) = agreed.filter(|_| !self.rules.must_close()) else { return Ok(None) };

        // A removed module comes last. A new leader must not find its removal without its
        // successor.
        let mut others = stored::names(&self.applied.view())?;
        let listed: Vec<_> = agreed.state.modules.iter().map(|spec| spec.name.clone()).collect();
        others.retain(|name| !listed.contains(name));
        for name in listed.iter().chain(&others) {
            let view = self.applied.view();
            let read = self.read(&view, name)?;
            let row = read.row.with_files(&facts(name, &view, Some(&agreed), &[]));
            if row != read.row {
                writer.store(name, &read, row).await?;
            }
        }
        Ok(Some(agreed))
    }

    fn agreed(&self) -> Option<Agreed> {
        let (states, voters) = self.agreement.desired_states();
        let state = desired::agreed(states.values(), voters)?.clone();
        let same: BTreeMap<_, _> = states.iter().filter(|(_, it)| it.hash == state.hash).collect();
        let names: Vec<_> = same.keys().map(|name| name.as_str()).collect();
        let wanted_by =
            format!("files of {} ({} of {voters} voters)", names.join(", "), names.len());
        Some(Agreed { state, wanted_by })
    }

    /// Takes the steps of one module, up to a review.
    async fn advance(
        self: &Arc<Self>,
        writer: &Writer<'_>,
        name: &str,
        agreed: Option<&Agreed>,
        kept: &[Kept],
    ) -> Result<(), Undecided> {
        loop {
            let view = self.applied.view();
            let read = self.read(&view, name)?;
            match plan::next(&read.row, &facts(name, &view, agreed, kept)) {
                Step::Log(row) => writer.store(name, &read, *row).await?,
                Step::Configure(subject, settings) => {
                    let wanted_by = agreed.map_or(FILES, |agreed| &agreed.wanted_by);
                    let ruling = configuration(name, &view, &read, settings, wanted_by);
                    writer.decide(&read, &subject, ruling).await?;
                }
                Step::Stop => {
                    let removal = read.row.pending().expect("only a removal stops a module");
                    writer.stop(name, pb::Source::Files, &removal.wanted_by).await?;
                }
                Step::Deploy(_) => return self.start_change(name),
                Step::Idle => {
                    self.notes.forget(name);
                    return Ok(());
                }
            }
        }
    }

    /// Takes the module's steps `Configure` now, instead of in the next round.
    pub(super) async fn configure(&self, writer: &Writer<'_>, name: &str) -> Result<(), Undecided> {
        loop {
            let view = self.applied.view();
            let read = self.read(&view, name)?;
            let Some((subject, settings)) =
                plan::unapplied(&read.row, &facts(name, &view, None, &[]))
            else {
                return Ok(());
            };
            let ruling = configuration(name, &view, &read, settings, FILES);
            writer.decide(&read, &subject, ruling).await?;
        }
    }

    /// Begins the review of the module's pending request, unless that review is running.
    pub(super) fn start_change(self: &Arc<Self>, name: &str) -> Result<(), Undecided> {
        let view = self.applied.view();
        let row = self.read(&view, name)?.row;
        let job = plan::job(&row, stored::last_restore(&view));
        if let Some(change) = job.and_then(|job| Change::begin(self, name, &row, job)) {
            self.fatal.spawn("change_module", change.run());
        }
        Ok(())
    }
}

/// The entry that gives the active code other settings. The same code needs no review.
fn configuration(name: &str, view: &View, read: &Read, new: Settings, wanted_by: &str) -> Ruling {
    let registry = view.registry();
    let (row, active) = registry.row(name).zip(registry.get(name)).expect("the module serves");
    // The history names the source of the code.
    let (source, proposed_by) = match read.row.is_file_active(row) {
        true => (pb::Source::Files, wanted_by.into()),
        false => (pb::Source::Push, format!("settings in the {wanted_by}")),
    };
    let is_unread = !new.config.is_empty() && !active.module.reads_config();
    let is_unread = is_unread && new.config != row.config;

    let activate = pb::Activate {
        name: name.into(),
        expected_generation: row.generation,
        proposed_by,
        hash: row.hash.clone(),
        source: source.into(),
        limits: new.limits,
        config: new.config,
        ..pb::Activate::default()
    };
    match is_unread {
        true => Ruling::refusal(&activate, &row.version, UNREAD_CONFIG.into()).into(),
        false => activate.into(),
    }
}
