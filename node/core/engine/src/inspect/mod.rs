//! What the declarations of modules tell about a state, for operators and their tools.
//!
//! No outcome of an entry depends on anything here, so it may change from release to release.
//!
//! | file | |
//! |---|---|
//! | `rows` | how collections are stored |
//! | `conversions` | the migrations that a module's rows have gone through |
//! | `rollback` | the code that a module can go back to |
//! | `collections` | what modules do by themselves, for the status |
//! | `extent` | how many rows such a task has to read |
//! | `typed_keys` | the keys of declared collections, for people |
//! | `key_names` | the names and forms of their parts |
//! | `row_json` | whole rows in JSON |
//! | `audit` | who has asked for what in a command |

pub mod audit;
pub mod collections;
mod conversions;
pub mod extent;
pub mod key_names;
mod rollback;
pub mod row_json;
pub mod rows;
pub mod typed_keys;

pub use self::conversions::Conversions;
