//! Nodes in containers, with a private network: addresses change, and DNS resolves names.
//!
//! Three nodes run in containers of the shipped Dockerfile, like those of docker/compose.yaml: they
//! share one configuration, and each has its own volume. Clients write all the time. After each
//! case every acknowledged write is read, and `balsa check --deep` runs in another container, which
//! finds the nodes by their names. [`engine`] finds or starts the container engine, and [`fleet`]
//! is the cluster. Deleted pods and volumes, rollouts and backups are tested on Kubernetes:
//! `k8s/tests/kind/cases`.
//!
//! The network has no way out and no port is published.

mod engine;
mod fleet;

mod faults;
