//! Whether a module can be activated. Any node can tell, and nothing is logged.

mod compiler;
pub(crate) mod rollback;

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::state_machine::{Precheck, View};
use balsa_engine::wasm::{Engine, HostFault, Module};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::peer::PreflightRequest;
use balsa_protocol::peer::preflight_response::Verdict;
use balsa_protocol::{admin, command as pb};

use self::compiler::Compiler;
use crate::base::{Applied, Base, Quorum};
use crate::health::{Agreement, Health};
use crate::service::{Result, ServiceError};

/// How long a voter may take to apply the upload.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks modules against this node's state.
pub(crate) struct Checks {
    applied: Arc<Applied>,
    quorum: Arc<Quorum>,
    agreement: Arc<Agreement>,
    compiler: Compiler,
}

impl Checks {
    pub(crate) fn new(base: &Base, health: &Health, engine: Engine) -> Arc<Self> {
        Arc::new(Self {
            applied: base.applied.clone(),
            quorum: base.quorum.clone(),
            agreement: health.agreement.clone(),
            compiler: Compiler::new(engine),
        })
    }

    pub(crate) fn compiler(&self) -> &Compiler {
        &self.compiler
    }

    /// Returns why the module cannot be activated as `name`: it has another name, another module
    /// serves one of its services, it would break clients, or it does not fit the state or the
    /// effects that wait.
    pub(crate) async fn objection(
        &self,
        name: &str,
        module: &Module,
        allow_breaking: bool,
        view: &View,
    ) -> Result<Option<String>> {
        let objection = self.precheck(name, module, allow_breaking, view).await?;
        if allow_breaking || view.effects_entered() == 0 {
            return Ok(objection);
        }
        let (view, module) = (view.clone(), module.clone());
        let read = tokio::task::spawn_blocking(move || view.missing_handlers(&module));
        let handlers = read.await.map_err(|panic| HostFault(panic.to_string()))??;
        // Both, since `allow_breaking` accepts both.
        Ok(objection.into_iter().chain(handlers).reduce(|first, next| format!("{first}\n{next}")))
    }

    async fn precheck(
        &self,
        name: &str,
        module: &Module,
        allow_breaking: bool,
        view: &View,
    ) -> Result<Option<String>> {
        let row = match view.precheck(name, module, allow_breaking)? {
            Precheck::Passed => return Ok(None),
            Precheck::Objection(why) => return Ok(Some(why)),
            Precheck::CompareWith(row) => row,
        };
        let old = match view.registry().get(name) {
            Some(active) => Some(active.module.clone()),
            // It was stopped, and its code is kept.
            None => {
                let stored = self.compiler.load_stored(&row.hash, self.applied.reader());
                stored.await.map_err(|why| ServiceError::Module(why.to_string()))?
            }
        };
        let missing = || format!("the code of {name} {} is missing", row.version);
        let old = old.ok_or_else(|| ServiceError::Module(missing()))?;
        Ok(view.broken(name, &old, module)?)
    }

    /// Returns the expected outcome of a push, without running the module's init or migrate.
    pub(crate) async fn check_module(
        &self,
        push: admin::ModulePushRequest,
    ) -> Result<pb::Activation> {
        let load = move |engine: &Engine| Module::load_new(engine, &push.wasm);
        let module = self.compiler.compile(load).await;
        let module = module.map_err(|why| ServiceError::Module(why.to_string()))?;
        self.quorum.read_index().await?;
        let view = self.applied.view();
        let objection = self.objection(module.name(), &module, push.allow_breaking, &view).await?;
        Ok(expected(&module, objection, &view))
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

/// The row of the history that a change to `module` would leave.
fn expected(module: &Module, objection: Option<String>, view: &View) -> pb::Activation {
    let active = view.registry().row(module.name()).cloned().unwrap_or_default();
    let outcome = match objection {
        Some(reason) => Outcome::Refused(pb::Refused { reason, ..Default::default() }),
        None => Outcome::Activated(pb::Activated {
            from_version: active.version,
            from_hash: active.hash,
            ..Default::default()
        }),
    };
    pb::Activation {
        name: module.name().to_owned(),
        version: module.version().to_owned(),
        hash: module.hash().0.to_vec().into(),
        outcome: Some(outcome),
        ..Default::default()
    }
}
