//! Backups, archives and restores.

mod archives;
mod buckets;
mod clock_jump;
mod followed_rows;
mod interrupted;
mod lost_volumes;
mod places;
pub(crate) mod restores;
mod unattended;
mod verified;
