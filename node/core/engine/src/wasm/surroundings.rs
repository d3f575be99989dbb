//! What queries get from the node that runs them. No command's outcome depends on it.

use std::any::Any;

use balsa_protocol::ids::ModuleHash;
pub use balsa_sdk::{Member, Node, Usage};

/// Memory that is set aside until this is dropped.
pub type Reserved = Box<dyn Any + Send>;

/// A running node. Without one, as on a backup, queries see zeros and have all memory.
pub trait Surroundings: Send + Sync {
    /// For the import `node`.
    fn node(&self) -> Node;
    /// For the rest of that import, if this module asks for it.
    fn usage(&self, _module: ModuleHash) -> Usage {
        Usage::default()
    }
    /// For the import `members`.
    fn members(&self) -> Vec<Member>;
    /// Takes bytes of the memory for large messages, if that many are free.
    fn reserve(&self, bytes: usize) -> Option<Reserved>;
}
