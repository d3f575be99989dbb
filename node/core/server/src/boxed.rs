//! Large futures on the heap.

use std::pin::Pin;

/// `Box::pin(make())` without its copy of the whole future, most of which is room for later steps.
/// The memory is allocated first, so the optimizer builds the future there.
pub(crate) fn boxed<F>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}
