//! The review that an operator asks for, without an activation.

use std::sync::Arc;

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{Engine, Module};
use balsa_protocol::Stage;
use balsa_protocol::admin::ModulePushRequest;
use balsa_protocol::peer::operate_response::Done;
use balsa_review::compare::{self, Allowed};
use balsa_review::{Candidate, Review, Urgency};
use tokio::sync::mpsc;

use super::{Checks, Purpose, foresee_repetition};
use crate::service::{PushPermit, Result, ServiceError};

const NO_TIME: &str = "the rehearsal, which this request has not asked for";
const BUSY: &str = "too many checks wait for their turn";

impl Checks {
    /// Returns the expected outcome of a push. Without `shows_data`, the result has no row and no
    /// text of the module. Like a push, the check takes as long as it needs, unless `stages`
    /// closes.
    pub(crate) async fn check_module(
        &self,
        mut push: ModulePushRequest,
        permit: PushPermit,
        shows_data: bool,
        stages: &mpsc::Sender<Stage>,
    ) -> Result<Done> {
        let wasm = std::mem::take(&mut push.wasm);
        let load = move |engine: &Engine| Module::load_new(engine, &wasm);
        let module = self.compiler.compile(load).await;
        let module = module.map_err(|why| ServiceError::Module(why.to_string()))?;

        self.quorum.read_index().await?;
        let view = self.applied.view();
        let candidate = Arc::new(Candidate { shows_data, ..pushed(&module, &push, &view) });
        let mut review = self.compare_push(&candidate, &view).await?;
        let active = view.registry().row(module.name()).cloned().unwrap_or_default();
        let goes_on = review.rejection().is_none() && candidate.needs_rehearsal(&view);
        // An old view costs memory and disk, and a rollback may need the permit.
        drop((view, permit));

        if goes_on && push.rehearsal_ms.is_none() {
            review.leave_unchecked(NO_TIME.into());
        } else if goes_on {
            let _place =
                self.waiting_checks.try_acquire().map_err(|_| ServiceError::Overloaded(BUSY))?;
            let look = |stage: Option<Stage>| {
                // A slow reader misses a stage, not the result.
                stage.into_iter().for_each(|stage| drop(stages.try_send(stage)));
                if stages.is_closed() { Err(ServiceError::ShuttingDown) } else { Ok(()) }
            };
            let reviewed = self.reviews.rehearse(review, &candidate, Purpose::Check, None, look);
            review = reviewed.await?.review;
        }
        Ok(review.forecast(&candidate, active))
    }

    /// The first step of the review, in the state that a push would find.
    pub(super) async fn compare_push(
        &self,
        candidate: &Arc<Candidate>,
        view: &View,
    ) -> Result<Review> {
        let Candidate { module, allowed, .. } = &**candidate;
        let stopped =
            compare::predecessors(view, module.name(), module, &self.removed(view)?, allowed);
        let view = view.after_stopping(&stopped);

        let mut review = self.compare(candidate, &view).await?;
        if let Some(warning) = foresee_repetition(module, &view).await? {
            review.warn(warning);
        }
        Ok(review)
    }
}

/// The version in `push`, which keeps the module's limits and settings.
pub(super) fn pushed(module: &Module, push: &ModulePushRequest, view: &View) -> Candidate {
    Candidate {
        allowed: Allowed { all: push.allow_breaking, ids: push.allow.clone() },
        urgency: Urgency::of(push.rollback.is_some(), push.skip_trial),
        ..Candidate::pushed(module, Some(view))
    }
}
