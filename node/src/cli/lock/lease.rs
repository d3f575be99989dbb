//! A client of `lock.v1.Lock`.
//!
//! A lease counts from when its request was first sent, which is before the cluster's count begins.
//! It is renewed after one fifth of its time and given up after three. After four, the command is
//! killed. The last fifth allows for clocks that differ.

use std::time::Duration;

use balsa_client::Error::{OutcomeUnknown, Refused, Rejected, Unavailable, Undecodable};
use balsa_client::{Client, Code, Read};
use balsa_engine::platform;
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::common::code::installed;
use crate::common::output::for_shell;
use crate::common::{Error, Terminal};

const NO_MODULE: &str = "the cluster does not have the module `lock`; activate lock.wasm with \
    `balsa module push`, see docs/modules/modules.md";

const ACQUIRE: &str = "/lock.v1.Lock/Acquire";
const RENEW: &str = "/lock.v1.Lock/Renew";
const RELEASE: &str = "/lock.v1.Lock/Release";
const FOLLOW: &str = "/lock.v1.Lock/Follow";

const RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone, Copy)]
pub(super) struct Lease {
    pub(super) token: u64,
    /// A fifth of the time to live.
    pub(super) step: Duration,
    asked: Instant,
}

impl Lease {
    pub(super) fn kill_at(&self) -> Instant {
        self.asked + 4 * self.step
    }
}

pub(super) struct Lock {
    client: Client,
    name: String,
    owner: String,
    ttl: Duration,
}

impl Lock {
    pub(super) fn new(client: Client, name: &str, ttl: Duration) -> Self {
        // Containers can have the same host name and process id.
        let host = platform::current().host_name().unwrap_or_default();
        let owner = format!("{host}-{}-{:016x}", std::process::id(), rand::random::<u64>());
        Self { client, name: name.into(), owner, ttl }
    }

    /// Returns `None` if the lock is held, unless it `waits`. Once it waits, it outlasts outages.
    pub(super) async fn acquire(
        &self,
        waits: bool,
        terminal: &mut Terminal,
    ) -> Result<Option<Lease>, Error> {
        let (step, mut said) = (self.ttl / 5, None);
        loop {
            let asked = Instant::now();
            let (news, is_held) = match self.try_acquire().await {
                Ok(AcquireResponse { acquired: true, lease }) if asked.elapsed() < 2 * step => {
                    return Ok(Some(Lease { token: lease.token, step, asked }));
                }
                Ok(AcquireResponse { acquired: true, .. }) => {
                    ("the reply came too late for this --ttl; asking again".to_owned(), false)
                }
                Ok(AcquireResponse { lease, .. }) => {
                    (format!("{} is held by {}", self.name, lease.owner), true)
                }
                Err(Unavailable { .. } | OutcomeUnknown { .. }) if waits && said.is_some() => {
                    ("the cluster does not answer; still waiting".to_owned(), false)
                }
                Err(Refused(refusal) | Rejected(refusal))
                    if refusal.code == Code::Unimplemented =>
                {
                    return Err(Error::Usage(NO_MODULE).with_hints(push_hint()));
                }
                // Whatever became of the lease, the command was not run.
                Err(OutcomeUnknown { last, .. }) => {
                    let tried = self.client.endpoints().to_vec();
                    return Err(Unavailable { tried, connected: true, last }.into());
                }
                Err(error) => return Err(error.into()),
            };
            if said.as_ref() != Some(&news) {
                terminal.note(said.insert(news));
            }
            if is_held && !waits {
                return Ok(None);
            }
            if !is_held || self.until_free().await.is_none() {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn try_acquire(&self) -> Result<AcquireResponse, balsa_client::Error> {
        let (name, owner) = (self.name.clone(), self.owner.clone());
        let request = AcquireRequest { name, owner, ttl_ms: self.ttl.as_millis() as u64 };
        let reply = self.client.command(ACQUIRE, request.encode_to_vec()).await?;
        Message::decode(reply.message)
            .map_err(|source| Undecodable { path: ACQUIRE.into(), source })
    }

    /// Returns `None` if the stream ends first. It has a deadline, in case its node hangs.
    async fn until_free(&self) -> Option<()> {
        let client = self.client.until(Instant::now() + self.ttl);
        let stream = client.query_stream(FOLLOW, self.request(0, 0), Read::Linearizable).await;
        let mut stream = stream.ok()?;
        while FollowResponse::decode(stream.next().await.ok()??).ok()?.lease.is_some() {}
        Some(())
    }

    /// Renews a lease when that is due, or says why it is given up.
    pub(super) async fn renew(&self, lease: Lease) -> Result<Lease, String> {
        sleep_until(lease.asked + lease.step).await;
        let (deadline, mut why) = (lease.asked + 3 * lease.step, "no node has answered".to_owned());
        while Instant::now() < deadline {
            let asked = Instant::now();
            let request = self.request(lease.token, self.ttl.as_millis() as u64);
            match timeout_at(deadline, self.client.command(RENEW, request)).await {
                Ok(Ok(_)) => return Ok(Lease { asked, ..lease }),
                Ok(Err(Rejected(it))) if it.code == Code::FailedPrecondition => {
                    return Err(it.message);
                }
                Ok(Err(error)) => why = error.to_string(),
                Err(_) => break,
            }
            sleep_until(deadline.min(Instant::now() + RETRY_DELAY)).await;
        }
        Err(format!("the lease was not renewed in time: {why}"))
    }

    /// Tries no longer than the lease lasts.
    pub(super) async fn release(&self, lease: Lease) -> Result<(), balsa_client::Error> {
        let client = self.client.until(lease.asked + self.ttl);
        client.command(RELEASE, self.request(lease.token, 0)).await.map(drop)
    }

    fn request(&self, token: u64, ttl_ms: u64) -> Vec<u8> {
        LeaseRequest { name: self.name.clone(), token, ttl_ms }.encode_to_vec()
    }
}

// What is needed of the messages in `modules/lock/proto/lock.proto`.

#[derive(Message)]
struct AcquireRequest {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    owner: String,
    #[prost(uint64, tag = "3")]
    ttl_ms: u64,
}

#[derive(Message)]
struct AcquireResponse {
    #[prost(bool, tag = "1")]
    acquired: bool,
    #[prost(message, required, tag = "2")]
    lease: Holder,
}

/// The request of Renew. That of Release has the first two fields, and that of Follow the first.
#[derive(Message)]
struct LeaseRequest {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    token: u64,
    #[prost(uint64, tag = "3")]
    ttl_ms: u64,
}

#[derive(Message)]
struct FollowResponse {
    #[prost(message, optional, tag = "1")]
    lease: Option<Holder>,
}

/// `lock.v1.Lease`
#[derive(Message)]
struct Holder {
    #[prost(string, tag = "2")]
    owner: String,
    #[prost(uint64, tag = "3")]
    token: u64,
}

/// The command that activates the module, if that is installed.
fn push_hint() -> Option<String> {
    Some(format!("here, that is `balsa module push {}`", for_shell(&installed("lock").ok()?)))
}
