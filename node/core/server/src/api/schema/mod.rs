//! What the descriptors of modules say about their methods.
//!
//! [`routes`] has all methods, with their [`options`]. Requests with maps have a [`canonical`]
//! hash. A [`rest`] path has a [`template`] with [`fields`], and its body can be [`raw`]. REST has
//! its own [`masks`]. Clients learn all this by [`reflection`], or from [`openapi`] with
//! [`schemas`].

pub(super) mod canonical;
pub(super) mod fields;
mod masks;
pub(super) mod openapi;
pub(super) mod options;
pub(super) mod raw;
pub(super) mod reflection;
pub(super) mod rest;
pub(super) mod routes;
mod schemas;
mod template;

pub(super) const OPENAPI: &str = "/openapi.json";
