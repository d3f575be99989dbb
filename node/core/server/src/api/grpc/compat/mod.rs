//! Serves the options with which a module imitates an API whose clients exist already. Of the
//! shipped modules, only `etcd` has them, and an ordinary call runs none of these steps.
//!
//! | option | file | what the node does |
//! |---|---|---|
//! | `login` | [`login`] | exchanges a password for a token |
//! | `wait`, `undo` | [`waiting`] | runs a command, and answers when a live query does |
//! | `fallback` | [`fallback`] | runs a query if a command exceeds a limit |
//! | `require_leader` | [`leaderless`] | ends a call when the node has no leader |
//!
//! [`Options`](crate::api::schema::options::Options) reads them from the module's descriptors.

mod fallback;
mod leaderless;
mod login;
mod waiting;

use balsa_engine::wasm::MethodKind;
use balsa_replica::service::Backend;
use tonic::Status;

pub(super) use self::leaderless::Leaderless;
pub(super) use self::login::ask_for_login;
use super::admission::Admitted;
use super::answer::Answer;
use crate::api::schema::options::Login;
use crate::api::schema::routes::Route;

/// Steps that an option puts in the place of an ordinary unary call.
#[derive(Clone, Copy)]
pub(super) enum Detour {
    Login(Login),
    Wait,
    Fallback,
}

impl Detour {
    /// `None` for an ordinary method. Fails if the method's option cannot work.
    pub(super) fn of(route: &Route) -> Result<Option<Self>, Status> {
        if let Some(fields) = route.options.login()? {
            return Ok(Some(Self::Login(fields)));
        }
        if route.method.kind != MethodKind::Command {
            return Ok(None);
        }
        if route.options.wait()?.is_some() {
            return Ok(Some(Self::Wait));
        }
        Ok(route.options.fallback.is_some().then_some(Self::Fallback))
    }

    pub(super) async fn run<B: Backend>(
        self,
        call: &mut Admitted<'_, B>,
    ) -> Result<Answer, Status> {
        match self {
            Self::Login(fields) => Box::pin(login::run(call, fields)).await,
            Self::Wait => Box::pin(waiting::run(call)).await,
            Self::Fallback => fallback::run(call).await,
        }
    }
}
