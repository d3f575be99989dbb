//! Backups, archives and restores.

mod archives;
mod buckets;
mod places;
pub(crate) mod restores;
mod unattended;
