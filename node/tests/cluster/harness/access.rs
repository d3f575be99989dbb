//! How clients connect: with or without TLS, and as which caller. [`Ca`] creates certificates.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use balsa_client::{Endpoint, Options};
use balsa_tls::ClientTls;
use balsa_tls::create::Authority;

use super::volume::Volume;

/// How a client connects.
#[derive(Debug, Clone, Default)]
pub(crate) struct Access {
    /// `None`: plaintext.
    pub(crate) tls: Option<ClientTls>,
    /// The file with its token.
    pub(crate) token: Option<PathBuf>,
}

impl Access {
    /// The options of a client that connects to these ports.
    pub(super) fn options(
        &self,
        ports: impl IntoIterator<Item = Endpoint>,
        timeout: Duration,
    ) -> Options {
        let endpoint = |port: Endpoint| match self.tls {
            Some(_) => Endpoint::Tls(port.to_string()),
            None => port,
        };
        let endpoints = ports.into_iter().map(endpoint).collect();
        let (tls, token) = (self.tls.clone().unwrap_or_default(), self.token.clone());
        Options { tls, token, ..Options::new(endpoints, timeout) }
    }

    /// The same for `balsa`.
    pub(super) fn arguments(&self) -> Vec<String> {
        let ClientTls { ca, cert, key } = self.tls.clone().unwrap_or_default();
        let files =
            [("--ca", ca), ("--cert", cert), ("--key", key), ("--token-file", self.token.clone())];
        let given = files.into_iter().filter_map(|(name, file)| Some((name, file?)));
        given.flat_map(|(name, file)| [name.to_owned(), file.display().to_string()]).collect()
    }
}

/// A certificate authority.
#[derive(Debug)]
pub(crate) struct Ca {
    dir: PathBuf,
    authority: Authority,
}

impl Ca {
    /// A new one, whose files are in `dir`/`name`.
    pub(crate) fn create(dir: &Path, name: &str) -> Self {
        let dir = dir.join(name);
        let authority = Authority::open_or_create(&dir, name).unwrap();
        Self { dir, authority }
    }

    /// For a client without a certificate.
    pub(crate) fn anonymous(&self) -> ClientTls {
        ClientTls { ca: Some(self.dir.join("ca.crt")), ..ClientTls::default() }
    }

    /// A new certificate of the client `name`.
    pub(crate) fn client(&self, name: &str) -> ClientTls {
        self.authority.issue_client(&self.dir, name).unwrap();
        self.files(&self.dir, name)
    }

    /// A new certificate for the nodes of `cluster`.
    pub(crate) fn node(&self, cluster: &str) -> ClientTls {
        let dir = self.dir.join(format!("{cluster}-{:08x}", rand::random::<u32>()));
        // Some clients expect `balsa` of a list of addresses (docs/modules/clients.md, TLS).
        let names = ["127.0.0.1".to_owned(), "balsa".to_owned()];
        self.authority.issue_node(&dir, cluster, &names).unwrap();
        self.files(&dir, "tls")
    }

    /// Gives nodes whose `tls.dir` is `files` a new certificate of this CA, and the CAs to trust.
    pub(crate) fn renew(&self, files: &Volume, trusted: &[&Self]) {
        let ClientTls { cert, key, .. } = self.node("balsa");
        let [cert, key] = [cert, key].map(|file| fs::read(file.unwrap()).unwrap());
        let cas: Vec<u8> = trusted.iter().flat_map(|ca| ca.certificate()).collect();
        files.replace_all(&[("tls.crt", &cert), ("tls.key", &key), ("ca.crt", &cas)]);
    }

    /// `ca.crt`
    pub(crate) fn certificate(&self) -> Vec<u8> {
        fs::read(self.dir.join("ca.crt")).unwrap()
    }

    fn files(&self, dir: &Path, name: &str) -> ClientTls {
        let file = |extension| Some(dir.join(format!("{name}.{extension}")));
        ClientTls { cert: file("crt"), key: file("key"), ..self.anonymous() }
    }
}
