//! Decides which version of a module is wanted. Nothing here does I/O, or reads a clock.
//!
//! The log has one [`Deployment`] for each module: its `[[module]]` in the files, and its last
//! requests. [`plan::next`] computes the leader's next step from that row, by four rules:
//!
//! 1. **The newest request wins.** A file with new code, a push, a rollback, a retry and a removal
//!    are requests. A request cancels all earlier undecided ones, so only the last one can be
//!    pending. A rejection leaves the active version. A restore counts as an accepted request for
//!    the restored version, and is newer than the files that it finds.
//! 2. **Limits and later edits of settings apply to the active code.** Settings that came together
//!    with new code share its rejection or its rollback. An edit also asks again for a file that
//!    was rejected, unless an operator's version has become active since.
//! 3. **A deployment waits only for [voters](voters) that answer**, if those are a majority.
//! 4. **Adding a module stops no other.** The files list the built-in store only while they list
//!    nothing else, so the end of that entry is no removal.
//!
//! | file | |
//! |---|---|
//! | `row` | what is stored, and what it says about the file and about a push |
//! | `files` | how the files change the row |
//! | `edits` | the settings that the active code still lacks |
//! | `plan` | the next step, and how operators and decisions change the row |
//! | `stored` | reads the row, also in the form that releases up to 0.6.0 have stored |

mod edits;
mod files;
pub(crate) mod plan;
mod row;
pub(crate) mod stored;
pub(crate) mod voters;

#[cfg(test)]
mod tests;

pub(crate) use self::files::{Facts, Listed};
pub(crate) use self::row::{Deployment, Fate, FileState, Kind, Options, Request};
