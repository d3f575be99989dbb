//! The check of a push that an operator asks for, with a rehearsal if the request has time for one.

use std::time::{Duration, Instant};

use balsa_engine::inspect::{Allowed, add_warning};
use balsa_engine::rehearsal::Forecast;
use balsa_engine::state_machine::View;
use balsa_engine::wasm::{Engine, Module};
use balsa_protocol::admin::{ModulePushRequest, StageKind};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::peer::operate_response::Done;
use balsa_protocol::{Stage, command as pb};
use tokio::sync::mpsc;

use super::Checks;
use crate::service::{PushPermit, Result, ServiceError};

/// A check that asks for more time gets this much.
const TIME_MAX: Duration = Duration::from_secs(24 * 3600);

impl Checks {
    /// Returns the expected outcome of a push. Without `shows_data`, the result has no row and no
    /// text of the module. The check ends early when `stages` closes.
    pub(crate) async fn check_module(
        &self,
        mut push: ModulePushRequest,
        permit: PushPermit,
        shows_data: bool,
        stages: &mpsc::Sender<Stage>,
    ) -> Result<Done> {
        // The caller's timeout includes the compilation.
        let time = push.rehearsal_ms.map(|ms| Duration::from_millis(ms).min(TIME_MAX));
        let deadline = time.map(|time| Instant::now() + time);

        let wasm = std::mem::take(&mut push.wasm);
        let load = move |engine: &Engine| Module::load_new(engine, &wasm);
        let module = self.compiler.compile(load).await;
        let module = module.map_err(|why| ServiceError::Module(why.to_string()))?;

        self.quorum.read_index().await?;
        let view = self.applied.view();
        let mut done = self.check(&module, &push, &view).await?;
        let activate = activation(&view, &module);
        // An old view costs memory and disk, and a rollback may need the permit.
        drop((view, permit));

        let outcome = done.activation.as_ref().and_then(|row| row.outcome.as_ref());
        let is_accepted = matches!(outcome, Some(Outcome::Activated(_)));
        let Some(deadline) = deadline.filter(|_| is_accepted) else { return Ok(done) };

        // By this stage, a client of 0.5.0 knows that the version is rehearsed.
        let _ = stages.try_send(Stage { kind: StageKind::Rehearsing, text: "rehearsing".into() });
        let findings = tokio::select! {
            findings = self.rehearsals.for_check(&module, &activate, shows_data, deadline) => {
                findings?
            }
            () = stages.closed() => return Ok(done),
        };
        let allowed = Allowed { all: push.allow_breaking, ids: push.allow };
        add(findings.forecast(&allowed), &mut done);
        Ok(done)
    }
}

/// The entry that a push would log. It keeps the module's limits and settings.
fn activation(view: &View, module: &Module) -> pb::Activate {
    let row = view.registry().row(module.name()).cloned().unwrap_or_default();
    pb::Activate {
        name: module.name().into(),
        expected_generation: row.generation,
        hash: module.hash().0.to_vec().into(),
        limits: row.limits,
        config: row.config,
        ..pb::Activate::default()
    }
}

fn add(forecast: Forecast, done: &mut Done) {
    done.names.extend(forecast.unchecked);
    done.objections.extend(forecast.objection.as_ref().map(Into::into));

    let Some(row) = &mut done.activation else { return };
    row.pause_ms = forecast.pause_ms;
    if let Some(reason) = forecast.refusal {
        let refused = pb::Refused { reason, by_rehearsal: true, ..pb::Refused::default() };
        row.outcome = Some(Outcome::Refused(refused));
    } else if let Some(Outcome::Activated(activated)) = &mut row.outcome {
        forecast.warnings.into_iter().for_each(|warning| add_warning(activated, warning));
    }
}
