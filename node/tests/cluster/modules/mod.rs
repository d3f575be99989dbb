//! Modules are written, loaded, swapped and rolled back.

mod alarms;
pub(crate) mod authors;
mod code_cache;
mod declarations;
pub(crate) mod edits;
mod files;
mod hotfixes;
mod imports;
mod interruptions;
mod newest;
mod own_limits;
mod pending_commands;
mod preflight;
mod pushes;
mod rehearsals;
mod releases;
mod rollback;
mod rows;
mod settings;
pub(crate) mod side_by_side;
mod situation;
pub(crate) mod swaps;
mod takeovers;
mod trials;
mod upgrading;
mod urls;
