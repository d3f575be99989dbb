//! Automatic membership changes: a node that lost its volume is replaced, and `replicas` adds and
//! removes nodes.

use std::fs;
use std::process::Command;
use std::time::Duration;

use balsa_protocol::admin::{ClusterMember, MemberChange, member_change::Kind};

use crate::fixtures::abacus::{Abacus, Migrate, total};
use crate::fixtures::hostile::{ADD, number};
use crate::fixtures::load::Load;
use crate::fixtures::operator::{activated, decided, operator};
use crate::fixtures::recorder::{Mode, Recorders};
use crate::harness::{Cluster, ELSEWHERE, Node, Setup, balsa, calm, until};
use crate::modules::swaps::{file, files};

const CLIENTS: usize = 6;
const VALUE_BYTES: usize = 200;
/// For a log that is soon trimmed.
const LARGE_VALUE_BYTES: usize = 64 * 1024;

/// The members that a majority agrees on, by name, once they are these voters and no learner.
pub(crate) async fn voters(cluster: &Cluster, names: &[&str]) -> Vec<ClusterMember> {
    until(&format!("the members are {names:?}, all of them voters"), async || {
        let node = cluster.running().next()?;
        let members = node.client().members().await.ok()?.members;
        let is = |(member, name): (&ClusterMember, &&str)| {
            member.name == **name && member.voter && member.reachable
        };
        (members.len() == names.len() && members.iter().zip(names).all(is)).then_some(members)
    })
    .await
}

fn id_of(members: &[ClusterMember], name: &str) -> u64 {
    members.iter().find(|member| member.name == name).map_or(0, |member| member.id)
}

const THREE: [&str; 3] = ["balsa-0", "balsa-1", "balsa-2"];
const FIVE: [&str; 5] = ["balsa-0", "balsa-1", "balsa-2", "balsa-3", "balsa-4"];

/// Asks the cluster for a change of its members by the command line.
async fn member(cluster: &Cluster, arguments: &[&str], code: i32) -> String {
    let ran = cluster.balsa(&[&["member"], arguments].concat()).await;
    assert_eq!(ran.code, code, "{ran:#?}");
    if code == 0 { ran.out } else { ran.err }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_added_and_removed_under_load_as_replicas_changes() {
    let setup = Setup { hostile: true, spare: 2, ..Setup::default() };
    let mut cluster = Cluster::start(setup).await;
    let load = Load::start(&cluster, CLIENTS, VALUE_BYTES);
    load.goes_on(100).await;

    // A node beyond `replicas` waits, and says why.
    cluster.nodes[3].start();
    let waiting = &cluster.nodes[3];
    waiting.says(0, "balsa-3 is not one of the 3 desired nodes; raise `replicas`").await;
    // There may be another reason for a while, depending on what the other nodes have read.
    until("its readiness says why", async || {
        let ready = waiting.get("/readyz?verbose").await?;
        (ready.contains("503") && ready.contains("not a member of its cluster yet: balsa-3 is not"))
            .then_some(())
    })
    .await;
    let refused =
        balsa(cluster.dir(), &["--endpoints", &waiting.address(), "--timeout", "10s", "status"])
            .await
            .ends(0);
    assert!(refused.contains("joining"), "{refused}");
    let told = waiting
        .client_within(Duration::from_secs(3))
        .command(ADD, number(1))
        .await
        .unwrap_err()
        .to_string();
    assert!(told.contains("it is not a member of its cluster yet"), "{told}");
    until("the list has it", async || {
        let listed = member(&cluster, &["list"], 0).await;
        let asks = listed.contains("balsa-3 (") && listed.contains("was refused: ");
        (listed.starts_with("3 voters (desired: 3)") && asks).then_some(())
    })
    .await;

    cluster.nodes[4].start();
    cluster.configure(Setup { replicas: 5, ..setup });
    voters(&cluster, &FIVE).await;
    cluster.ready().await;
    load.goes_on(100).await;

    // While two voters are down, no node is removed: the rest would be no majority.
    member(&cluster, &["transfer-leader", "balsa-4"], 0).await;
    for at in [0, 1] {
        cluster.nodes[at].kill().await;
    }
    cluster.configure(Setup { replicas: 1, ..setup });
    let why = "balsa-4 cannot be removed yet (desired nodes: 1): there would be no majority: only \
               2 of 4 voters would be available (balsa-0 does not answer, balsa-1 does not answer)";
    until("status says why no node is removed", async || {
        let warnings = cluster.nodes[2].status().await?.warnings;
        warnings.iter().any(|one| one.contains(why)).then_some(())
    })
    .await;
    let members = cluster.nodes[2].client().members().await.unwrap().members;
    assert!(members.len() == 5 && members.iter().all(|member| member.voter), "{members:?}");
    // A stall may have caused another election.
    let leads = cluster.leader().await == 4;
    let said = cluster.nodes[4].log().len();
    cluster.configure(Setup { replicas: 3, ..setup });
    for at in [0, 1] {
        cluster.nodes[at].start();
    }
    voters(&cluster, &THREE).await;
    if leads {
        cluster.nodes[4]
            .says(said, "transferring leadership from this node: it is to be removed")
            .await;
    }
    for at in [3, 4] {
        assert_eq!(cluster.nodes[at].exited().await.code(), Some(6));
        assert!(cluster.nodes[at].log().contains("this node was removed from its cluster"));
    }
    load.goes_on(100).await;

    // With that data they stay out, and say why again.
    calm("there should be no election", async || {
        let (said, before) = (cluster.nodes[4].log().len(), cluster.term().await);
        cluster.nodes[4].start();
        assert_eq!(cluster.nodes[4].exited().await.code(), Some(6));
        assert!(cluster.nodes[4].log()[said..].contains("this node was removed from its cluster"));
        load.goes_on(50).await;
        (before, cluster.term().await)
    })
    .await;

    // Once they are wanted again, they join as new members. One earlier copy would fill the disk.
    let earlier = cluster.nodes[4].data_dir.join("removed-0000000000000001");
    fs::create_dir(&earlier).unwrap();
    cluster.configure(Setup { replicas: 5, ..setup });
    cluster.nodes[3..].iter_mut().for_each(Node::start);
    let again = voters(&cluster, &FIVE).await;
    for node in &cluster.nodes[3..] {
        let old = id_of(&members, &node.name);
        assert_ne!(id_of(&again, &node.name), old);
        assert!(node.data_dir.join(format!("removed-{old:016x}/node.meta")).exists());
    }
    assert!(!earlier.exists());

    let tally = load.stop().await;
    tally.assert_kept(&cluster, VALUE_BYTES).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operators_change_members_and_the_leader_unless_it_is_unsafe() {
    let mut cluster = Cluster::start(Setup { spare: 1, ..Setup::default() }).await;
    let to = cluster.follower().await;
    let name = cluster.nodes[to].name.clone();
    calm("the one that was named should lead", async || {
        let done = member(&cluster, &["transfer-leader", &name], 0).await;
        // If it took longer than the leader waits for it, the next attempt finds it leading.
        assert!(
            [format!("{name} leads now\n"), format!("{name} leads\n")].contains(&done),
            "{done}"
        );
        (to as u64, cluster.leader().await as u64)
    })
    .await;
    calm("another node should lead", async || {
        let leads = cluster.leader().await;
        member(&cluster, &["transfer-leader"], 0).await;
        (1, u64::from(cluster.leader().await != leads))
    })
    .await;

    // A fourth node, added by an operator: `replicas` neither promotes nor removes it.
    let refused = member(&cluster, &["add", "balsa-3"], 5).await;
    assert!(refused.contains("balsa-3 has not asked to join; start it first"), "{refused}");
    let refused = member(&cluster, &["add", "balsa-1"], 5).await;
    assert!(refused.contains("balsa-1 is one of the desired nodes"), "{refused}");
    cluster.nodes[3].start();
    cluster.nodes[3].says(0, "add the node with `balsa member add balsa-3`").await;
    let done = member(&cluster, &["add", "balsa-3"], 0).await;
    assert!(done.contains("is a learner now"), "{done}");
    let refused = member(&cluster, &["transfer-leader", "balsa-3"], 5).await;
    assert!(
        refused.contains("balsa-3 cannot lead: it is a learner; promote it first"),
        "{refused}"
    );
    until("the learner serves", async || {
        let client = cluster.nodes[3].client();
        client
            .status()
            .await
            .ok()?
            .nodes
            .iter()
            .any(|node| node.name == "balsa-3" && node.role == "learner")
            .then_some(())
    })
    .await;
    until("it has caught up", async || {
        (cluster.balsa(&["member", "promote", "balsa-3"]).await.code == 0).then_some(())
    })
    .await;
    let four = voters(&cluster, &["balsa-0", "balsa-1", "balsa-2", "balsa-3"]).await;
    let again = member(&cluster, &["promote", "balsa-3"], 0).await;
    assert!(again.contains("is a voter now"), "a request may be repeated: {again}");
    assert_eq!(
        cluster.balsa(&["-o", "json", "member", "list"]).await.json()["members"][3]["pinned"],
        true
    );

    // The one that leads can be removed too.
    member(&cluster, &["transfer-leader", "balsa-3"], 0).await;
    let done = member(&cluster, &["remove", "balsa-3"], 0).await;
    assert!(done.contains("is removed"), "{done}");
    assert_eq!(cluster.nodes[3].exited().await.code(), Some(6));
    voters(&cluster, &THREE).await;
    // The attempt of a client that has lost that answer.
    let (kind, name, id) = (Kind::Remove.into(), "balsa-3".into(), id_of(&four, "balsa-3"));
    let again = MemberChange { kind, name, id, yes: false };
    until("the removal succeeds again", async || {
        operator(&cluster.nodes[0]).await.ok()?.change_member(again.clone()).await.ok()
    })
    .await;

    let refused = member(&cluster, &["remove", "balsa-7"], 5).await;
    assert!(
        refused.contains("balsa-7 is not a member; the members are balsa-0, balsa-1, balsa-2"),
        "{refused}"
    );
    let refused = member(&cluster, &["remove", "balsa-2"], 5).await;
    assert!(
        refused.contains("lower `replicas`") && refused.contains("A lost volume needs no removal"),
        "{refused}"
    );
    let leader = cluster.leader().await;
    let [dead, other] = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.nodes[dead].kill().await;
    let other = cluster.nodes[other].name.clone();
    let refused = member(&cluster, &["remove", &other, "--yes"], 5).await;
    let why = "there would be no majority: only 1 of 2 voters would be available";
    assert!(
        refused.contains(why),
        "at once, although the dead node answered a moment ago: {refused}"
    );
    // The dead node can be removed, and then the next, down to the last.
    let dead = cluster.nodes[dead].name.clone();
    member(&cluster, &["remove", &dead, "--yes"], 0).await;
    member(&cluster, &["remove", &other, "--yes"], 0).await;
    let last = cluster.nodes[leader].name.clone();
    let refused = member(&cluster, &["remove", &last, "--yes"], 5).await;
    assert!(refused.contains("it is the last voter"), "{refused}");
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_copies_of_a_volume_do_no_harm() {
    let mut cluster = Cluster::start(Setup { hostile: true, ..Setup::default() }).await;
    let load = Load::start(&cluster, CLIENTS, VALUE_BYTES);
    load.goes_on(100).await;
    let victim = cluster.follower().await;
    let (data, name) = (cluster.nodes[victim].data_dir.clone(), cluster.nodes[victim].name.clone());
    let [old, new] = ["old", "new"].map(|name| cluster.dir().join(name));
    cluster.nodes[victim].kill().await;
    fs::rename(&data, &old).unwrap();
    cluster.nodes[victim].start();
    cluster.ready().await;
    let members = voters(&cluster, &THREE).await;

    // It has missed the change, and learns of it from its peers.
    cluster.nodes[victim].kill().await;
    fs::rename(&data, &new).unwrap();
    fs::rename(&old, &data).unwrap();
    let said = cluster.nodes[victim].log().len();
    cluster.nodes[victim].start();
    assert_eq!(cluster.nodes[victim].exited().await.code(), Some(6));
    let log = cluster.nodes[victim].log();
    assert!(log[said..].contains("ERROR this node was removed from its cluster"), "{log}");
    load.goes_on(50).await;

    cluster.nodes[victim].lose_volume();
    fs::rename(&new, &data).unwrap();
    cluster.nodes[victim].start();
    cluster.ready().await;
    assert_eq!(id_of(&voters(&cluster, &THREE).await, &name), id_of(&members, &name));
    let tally = load.stop().await;
    tally.assert_kept(&cluster, VALUE_BYTES).await;
    let follower = cluster.follower().await;
    a_volume_is_put_back(&mut cluster, follower).await;
}

/// A volume that is put back in an older state must not end the other nodes.
async fn a_volume_is_put_back(cluster: &mut Cluster, victim: usize) {
    let (data, copy) = (cluster.nodes[victim].data_dir.clone(), cluster.dir().join("copy"));
    assert!(cluster.nodes[victim].terminate().await.success());
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    cluster.nodes[victim].start();
    cluster.ready().await;
    cluster.client().command(ADD, number(1)).await.unwrap();
    cluster.assert_same_state().await;
    cluster.nodes[victim].kill().await;
    cluster.nodes[victim].lose_volume();
    fs::rename(&copy, &data).unwrap();
    cluster.nodes[victim].start();
    cluster.ready().await;
    cluster.client().command(ADD, number(1)).await.unwrap();
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_node_is_replaced_by_a_snapshot_though_the_leader_dies_at_each_step() {
    let raft = "snapshot_log_bytes = \"1 MiB\"\nkeep_log_bytes = 0\n";
    let mut cluster =
        Cluster::start(Setup { hostile: true, raft: Some(raft), ..Setup::default() }).await;
    let load = Load::start(&cluster, CLIENTS, LARGE_VALUE_BYTES);
    until("the log is trimmed", async || {
        cluster.running().all(|node| node.trims_above(1) >= 1).then_some(())
    })
    .await;
    let mut before = voters(&cluster, &THREE).await;
    for step in ["admitted as a learner", "promoting to voter", "promoted to voter"] {
        let leader = cluster.leader().await;
        let victim = (leader + 1) % 3;
        cluster.nodes[victim].kill().await;
        cluster.nodes[victim].lose_volume();
        let said = cluster.said();
        cluster.nodes[victim].start();
        let leader = cluster.one_says(&said, step).await;
        cluster.nodes[leader].kill().await;
        cluster.nodes[leader].start();
        cluster.ready().await;
        let after = voters(&cluster, &THREE).await;
        for (at, name) in THREE.iter().enumerate() {
            let same = id_of(&before, name) == id_of(&after, name);
            assert_eq!(same, at != victim, "only {} has a new id", THREE[victim]);
        }
        before = after;
        let log = cluster.nodes[victim].log();
        assert!(log[said[victim]..].contains("receiving a snapshot"), "the log was not trimmed");
        load.goes_on(50).await;
    }
    let tally = load.stop().await;
    tally.assert_kept(&cluster, LARGE_VALUE_BYTES).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_changes_while_a_lost_node_is_replaced() {
    let first = Abacus::default().wasm();
    let mut cluster = Cluster::start(files(&[file(&first)])).await;
    let recorders = Recorders::start(&cluster, Mode::Retrying, 4, 0).await;
    for (version, joins_first) in [("0.2.0", false), ("0.3.0", true)] {
        recorders.go_on(50).await;
        let wasm =
            Abacus { migrate: Migrate::Well, functions: 150, ..Abacus::version(version) }.wasm();
        let lost = cluster.follower().await;
        let (name, said) = (cluster.nodes[lost].name.clone(), cluster.said());
        cluster.nodes[lost].kill().await;
        cluster.nodes[lost].lose_volume();
        if joins_first {
            cluster.nodes[lost].start();
            cluster.one_says(&said, "admitted as a learner").await;
            cluster.put_all("abacus.wasm", &wasm);
        } else {
            // The change waits for a voter that never comes back, and goes on with the one that
            // takes its place.
            cluster.put_all("abacus.wasm", &wasm);
            cluster.one_says(&said, &format!("{name} (it does not answer)")).await;
            cluster.nodes[lost].start();
        }
        activated(&decided(&cluster, "abacus", &wasm, 0).await);
        voters(&cluster, &THREE).await;
        cluster.ready().await;
        assert_eq!(total(&cluster.nodes[lost].client(), "abacus").await.unwrap().version, version);
    }
    recorders.stop().await.assert_kept(&cluster).await;
    cluster.assert_same_state().await;
}

/// The cluster's configuration with other addresses for ordinal 2.
fn elsewhere(cluster: &Cluster) -> String {
    let toml = fs::read_to_string(cluster.dir().join("balsa.toml")).unwrap();
    cluster.exchanged(&toml, [2, ELSEWHERE])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_reached_at_its_new_address() {
    let mut cluster = Cluster::start(Setup { spare: 2, ..Setup::default() }).await;
    let before = voters(&cluster, &THREE).await;
    cluster.nodes[2].kill().await;
    // The others' files have the old one.
    cluster.nodes[2] = cluster.twin(2, &elsewhere(&cluster));
    cluster.nodes[2].start();
    let after = until("the members have its new addresses", async || {
        let members = cluster.nodes[0].client().members().await.ok()?.members;
        (members.len() == 3 && members[2].client_addr == cluster.nodes[2].address())
            .then_some(members)
    })
    .await;
    assert_ne!(after[2].peer_addr, before[2].peer_addr);
    assert_eq!((after[2].id, after[2].voter), (before[2].id, true), "it is the same node");
    cluster.ready().await;

    // It is counted on from there, also by one that starts with the old file.
    for at in 0..2 {
        cluster.nodes[at].kill().await;
        cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
        cluster.nodes[at].start();
        cluster.ready().await;
    }
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_live_nodes_with_one_name_only_one_is_a_member() {
    let mut cluster = Cluster::start(Setup { spare: 2, ..Setup::default() }).await;
    let before = voters(&cluster, &THREE).await;
    // Another balsa-2, which knows the others by their addresses and has some of its own.
    let twin = cluster.twin(2, &elsewhere(&cluster).replace("/data/", "/twin/"));
    cluster.nodes.push(twin);
    cluster.nodes.last_mut().unwrap().start();
    let twin = cluster.nodes.len() - 1;
    cluster.nodes[twin].says(0, "two live nodes of one name: balsa-2 is a member as ").await;
    until("status names both", async || {
        let warnings = cluster.nodes[0].status().await?.warnings;
        warnings
            .iter()
            .any(|one| one.contains("was refused: two live nodes of one name"))
            .then_some(())
    })
    .await;
    let identities = |members: &[ClusterMember]| {
        members
            .iter()
            .map(|member| (member.name.clone(), member.id, member.peer_addr.clone()))
            .collect::<Vec<_>>()
    };
    assert_eq!(identities(&voters(&cluster, &THREE).await), identities(&before));
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);

    // Each time, the node that has just taken the place of the other is frozen.
    let mut pair = [2, twin];
    calm("there should be no election", async || {
        let terms = the_twin_takes_its_place(&mut cluster, pair).await;
        pair.reverse();
        terms
    })
    .await;
}

/// A member is frozen, and another node with its name and an address of its own replaces it. The
/// old one notices when it continues. Returns the terms before and after that.
async fn the_twin_takes_its_place(cluster: &mut Cluster, [old, twin]: [usize; 2]) -> (u64, u64) {
    let before = voters(cluster, &THREE).await;
    if !cluster.nodes[twin].runs() {
        cluster.nodes[twin].lose_volume();
        cluster.nodes[twin].start();
    }
    cluster.nodes[old].freeze();
    let address = until("the twin is the member", async || {
        let members = cluster.nodes[0].client().members().await.ok()?.members;
        let is = members.len() == 3 && members[2].voter && members[2].id != before[2].id;
        is.then(|| members[2].peer_addr.clone())
    })
    .await;
    assert_eq!(address, cluster.nodes[twin].peer_address());
    let (said, term) =
        (cluster.nodes[old].log().len(), cluster.nodes[0].tells_own_status().await.term);
    cluster.nodes[old].thaw();
    assert_eq!(cluster.nodes[old].exited().await.code(), Some(6));
    assert!(cluster.nodes[old].log()[said..].contains("this node was removed from its cluster"));
    until("the twin is ready", async || cluster.nodes[twin].is_ready().await.then_some(())).await;
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
    (term, cluster.nodes[0].tells_own_status().await.term)
}
