//! Keeps a client whose credentials are those that their files have now.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Client, Variables, settings};
use crate::store::{Bucket, Error, Result};

/// The variables that name such files. `object_store` itself renews the tokens of pods and machines.
const NAMED_FILES: [&str; 5] = [
    "AWS_CONFIG_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_SERVICE_ACCOUNT_PATH",
];
const FILES_IN_HOME: [&str; 3] =
    [".aws/config", ".aws/credentials", ".config/gcloud/application_default_credentials.json"];
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// A file's inode, size and time of its last change.
type Stamp = Option<(u64, u64, i64, i64)>;

pub(super) struct Session {
    pub(super) client: Arc<dyn Client>,
    /// With what the files have added.
    pub(super) variables: Variables,
    given: Variables,
    stamps: Vec<Stamp>,
    /// When to read unusable files again, even if they have not changed.
    retry_at: Option<Instant>,
}

impl Session {
    pub(super) fn open(bucket: &Bucket, given: Variables) -> Result<Self> {
        let stamps = stamps(&given);
        let mut variables = given.clone();
        let client = settings::client(bucket, &mut variables)
            .map_err(|error| Error::unusable(variables.hide_secrets(error.to_string())))?;
        Ok(Self { client: client.into(), variables, given, stamps, retry_at: None })
    }

    /// Reads the files again if they have changed. Unusable ones change nothing.
    pub(super) fn renew(&mut self, bucket: &Bucket) {
        let stamps = stamps(&self.given);
        if stamps == self.stamps && self.retry_at.is_none_or(|at| Instant::now() < at) {
            return;
        }
        self.stamps = stamps;
        self.retry_at = Some(Instant::now() + RETRY_DELAY);
        match Self::open(bucket, self.given.clone()).and_then(|new| self.check_successor(new)) {
            Ok(new) => *self = new,
            Err(error) => tracing::warn!("the bucket's credentials stay as they were: {error}"),
        }
    }

    /// A file that is half written must not lead to another server, or to the machine's identity.
    fn check_successor(&self, new: Self) -> Result<Self> {
        let has_key = |it: &Self| it.variables.get("AWS_ACCESS_KEY_ID").is_some();
        if has_key(self) && !has_key(&new) {
            return Err(Error::unusable("the profile has no keys any more"));
        }
        if new.variables.get("AWS_ENDPOINT_URL") != self.variables.get("AWS_ENDPOINT_URL") {
            return Err(Error::unusable("the profile has another endpoint, which needs a restart"));
        }
        Ok(new)
    }
}

fn stamps(variables: &Variables) -> Vec<Stamp> {
    let named = NAMED_FILES.iter().filter_map(|name| variables.get(name)).map(String::from);
    let in_home = |file: &&str| Some(format!("{}/{file}", variables.get("HOME")?));
    let stamp = |path: String| {
        let file = fs::metadata(path).ok()?;
        Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
    };
    named.chain(FILES_IN_HOME.iter().filter_map(in_home)).map(stamp).collect()
}
