//! A method with the option `login`. The node answers it, so no module sees the password.

use balsa_replica::service::Backend;
use http::HeaderMap;
use tonic::Status;

use super::admission::Admitted;
use super::answer::{Answer, Content};
use crate::api::schema::login::Login;
use crate::api::wire::message;
use crate::api::wire::services::within;

pub(super) async fn run<B: Backend>(
    call: &mut Admitted<'_, B>,
    login: Login,
) -> Result<Answer, Status> {
    let (core, usage) = (call.core, call.usage);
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
