//! `balsa close`: who would lose access, and the entry that closes an open cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use balsa_consensus::cluster::Cluster;
use balsa_protocol::admin::CloseResponse;
use balsa_tls::Mode;

use super::modules::Modules;
use crate::base::{Applied, Base, Files, Volume};
use crate::health::{Health, PeerStatus};
use crate::service::Result;

pub(super) struct Closing {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    volume: Arc<Volume>,
    files: Files,
    peers: Arc<PeerStatus>,
}

impl Closing {
    pub(super) fn new(base: &Base, health: &Health) -> Self {
        Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            volume: base.volume.clone(),
            files: base.files.clone(),
            peers: health.peers.clone(),
        }
    }

    /// Closes the cluster if that is confirmed, and if nothing stands in the way.
    pub(super) async fn close(&self, is_confirmed: bool, log: &Modules) -> Result<CloseResponse> {
        if self.applied.reader().policy().is_closed() {
            return Ok(CloseResponse { closed: true, ..CloseResponse::default() });
        }

        self.peers.exchange_status().await;
        let survey = self.survey();
        if !is_confirmed || !survey.obstacles.is_empty() {
            return Ok(survey);
        }
        log.close_policy().await?;
        Ok(CloseResponse { closed: true, ..survey })
    }

    /// A member without TLS would lose contact with the others, so each member must have answered.
    fn survey(&self) -> CloseResponse {
        let (files, off) = (self.files.get(), Mode::Off.to_string());
        let mut outsiders = BTreeSet::from_iter(files.outsiders.iter().cloned());
        let (mut obstacles, mut without_tls) = (Vec::new(), Vec::new());
        if [files.clients, self.volume.config().tls.mode()].contains(&Mode::Off) {
            without_tls.push(self.cluster.own_name().to_owned());
        }

        for (id, member) in self.cluster.others() {
            let Some(view) = self.peers.of(id).filter(|_| self.peers.has_answered(id)) else {
                obstacles.push(format!("{} does not answer", member.name));
                continue;
            };
            outsiders.extend(view.causes.outsiders.iter().cloned());
            if view.status.tls_clients == off || view.status.tls_peers == off {
                without_tls.push(member.name);
            }
        }

        let lacks_tls = !without_tls.is_empty();
        if lacks_tls {
            without_tls.sort();
            obstacles.push(format!(
                "a port of {} has no TLS: each node needs certificates in tls.dir, as from `balsa \
                 cert create`, and neither tls.clients nor tls.peers may be \"off\"",
                without_tls.join(", ")
            ));
        }
        CloseResponse { closed: false, outsiders: Vec::from_iter(outsiders), obstacles, lacks_tls }
    }
}
