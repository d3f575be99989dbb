//! A client's certificate, which can expire or lose its CA while its connection is open.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::certificates::validity;
use crate::error::reason;
use crate::subject::name_in;
use crate::{Certificates, Identity};

/// The certificate that a client has presented in a handshake.
#[derive(Debug)]
pub struct Presented {
    /// Its first URI, or `cert:` and its common name.
    pub name: String,
    /// When it expires, or an intermediate certificate does.
    pub expires: SystemTime,
    chain: Vec<CertificateDer<'static>>,
    /// The CAs that it was last verified with.
    trusted_by: Mutex<Arc<Certificates>>,
}

impl Presented {
    /// `None` if the client has no certificate with a name. One that has expired keeps its name, so
    /// that its client is refused, and is not taken for an anonymous one.
    pub(crate) fn new(
        chain: Option<&[CertificateDer<'static>]>,
        trusted_by: &Arc<Certificates>,
    ) -> Option<Self> {
        let (name, chain) = (name_in(chain?.first()?)?, chain?.to_vec());
        let [_, expires_ms] = validity(&chain, None);
        let expires = UNIX_EPOCH + Duration::from_millis(expires_ms);
        Some(Self { name, expires, chain, trusted_by: Mutex::new(Arc::clone(trusted_by)) })
    }

    /// Says why the port of `identity` would refuse it now.
    pub fn check(&self, identity: &Identity) -> Result<(), String> {
        if SystemTime::now() > self.expires {
            return Err("it has expired".into());
        }
        let Some(newest) = identity.certificates() else { return Ok(()) };
        let mut trusted_by = self.trusted_by.lock();
        if !Arc::ptr_eq(&trusted_by, &newest) && !newest.trust_cas_of(&trusted_by) {
            let (leaf, others) = self.chain.split_first().expect("it has a name");
            let verified = newest.verifier.verify_client_cert(leaf, others, UnixTime::now());
            verified.map_err(|error| reason(&error, &"ca.crt"))?;
        }
        *trusted_by = newest;
        Ok(())
    }
}
