//! `/perf.map` on the operators' socket: the names of the modules' functions, for Linux's `perf`.
//!
//! It is plain HTTP, so that `curl` gets it on the machine where `perf` runs. No port serves it,
//! because the map has addresses of this process.

use balsa_engine::wasm::Module;
use balsa_replica::service::Backend;
use http::{Method, Request, Response, StatusCode};
use tonic::body::Body;

use crate::http::{TEXT, text};
use crate::transport::Usage;

pub(super) fn is_asked_for<T>(request: &Request<T>, usage: &Usage) -> bool {
    request.method() == Method::GET
        && request.uri().path() == "/perf.map"
        && usage.connection().is_local
}

/// The map of the active modules.
pub(super) async fn answer(backend: &impl Backend) -> Response<Body> {
    let catalog = backend.catalog();
    // A large module has many thousand functions, and Raft runs on this thread.
    let map =
        tokio::task::spawn_blocking(move || catalog.modules().map(Module::perf_map).collect());
    match map.await {
        Ok(map) => text(StatusCode::OK, map, TEXT),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n"), TEXT),
    }
}
