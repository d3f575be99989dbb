//! The server around a replica: APIs, configuration and files.
//!
//! [`run`] starts a node from a [`config`]. It serves clients, operators and peers ([`api`]), the
//! page of the [`console`], and probes ([`http`]) over [`transport`], and watches the node's
//! [`files`].

pub mod api;
mod beginning;
mod boxed;
mod claim;
pub mod config;
pub mod console;
pub mod files;
mod home;
pub mod http;
mod http_client;
pub mod kubernetes;
mod listeners;
mod origin;
pub mod password;
pub mod run;
pub mod socket;
mod stopping;
pub mod transport;
