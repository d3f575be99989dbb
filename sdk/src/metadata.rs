//! gRPC metadata: the headers of a request, and the headers and trailers of its response.

use crate::caller::values;
use crate::context::View;
use crate::imports;

/// The metadata of a request, as far as `metadata = [..]` in `export!` names them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Metadata(String);

impl Metadata {
    /// The value with this name, in lower case, or the first of several. Those with a name that
    /// ends in `-bin` are base64, as they were sent.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values(name).next()
    }

    /// All values with this name.
    pub fn values<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        values(&self.0, name)
    }
}

impl View {
    /// The metadata of the request. They are the same on every node. Clients can send any value.
    pub fn metadata(&self) -> Metadata {
        Metadata(imports::metadata().unwrap_or_default())
    }

    /// Adds a header to the response, or to the error. The name has lower-case letters, digits and
    /// `-_.`, and the value printable ASCII. Anything else traps, and so do the names that
    /// `ABI.md` reserves.
    pub fn add_header(&self, name: &str, value: &str) {
        imports::set_metadata(false, name, value);
    }

    /// The same for a trailer, which clients get after the response.
    pub fn add_trailer(&self, name: &str, value: &str) {
        imports::set_metadata(true, name, value);
    }
}
