//! `balsa call --watch`: the result of a query, and again whenever it changes.

use balsa_client::{Client, Code, Read};
use balsa_protocol::live::{Query, WatchRequest, WatchResponse, update};
use balsa_protocol::{LIVE_WATCH, code_name};
use bytes::Bytes;
use prost::Message;
use prost_reflect::MethodDescriptor;
use serde_json::json;

use super::{Args, decode, encode, is_query, name};
use crate::common::query::WATCH_PAUSE;
use crate::common::{Error, STREAM_TIMEOUT, Session, Terminal};

/// What the next stream continues with.
struct Watch<'a> {
    method: &'a MethodDescriptor,
    query: Query,
    read: Read,
    has_begun: bool,
}

pub(super) async fn run(
    method: &MethodDescriptor,
    args: &Args,
    session: &mut Session<'_>,
) -> Result<(), Error> {
    let refuse = |why| Err(Error::Method { method: name(method), why });
    if !is_query(method) {
        return refuse("is a command, and --watch is for queries");
    }
    if method.is_client_streaming() || method.is_server_streaming() {
        return refuse("has a stream of its own: call it without --watch");
    }
    let request = encode(method, &args.message, session.terminal)?;
    let query = Query { method: format!("/{}", name(method)), request, digest: Bytes::new() };
    let mut watch = Watch { method, query, read: args.freshness.read(), has_begun: false };
    let client = session.client_within(STREAM_TIMEOUT)?;
    loop {
        match watch.follow(&client, session.terminal).await {
            Err(Error::Client(balsa_client::Error::Interrupted(why))) => {
                session.terminal.note(&format!("continuing after an interruption: {why}"));
                tokio::time::sleep(WATCH_PAUSE).await;
            }
            // The token has expired while the stream was open, and its file may have a new one.
            Err(Error::Client(balsa_client::Error::Refused(refusal)))
                if refusal.code == Code::Unauthenticated
                    && std::mem::take(&mut watch.has_begun) => {}
            Err(Error::Client(balsa_client::Error::Refused(refusal)))
                if refusal.code == Code::Unimplemented =>
            {
                return refuse("cannot be watched: the node's release has no live queries");
            }
            ended => return ended,
        }
    }
}

impl Watch<'_> {
    /// Prints results until the stream ends.
    async fn follow(&mut self, client: &Client, terminal: &mut Terminal) -> Result<(), Error> {
        let request = WatchRequest { queries: vec![self.query.clone()] }.encode_to_vec();
        let mut messages = client.query_stream(LIVE_WATCH, request, self.read).await?;
        self.has_begun = true;
        while let Some(message) = messages.next().await? {
            let response = WatchResponse::decode(message).map_err(|source| {
                balsa_client::Error::Undecodable { path: LIVE_WATCH.into(), source }
            })?;
            // The next node must not show an older state.
            if let Read::Stale { min_index } = &mut self.read {
                *min_index = response.index;
            }
            for update in response.updates {
                self.query.digest = update.digest;
                match update.result {
                    Some(update::Result::Response(reply)) => {
                        terminal.line(decode(self.method, reply, false)?)?;
                    }
                    Some(update::Result::Error(error)) => {
                        let code = code_name(Code::from_i32(error.code.cast_signed()));
                        let error = json!({ "code": code, "message": error.message });
                        terminal.line(json!({ "error": error }).to_string())?;
                    }
                    None => {}
                }
            }
            terminal.flush()?;
        }
        Ok(())
    }
}
