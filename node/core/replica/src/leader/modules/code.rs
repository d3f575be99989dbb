//! Finds the code of a change: in a push, in the files, in the state, on another node or at a URL.
//!
//! This is part of the module's own change, so a server that hangs delays nothing else.

use std::time::{Duration, Instant};

use balsa_engine::wasm::embedded;
use balsa_protocol::admin::StageKind;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::peer::FetchRequest;
use balsa_protocol::peer::peer_client::PeerClient;
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::change::{Change, INTERVAL};
use super::{SEND_TIMEOUT, Undecided};
use crate::deploy::plan::Code;
use crate::desired::Held;
use crate::desired::urls::Download;
use crate::service::ServiceError;

/// For another node to fetch a file and to pass it on.
const PEER_TIMEOUT: Duration = Duration::from_secs(180);
/// After a failed fetch: doubled each time.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// How long a new leader waits for the client of a push to send the code again.
const RESEND_TIME: Duration = SEND_TIMEOUT.saturating_mul(2);

const CODE_IS_LOST: &str =
    "the leader changed during the review, and the client no longer waited; push again";

impl Change {
    pub(super) async fn find_code(&self) -> Result<Held, Undecided> {
        let hash = match &self.job.code {
            Code::BuiltIn => return Ok(Held::of(Bytes::from_static(embedded::KVSTORE))),
            Code::Download(sha256) => return self.fetch(sha256).await,
            Code::Hash(hash) => hash,
        };
        if self.is_of_file() {
            let found = match self.find_here(hash)? {
                Some(code) => Some(code),
                None => self.find_on_peers(hash).await,
            };
            let missing = || ServiceError::Module("no node has the module's file".into());
            return Ok(found.ok_or_else(missing)?);
        }

        let deadline = Instant::now() + RESEND_TIME;
        while Instant::now() < deadline {
            if let Some(code) = self.find_here(hash)? {
                return Ok(code);
            }
            self.stage("the leader has changed; waiting for the client to send the code again");
            sleep(INTERVAL).await;
            self.expect_wanted()?;
        }
        Err(ServiceError::Module(CODE_IS_LOST.into()).into())
    }

    fn find_here(&self, hash: &[u8]) -> Result<Option<Held>, Undecided> {
        let Ok(hash) = ModuleHash::try_from(hash) else { return Ok(None) };
        let pushed = self.modules.notes.pushed(&self.name).filter(|code| code.hash == hash);
        let wasm = match pushed.map(|it| it.wasm).or_else(|| self.modules.files.get().bytes(hash)) {
            Some(wasm) => Some(wasm),
            None => self.modules.applied.view().wasm(hash)?,
        };
        Ok(wasm.map(|wasm| Held { hash, wasm }))
    }

    async fn find_on_peers(&self, hash: &Bytes) -> Option<Held> {
        let cluster = &self.modules.cluster;
        for (id, member) in cluster.others() {
            let request = FetchRequest { hash: hash.clone(), sha256: Bytes::new() };
            let addr = &member.peer_addr;
            let file = cluster.peers().call(id, addr, SEND_TIMEOUT, request, PeerClient::fetch);
            let code = file.await.map(|file| Held::of(file.wasm));
            if let Some(code) = code.ok().filter(|code| code.hash.0[..] == *hash) {
                return Some(code);
            }
        }
        None
    }

    /// Gets the file at a URL, however long that takes, unless the state has its code.
    async fn fetch(&self, sha256: &Bytes) -> Result<Held, Undecided> {
        let row = self.expect_wanted()?.row;
        let known = row.entry.as_ref().and_then(|entry| row.code_of(entry));
        if let Some(code) = self.find_here(&known.unwrap_or_default())? {
            return Ok(code);
        }

        self.stage("fetching its file");
        let source = || self.modules.files.get().download(sha256);
        let begun_with = source();
        let mut download = Box::pin(self.download(sha256, begun_with.clone()));
        loop {
            let wasm = timeout(INTERVAL, &mut download).await;
            self.expect_wanted()?;
            match wasm {
                Ok(wasm) => return Ok(Held::of(wasm)),
                // The next change begins with the new URL.
                Err(_) if source() != begun_with => return Err(Undecided::Cancelled),
                Err(_) => {}
            }
        }
    }

    async fn download(&self, sha256: &Bytes, source: Option<Download>) -> Bytes {
        let mut delay = RETRY_DELAY_MIN;
        loop {
            let fetched = match source.clone() {
                Some(download) => download.run().await,
                None => self.download_through_peers(sha256).await,
            };
            let why = match fetched {
                Ok(wasm) => return wasm,
                Err(why) => why,
            };

            let notes = &self.modules.notes;
            notes.set_problem(self.number, Some(format!("module {}: {why}", self.name)));
            notes.fail(&self.name, why);
            self.stage_of_kind(StageKind::NotFetched, "its file cannot be fetched; retrying");
            sleep(delay).await;
            delay = (delay * 2).min(RETRY_DELAY_MAX);
        }
    }

    /// Asks the peers for the file, because this leader's own configuration has no URL for the file.
    async fn download_through_peers(&self, sha256: &Bytes) -> Result<Bytes, String> {
        let cluster = &self.modules.cluster;
        let mut why = "no node has its URL".to_owned();
        for (id, member) in cluster.others() {
            let request = FetchRequest { sha256: sha256.clone(), hash: Bytes::new() };
            let addr = &member.peer_addr;
            match cluster.peers().call(id, addr, PEER_TIMEOUT, request, PeerClient::fetch).await {
                Ok(file) if file.wasm.is_empty() => {}
                Ok(file) => return Ok(file.wasm),
                Err(status) => why = format!("through {}: {}", member.name, status.message()),
            }
        }
        Err(why)
    }
}
