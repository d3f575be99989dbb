//! The module's `config` in `balsa.toml`. The README describes it.

use std::num::{NonZeroU32, NonZeroU64};

use balsa_sdk::{Config, Status, View};

use crate::rights;

/// A call parses only those that it needs.
pub(crate) struct Settings(Config);

impl Settings {
    pub(crate) fn read(ctx: &View) -> Self {
        Self(ctx.config())
    }

    pub(crate) fn check(&self) -> Result<(), Status> {
        let large = ["keep_history_ms", "keep_revisions", "reserve_bytes"];
        let small = [
            "progress_interval_ms",
            "max_request_bytes",
            "max_revision_bytes",
            "max_txn_ops",
            "min_lease_ttl_s",
        ];
        self.0.expect_only(&[&large[..], &small, &["rights"]].concat())?;
        self.rights().map_or(Ok(()), rights::check)?;
        large.iter().try_for_each(|name| self.large(name).map(drop))?;
        small.iter().try_for_each(|name| self.small(name).map(drop))
    }

    pub(crate) fn keep_history_ms(&self) -> Result<Option<u64>, Status> {
        self.large("keep_history_ms")
    }

    pub(crate) fn keep_revisions(&self) -> Result<Option<u64>, Status> {
        self.large("keep_revisions")
    }

    pub(crate) fn progress_interval_ms(&self) -> Result<u64, Status> {
        Ok(self.small("progress_interval_ms")?.unwrap_or(600_000).into())
    }

    pub(crate) fn max_request_bytes(&self) -> Result<usize, Status> {
        Ok(self.small("max_request_bytes")?.unwrap_or(1536 * 1024) as usize)
    }

    pub(crate) fn max_revision_bytes(&self) -> Result<usize, Status> {
        Ok(self.small("max_revision_bytes")?.unwrap_or(32 << 20) as usize)
    }

    pub(crate) fn max_txn_ops(&self) -> Result<usize, Status> {
        Ok(self.small("max_txn_ops")?.unwrap_or(128) as usize)
    }

    pub(crate) fn min_lease_ttl_s(&self) -> Result<i64, Status> {
        Ok(self.small("min_lease_ttl_s")?.unwrap_or(2).into())
    }

    pub(crate) fn reserve_bytes(&self) -> Result<u64, Status> {
        Ok(self.large("reserve_bytes")?.unwrap_or(1 << 20))
    }

    pub(crate) fn rights(&self) -> Option<&str> {
        self.0.get("rights").filter(|text| *text != "off")
    }

    pub(crate) fn names_rights(&self) -> bool {
        self.0.get("rights").is_some()
    }

    fn large(&self, name: &str) -> Result<Option<u64>, Status> {
        Ok(self.0.parse(name)?.map(NonZeroU64::get))
    }

    fn small(&self, name: &str) -> Result<Option<u32>, Status> {
        Ok(self.0.parse(name)?.map(NonZeroU32::get))
    }
}
