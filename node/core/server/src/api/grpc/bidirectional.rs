//! A query with streams in both directions.
//!
//! The headers are sent at once: clients can wait for them before they send the first message.

use std::sync::Arc;

use balsa_replica::service::Backend;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::admission::Admitted;
use super::answer::{Answer, Part};
use super::stream::Stream;

pub(super) fn run<B: Backend>(call: &mut Admitted<'_, B>) -> Result<Answer, Status> {
    let consistency = call.consistency()?;
    let mut query = call.query_of(Bytes::new(), consistency);
    // The query continues while its connection closes.
    let requests = call.requests(CancellationToken::new());
    let (core, client, leaderless) =
        (Arc::clone(call.core), call.client(), call.leaderless.clone());
    let parts = async move {
        let mut index = None;
        let begun = async {
            let (first, further, failure) = requests?.split().await?;
            client.lease.check()?;
            query.request = first;
            let _running = client.usage.running();
            let begun = core.query_stream(query, Some(further), &client.usage).await?;
            index = Some(begun.index);
            let failure = leaderless.or(failure, &core.backend);
            Stream::begin(begun.messages, core.stopping.clone(), failure, client).await
        };
        let parts = match leaderless.ends(Box::pin(begun), &core.backend).await {
            Ok(stream) => stream.parts(),
            Err(status) => stream::iter([Part::End(Err(status))]).boxed(),
        };
        stream::iter(index.map(Part::At)).chain(parts).boxed()
    };
    Ok(Answer::streamed(None, parts.flatten_stream().boxed()))
}
