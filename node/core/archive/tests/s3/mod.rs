//! A bucket on a real S3 server, behind a proxy that injects faults. All of it is on loopback.
//!
//! The tests of several crates include this with `#[path]`, and each uses a part of it.
#![allow(dead_code)]

mod proxy;
mod server;

use std::sync::atomic::{AtomicUsize, Ordering};

pub(crate) use proxy::{Fault, Proxy};
use server::{KEY_ID, SECRET, Server};

pub(crate) struct S3 {
    server: &'static Server,
    folder: String,
    pub(crate) proxy: Proxy,
}

impl S3 {
    /// A new, empty folder in the bucket. Without SeaweedFS, the calling test is skipped.
    pub(crate) fn start() -> Option<Self> {
        static FOLDERS: AtomicUsize = AtomicUsize::new(0);
        let server = Server::shared()?;
        let folder = format!("test-{}", FOLDERS.fetch_add(1, Ordering::Relaxed));
        Some(Self { server, folder, proxy: Proxy::start(Some(server.port)) })
    }

    pub(crate) fn url(&self, prefix: &str) -> String {
        format!("s3://bucket/{}/{prefix}", self.folder)
    }

    /// They also override the developer's own, and switch off the lookup of cloud metadata.
    pub(crate) fn variables(&self) -> Vec<(&'static str, String)> {
        let endpoint = self.proxy.endpoint();
        let variables = [
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_ENDPOINT_URL_S3", ""),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_SESSION_TOKEN", ""),
            ("AWS_PROFILE", ""),
            ("AWS_CONFIG_FILE", "/dev/null"),
            ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &endpoint),
            ("NO_PROXY", "127.0.0.1"),
        ];
        variables.map(|(name, value)| (name, value.to_owned())).into()
    }

    /// See [`Proxy::inject`].
    pub(crate) fn inject(&self, faults: impl FnMut(&str) -> Option<Fault> + Send + 'static) {
        self.proxy.inject(faults);
    }

    pub(crate) fn heal(&self) {
        self.inject(|_| None);
    }

    /// Reads an object with curl, past the proxy.
    pub(crate) fn get(&self, key: &str) -> Option<Vec<u8>> {
        self.server.ask("GET", &format!("bucket/{}/{key}", self.folder))
    }

    pub(crate) fn unfinished_uploads(&self) -> usize {
        let list = self.server.ask("GET", "bucket?uploads=").expect("uploads are listed");
        String::from_utf8_lossy(&list).matches(&format!("<Key>{}/", self.folder)).count()
    }
}
