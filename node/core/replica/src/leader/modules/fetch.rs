//! Gets the code of a module with a URL: from the state if it is there, and else from the URL.
//!
//! This is part of the module's own change, so a server that hangs delays nothing else.

use std::time::Duration;

use balsa_protocol::admin::StageKind;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::peer::FetchRequest;
use balsa_protocol::peer::peer_client::PeerClient;
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::change::{Change, INTERVAL, Undecided};
use super::settled;
use crate::desired::urls::{self, Download};
use crate::service::ServiceError;

/// For another node to fetch a file and to pass it on.
const PEER_TIMEOUT: Duration = Duration::from_secs(180);
/// After a failed fetch: doubled each time.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// The active code, and that for a rollback.
const OTHER_FILES_MAX: usize = 2;

impl Change {
    /// Gives this change its code, however long that takes.
    pub(super) async fn fetch(&mut self) -> Result<(), Undecided> {
        let notes = &self.modules.notes;
        let last = notes.fetched.lock().get(&self.spec.name).cloned().unwrap_or_default();
        let kept = urls::code_of(&self.spec, &last).map(|it| self.modules.applied.view().wasm(it));
        self.wasm = match kept.transpose().map_err(ServiceError::from)?.flatten() {
            Some(wasm) => wasm,
            None => self.download_while_requested().await?,
        };
        self.hash = ModuleHash::of(&self.wasm);
        notes.set_code(self.number, self.hash);

        // If this file is refused, the operator may go back to an earlier one.
        let view = self.modules.applied.view();
        let row = view.registry().row(&self.spec.name).cloned().unwrap_or_default();
        let kept = [row.hash, row.previous.unwrap_or_default().hash];
        let others = settled::downloads(&last).filter(|(file, code)| {
            self.spec.sha256 != *file && kept.iter().any(|kept| *kept == code.0[..])
        });
        let own = std::iter::once((&self.spec.sha256[..], self.hash));
        self.decides = urls::decides(&self.spec, own.chain(others.take(OTHER_FILES_MAX)));
        Ok(())
    }

    async fn download_while_requested(&self) -> Result<Bytes, Undecided> {
        self.stage("fetching its file");
        let source = || self.modules.files.get().download(&self.spec.sha256);
        let begun_with = source();
        let mut download = Box::pin(self.download(begun_with.clone()));
        loop {
            let wasm = timeout(INTERVAL, &mut download).await;
            self.expect_requested()?;
            match wasm {
                Ok(wasm) => return Ok(wasm),
                // The next change begins with the new URL.
                Err(_) if source() != begun_with => return Err(Undecided::Withdrawn),
                Err(_) => {}
            }
        }
    }

    async fn download(&self, source: Option<Download>) -> Bytes {
        let (notes, name, mut delay) = (&self.modules.notes, &self.spec.name, RETRY_DELAY_MIN);
        loop {
            let fetched = match source.clone() {
                Some(download) => download.run().await,
                None => self.download_through_peers().await,
            };
            let why = match fetched {
                Ok(wasm) => return wasm,
                Err(why) => why,
            };
            notes.set_problem(self.number, Some(format!("module {name}: {why}")));
            notes.log_failure(name, why);
            self.stage_of_kind(StageKind::NotFetched, "its file cannot be fetched; retrying");
            sleep(delay).await;
            delay = (delay * 2).min(RETRY_DELAY_MAX);
        }
    }

    /// For a leader whose own files differ from those of the majority.
    async fn download_through_peers(&self) -> Result<Bytes, String> {
        let (cluster, mut why) = (&self.modules.cluster, "no node has its URL".to_owned());
        for (id, member) in cluster.others() {
            let request = FetchRequest { sha256: self.spec.sha256.clone(), hash: Bytes::new() };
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
