//! A method with the option `login`. The node answers it, so no module sees the password.

use balsa_protocol::Reason;
use balsa_replica::service::Backend;
use http::HeaderMap;
use tonic::Status;

use crate::api::auth::logins;
use crate::api::grpc::admission::Admitted;
use crate::api::grpc::answer::{Answer, Content};
use crate::api::schema::options::{Login, Options};
use crate::api::wire::message;
use crate::api::wire::services::within;
use crate::api::wire::status::{failure, own_reason};

pub(super) async fn run<B: Backend>(
    call: &mut Admitted<'_, B>,
    login: Login,
) -> Result<Answer, Status> {
    let core = call.core;
    let usage = call.usage;
    let [name, password] = login.read(&call.request().await?)?;

    // The password may have changed a moment ago.
    core.refresh(call.deadline, usage).await?;
    let policy = core.backend.policy();
    let token = core.logins.token(&policy, usage.host(), &name, &password);
    let response = login.response(within(call.deadline, token).await??);

    let response = call.record.route.options.fill.apply(response, || core.backend.responder());
    let content = Content::Whole(message::reply(&response, &[], call.release()));
    Ok(Answer { headers: HeaderMap::new(), index: None, replayed: false, content })
}

/// The `refusal` of a caller without any credential. A service with the option `token_metadata`
/// tells such a caller to log in.
pub(in crate::api::grpc) fn ask_for_login(
    backend: &impl Backend,
    options: &Options,
    refusal: Status,
) -> Status {
    let should_log_in = options.has_token_metadata()
        && own_reason(&refusal) == Some(Reason::NotAllowed)
        && logins::are_on(&backend.policy());
    if should_log_in { failure(Reason::LoginRequired, refusal.message()) } else { refusal }
}
