//! Whether a module can be activated. Any node can tell, and nothing is logged.

mod compiler;
mod evidence;
mod forecast;
mod last_trials;
mod reviews;
pub(crate) mod rollback;
mod watch;

pub(crate) use self::evidence::sample_responses;
pub(crate) use self::last_trials::is_about;
pub(crate) use self::reviews::{Purpose, Reviewed};

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{Engine, HostFault, Module};
use balsa_protocol::peer::PreflightRequest;
use balsa_protocol::peer::preflight_response::Verdict;
use balsa_review::compare;
use balsa_review::{Candidate, Review};
use tokio::sync::Semaphore;

use self::compiler::Compiler;
use self::last_trials::LastTrials;
use self::reviews::Reviews;
use crate::base::{Applied, Base, Quorum};
use crate::deploy::stored;
use crate::health::{Agreement, Health};
use crate::service::{Result, ServiceError};

/// Checks that run or wait for their turn. Each keeps a compiled module in memory.
const CHECKS_MAX: usize = 4;
/// How long a voter may take to apply the upload.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks modules against this node's state.
pub(crate) struct Checks {
    applied: Arc<Applied>,
    quorum: Arc<Quorum>,
    agreement: Arc<Agreement>,
    compiler: Compiler,
    reviews: Reviews,
    waiting_checks: Semaphore,
    last_trials: LastTrials,
}

impl Checks {
    pub(crate) fn new(base: &Base, health: &Health, engine: Engine) -> Arc<Self> {
        Arc::new(Self {
            applied: base.applied.clone(),
            quorum: base.quorum.clone(),
            agreement: health.agreement.clone(),
            compiler: Compiler::new(engine),
            reviews: Reviews::new(base),
            waiting_checks: Semaphore::new(CHECKS_MAX),
            last_trials: LastTrials::default(),
        })
    }

    pub(crate) fn compiler(&self) -> &Compiler {
        &self.compiler
    }

    pub(crate) fn reviews(&self) -> &Reviews {
        &self.reviews
    }

    pub(crate) fn last_trials(&self) -> &LastTrials {
        &self.last_trials
    }

    /// The first step of a review: whether the candidate is compatible with what it replaces.
    pub(crate) async fn compare(&self, candidate: &Arc<Candidate>, view: &View) -> Result<Review> {
        let old = match candidate.allowed.all {
            true => None,
            false => self.replaced(candidate.name(), view).await?,
        };
        let candidate = candidate.clone();
        let view = view.clone();
        blocking(move || Review::compare(&candidate, old.as_ref(), Some(&view))).await
    }

    /// The modules that the files have listed and list no more, and that may still serve.
    pub(crate) fn removed(&self, view: &View) -> Result<BTreeSet<String>> {
        let Some(files) = self.agreement.agreed_state() else { return Ok(BTreeSet::new()) };
        let mut removed = BTreeSet::new();
        for name in view.decisions()?.into_keys() {
            let row = stored::load(view, &name)?;
            let is_listed = files.modules.iter().any(|spec| spec.name == name);
            if !is_listed && (row.entry.is_some() || row.is_removed()) {
                removed.insert(name);
            }
        }
        Ok(removed)
    }

    /// The module that has this name, also if it is stopped.
    async fn replaced(&self, name: &str, view: &View) -> Result<Option<Module>> {
        if let Some(active) = view.registry().get(name) {
            return Ok(Some(active.module.clone()));
        }
        let Some(row) = view.registry().row(name) else { return Ok(None) };
        let stored = self.compiler.load_stored(&row.hash, self.applied.reader()).await;
        let stored = stored.map_err(|why| ServiceError::Module(why.to_string()))?;
        let missing = || format!("the code of {name} {} is missing", row.version);
        stored.map(Some).ok_or_else(|| ServiceError::Module(missing()))
    }

    /// Checks and compiles an uploaded module, so that its activation finds compiled code here.
    pub(crate) async fn check_uploaded(&self, request: PreflightRequest) -> Verdict {
        let deadline = Instant::now() + UPLOAD_TIMEOUT;
        if let Err(error) = self.applied.wait_published(request.index, deadline).await {
            return Verdict::CannotHere(error.to_string());
        }
        match self.compiler.load_stored(&request.hash, self.applied.reader()).await {
            Ok(Some(_)) => Verdict::Ok(true),
            Ok(None) => Verdict::CannotHere("the module's bytes are not in its state".into()),
            Err(why) if why.is_of_this_node() => Verdict::CannotHere(why.to_string()),
            Err(why) => Verdict::Invalid(why.to_string()),
        }
    }
}

/// Runs a check that may read much of the state.
pub(crate) async fn blocking<T: Send + 'static>(
    check: impl FnOnce() -> std::result::Result<T, HostFault> + Send + 'static,
) -> Result<T> {
    let checked = tokio::task::spawn_blocking(check).await;
    Ok(checked.map_err(|panic| HostFault(panic.to_string()))??)
}

/// See [`compare::foresee_repetition`].
pub(crate) async fn foresee_repetition(module: &Module, view: &View) -> Result<Option<String>> {
    let module = module.clone();
    let view = view.clone();
    blocking(move || compare::foresee_repetition(&view, &module)).await
}
