//! What the descriptors of modules say about their methods.
//!
//! [`routes`] has all methods, with their [`options`] and the fields to [`fill`] in. Requests with
//! maps have a [`canonical`] hash. A [`rest`] path has a [`template`] with [`fields`], and its body
//! can be [`raw`]. Clients learn all this by [`reflection`], or from [`openapi`] with [`schemas`].
//! A [`login`] has the fields for a name, a password and a token. REST has its own [`masks`].

pub(super) mod canonical;
pub(super) mod fields;
mod fill;
pub(super) mod login;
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
