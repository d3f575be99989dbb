//! The runtime of modules in TypeScript: QuickJS on the Rust SDK.
//!
//! A module is this file with a snapshot of its memory, taken after the module's top-level code has
//! run ([`build`]). Each call begins with that snapshot, so what is leaked before it is static, and
//! nothing that a call changes lasts. `../module/src/native.d.ts` specifies what JavaScript gets.

mod build;
mod call;
mod codec;
mod declared;
mod definition;
mod edit;
mod exports;
mod js;
mod keys;
mod natives;
mod protos;
mod values;
