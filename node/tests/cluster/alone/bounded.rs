//! Clients use as much memory of the nodes as they can, and each node stays within the limit that
//! `k8s/base` sets.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use balsa_client::{Client, Read};
use futures::future::join_all;
use prost::Message;

use crate::fixtures::hostile::{
    GET, GetRequest, GetResponse, PUT, PUT_MANY, PutManyRequest, PutRequest,
};
use crate::harness::{Cluster, Setup, TIMEOUT, turn_alone};

/// `resources.limits.memory` of the shipped StatefulSet.
const MEMORY_BYTES: u64 = 512 * 1024 * 1024;
const VALUE_BYTES: usize = 1_000_000;
const WRITERS: u32 = 10;
const READERS: u32 = 60;
/// Calls of each client.
const CALLS: u32 = 4;
/// Simultaneous small requests that write 15 values each: together more than a node's memory.
const WIDE: u32 = 40;

/// A control group with a limit of [`MEMORY_BYTES`]. Dropped after its processes, it is removed.
pub(super) struct Group(PathBuf);

impl Group {
    /// `None` if this process cannot create one.
    pub(super) fn new(name: &str) -> Option<Self> {
        let name = format!("balsa-test-{}-{name}", std::process::id());
        let files = [("memory", "memory.limit_in_bytes"), ("", "memory.max")];
        files.into_iter().find_map(|(controller, limit)| {
            let group = Self(Path::new("/sys/fs/cgroup").join(controller).join(&name));
            fs::create_dir(&group.0).ok()?;
            // Without the memory controller this file does not exist, and must not be created.
            fs::metadata(group.0.join(limit)).ok()?;
            fs::write(group.0.join(limit), MEMORY_BYTES.to_string()).ok()?;
            Some(group)
        })
    }

    /// A script that runs `balsa` in this group.
    pub(super) fn program(&self, dir: &Path) -> PathBuf {
        let (group, balsa) = (self.0.display(), env!("CARGO_BIN_EXE_balsa"));
        let path = dir.join(self.0.file_name().unwrap());
        fs::write(
            &path,
            format!("#!/bin/sh\necho $$ > '{group}/cgroup.procs' && exec '{balsa}' \"$@\"\n"),
        )
        .unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

fn key(client: u32, call: u32) -> String {
    format!("value/{client}/{call}")
}

async fn write(client: &Client, number: u32) {
    for call in 0..CALLS {
        let put =
            PutRequest { key: key(number, call).into(), value: vec![b'v'; VALUE_BYTES].into() };
        client.command(PUT, put.encode_to_vec()).await.unwrap();
    }
}

async fn write_much(client: &Client, number: u32) {
    let many = PutManyRequest { count: 15, value_bytes: VALUE_BYTES as u32, first: 100 * number };
    client.command(PUT_MANY, many.encode_to_vec()).await.unwrap();
}

/// The length of the value, if it is there.
async fn read(client: &Client, key: String) -> Option<usize> {
    let get = GetRequest { key: key.into() }.encode_to_vec();
    let reply = client.query(GET, get, Read::Linearizable).await.unwrap();
    GetResponse::decode(&*reply.message).unwrap().value.map(|value| value.len())
}

#[tokio::test]
async fn a_node_under_full_load_stays_within_its_memory() {
    let turn = turn_alone().await;
    let groups: Option<Vec<_>> = (0..3).map(|ordinal| Group::new(&ordinal.to_string())).collect();
    let Some(groups) = groups else {
        return balsa_skip::skipped("the right to create control groups");
    };
    let mut cluster = Cluster::stopped_in(turn, Setup { hostile: true, ..Setup::default() });
    let dir = cluster.dir().to_owned();
    for (node, group) in cluster.nodes.iter_mut().zip(&groups) {
        node.program = Some(group.program(&dir));
    }
    cluster.start_all();
    cluster.ready().await;
    // The last wide command waits for all others, which takes a slow machine over half a minute.
    let clients: Vec<_> = cluster.nodes.iter().map(|node| node.client_within(TIMEOUT)).collect();
    let of = |number: u32| &clients[number as usize % clients.len()];
    let wide = join_all((0..WIDE).map(|number| write_much(of(number), number)));
    let writers = join_all((0..WRITERS).map(|number| write(of(number), number)));
    let readers = join_all((0..READERS).map(async |number| {
        for call in 0..CALLS {
            read(of(number), key(number % WRITERS, call)).await;
        }
    }));
    tokio::join!(wide, writers, readers);
    // A node that was killed for its memory would not restart.
    cluster.ready().await;
    for number in 0..WRITERS {
        assert_eq!(read(of(number), key(number, CALLS - 1)).await, Some(VALUE_BYTES));
    }
    cluster.assert_same_state().await;
}
