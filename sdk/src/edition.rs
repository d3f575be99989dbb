//! How strict the SDK is: what a later edition refuses gets a warning in an earlier one.

use crate::private::Module;
use crate::{Level, imports, local};

impl Module {
    /// The edition of the project, or 0 for one in which nothing is refused.
    pub const fn edition(&self) -> u8 {
        const FIELD: u8 = 15 << 3;
        if let [FIELD, edition, ..] = *self.metadata { edition } else { 0 }
    }

    /// Begins a call.
    #[inline]
    pub fn use_edition(edition: u8) {
        if edition > 0 {
            local::EDITION.set(edition);
        }
    }
}

/// Reports that a call breaks a rule. From the edition `since` on, that ends the call. Before, it
/// gets one warning.
#[cold]
#[track_caller]
pub(crate) fn enforce(since: u8, text: &'static str) {
    assert!(local::EDITION.get() < since, "{text}");
    if !local::HAS_WARNED.replace(true) {
        imports::log(Level::Warn, text);
    }
}
