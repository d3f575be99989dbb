//! What `balsa module generate` writes in a project.

#![allow(unreachable_pub, reason = "generated")]

include!(concat!(env!("OUT_DIR"), "/mod.rs"));
