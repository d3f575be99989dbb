//! Has no code: its manifest gives each dependency of the node the same features in all builds.
//!
//! Cargo derives features from the selected packages, and separately for build scripts and macros.
//! Each other set compiles that dependency again, with all that depends on it. All of the node's
//! crates depend on this one. The SDK and the modules must not, because users build them.
