//! Backups and archives. This crate knows no terminal and no node.
//!
//! | module | |
//! |---|---|
//! | [`store`], [`seal`] | directories and buckets; compression and encryption |
//! | `backup`, `log_file`, `head`, `name` | the formats |
//! | `history`, `choice` | which files a [`Point`] needs, and which history is meant |
//! | `parts` | the mark of an archive that not all nodes share |
//! | `archive`, `input`, `prefetch` | reading, which blocks its thread |
//! | `replay`, [`verify`] | applying and checking what is read |
//! | `fork` | copies of a cluster, which have its id |
//! | [`follow`] | writing and pruning |
//! | [`temporary`], `scratch` | files and copies of a state that end with their process |

mod archive;
mod backup;
mod choice;
mod error;
pub mod follow;
mod fork;
mod head;
mod history;
mod input;
mod lock;
mod log_file;
mod name;
mod observer;
mod parts;
mod point;
mod prefetch;
mod replay;
mod scratch;
pub mod seal;
pub mod store;
pub mod temporary;
pub mod verify;

pub use self::archive::Archive;
pub use self::backup::{Backup, BackupHeader, MAY_BE_OLD, Writer, Written};
pub use self::error::{Error, damaged};
pub use self::head::Gap;
pub use self::history::History;
pub use self::input::Input;
pub use self::lock::Lock;
pub use self::log_file::LogFile;
pub use self::name::{Folder, Name};
pub use self::observer::{Observer, Silent, Work};
pub use self::parts::{Marker, Sharing};
pub use self::point::{Point, precise};
pub use self::replay::Replay;
pub use self::scratch::Scratch;
