//! A client of `lock.v1.Lock`.
//!
//! A lease counts from when its request was first sent, which is before the cluster's count begins.
//! It is renewed after one fifth of its time and given up after three. After four, the command is
//! killed. The last fifth allows for clocks that differ.

use std::cell::RefCell;
use std::time::Duration;

use balsa_client::Error::{OutcomeUnknown, Refused, Rejected, Unavailable, Undecodable};
use balsa_client::{Call, Cause, Client, Code, Read, Reply};
use balsa_engine::platform;
use futures::stream::{FuturesUnordered, StreamExt as _};
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::common::code::installed;
use crate::common::output::for_shell;
use crate::common::{Error, Terminal};

const NO_MODULE: &str = "the cluster does not have the module `lock`; activate lock.wasm with \
    `balsa module push`, see docs/modules/writing-modules.md";

const ACQUIRE: &str = "/lock.v1.Lock/Acquire";
const RENEW: &str = "/lock.v1.Lock/Renew";
const RELEASE: &str = "/lock.v1.Lock/Release";
const FOLLOW: &str = "/lock.v1.Lock/Follow";

const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The longest that a command waits for its node, before it also goes to another.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const CALLS_MAX: usize = 5;
/// The longest that the module keeps a place in line without a call.
const PLACE_MAX: Duration = Duration::from_secs(15);
/// How long an interrupted waiter tries to leave the line.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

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
    /// The one that has answered last.
    client: RefCell<Client>,
    name: String,
    owner: String,
    ttl: Duration,
}

impl Lock {
    pub(super) fn new(client: Client, name: &str, ttl: Duration) -> Self {
        // Containers can have the same host name and process id.
        let host = platform::current().host_name().unwrap_or_default();
        let owner = format!("{host}-{}-{:016x}", std::process::id(), rand::random::<u64>());
        Self { client: client.into(), name: name.into(), owner, ttl }
    }

    /// Returns `None` if the lock is held, unless it `waits`. Once it waits, it outlasts outages.
    /// A module without lines ignores `wait`, and gives the lock to whoever asks first.
    pub(super) async fn acquire(
        &self,
        waits: bool,
        terminal: &mut Terminal,
    ) -> Result<Option<Lease>, Error> {
        let (step, mut said) = (self.ttl / 5, None);
        loop {
            let asked = Instant::now();
            let (news, is_held) = match self.try_acquire(waits).await {
                Ok(AcquireResponse { acquired: true, lease }) if asked.elapsed() < 2 * step => {
                    return Ok(Some(Lease { token: lease.token, step, asked }));
                }
                Ok(AcquireResponse { acquired: true, .. }) => {
                    ("the reply came too late for this --ttl; asking again".to_owned(), false)
                }
                Ok(AcquireResponse { lease, .. }) => {
                    let then = if waits { "; waiting" } else { "" };
                    (format!("{} is held by {}{then}", self.name, lease.owner), true)
                }
                Err(Unavailable { .. } | OutcomeUnknown { .. }) if waits && said.is_some() => {
                    ("the cluster does not answer; still waiting".to_owned(), false)
                }
                // A long --timeout has outlasted the key.
                Err(Refused(it))
                    if asked.elapsed() > PLACE_MAX
                        && it.reason.as_deref() == Some("KEY_FORGOTTEN") =>
                {
                    continue;
                }
                Err(Refused(refusal) | Rejected(refusal))
                    if refusal.code == Code::Unimplemented =>
                {
                    return Err(Error::Usage(NO_MODULE).with_hints(push_hint()));
                }
                // Whatever became of the lease, the command was not run.
                Err(OutcomeUnknown { last, .. }) => {
                    let tried = self.client().endpoints().to_vec();
                    return Err(
                        Unavailable { tried, connected: true, last, cause: Cause::Other }.into()
                    );
                }
                Err(error) => return Err(error.into()),
            };
            if said.as_ref() != Some(&news) {
                terminal.note(said.insert(news));
            }
            if is_held && !waits {
                return Ok(None);
            }
            // In time to keep the place in line, also if the stream's node hangs.
            let patience = self.ttl.min(PLACE_MAX) / 5;
            if !is_held || timeout(patience, self.until_turn()).await == Ok(None) {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn try_acquire(&self, wait: bool) -> Result<AcquireResponse, balsa_client::Error> {
        let (name, owner) = (self.name.clone(), self.owner.clone());
        let request = AcquireRequest { name, owner, ttl_ms: self.ttl_ms(), wait };
        let reply = self.ask(ACQUIRE, request.encode_to_vec()).await?;
        Message::decode(reply.message)
            .map_err(|source| Undecodable { path: ACQUIRE.into(), source })
    }

    /// Waits until the lock is free or is passed to this owner. Returns `None` if the stream ends.
    async fn until_turn(&self) -> Option<()> {
        let stream =
            self.client().query_stream(FOLLOW, self.request(0, 0), Read::Linearizable).await;
        let mut stream = stream.ok()?;
        loop {
            let lease = FollowResponse::decode(stream.next().await.ok()??).ok()?.lease;
            if lease.is_none_or(|lease| lease.owner == self.owner) {
                return Some(());
            }
        }
    }

    /// Gives up the place in line, or a lease that has just come. If that fails, both lapse.
    pub(super) async fn leave(&self) {
        let request = LeaveRequest { name: self.name.clone(), owner: self.owner.clone() };
        let client = self.client().until(Instant::now() + LEAVE_TIMEOUT);
        let _ = client.command(RELEASE, request.encode_to_vec()).await;
    }

    /// Renews a lease when that is due, or says why it is given up.
    pub(super) async fn renew(&self, lease: Lease) -> Result<Lease, String> {
        sleep_until(lease.asked + lease.step).await;
        let (deadline, mut why) = (lease.asked + 3 * lease.step, "no node has answered".to_owned());
        while Instant::now() < deadline {
            let (asked, request) = (Instant::now(), self.request(lease.token, self.ttl_ms()));
            match timeout_at(deadline, self.ask(RENEW, request)).await {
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

    /// Runs a command. A node that is frozen or cut off looks like a slow cluster. So while no
    /// answer comes, more nodes get the command, with the same key, and the earlier calls go on.
    async fn ask(&self, path: &str, request: Vec<u8>) -> Result<Reply, balsa_client::Error> {
        let call = Call::command(path, request);
        let send = async |client: Client| (client.call_as_one(&call).await, client);
        let mut last = self.client();
        let mut calls = FuturesUnordered::from_iter([send(last.clone())]);
        loop {
            if let Ok(Some((outcome, client))) =
                timeout((self.ttl / 10).min(SILENCE_MAX), calls.next()).await
            {
                self.client.replace(client);
                return outcome;
            }
            if calls.len() < CALLS_MAX {
                last = last.elsewhere();
                calls.push(send(last.clone()));
            }
        }
    }

    /// Tries no longer than the lease lasts.
    pub(super) async fn release(&self, lease: Lease) -> Result<(), balsa_client::Error> {
        let client = self.client().until(lease.asked + self.ttl);
        client.command(RELEASE, self.request(lease.token, 0)).await.map(drop)
    }

    fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    fn ttl_ms(&self) -> u64 {
        self.ttl.as_millis() as u64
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
    #[prost(bool, tag = "4")]
    wait: bool,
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

/// The request of Release, without a token.
#[derive(Message)]
struct LeaveRequest {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "3")]
    owner: String,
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
