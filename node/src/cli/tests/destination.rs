//! A command that was told where to go tries no other address.

use super::*;

/// Runs a command beside a local cluster, which is where it would go by default.
fn beside(local: &FakeCluster, line: &str) -> Ran {
    let addresses = local.endpoints();
    Shell::new(&line.split(' ').collect::<Vec<_>>())
        .file(".balsa/endpoints", addresses.as_bytes())
        .file(".balsa/probes", addresses.as_bytes())
        .run()
}

#[test]
fn the_status_comes_from_the_given_peer_ports_or_socket() {
    let local = FakeCluster::of(1);
    let peers = FakeCluster::of(1);
    let ran = beside(&local, &format!("--peers {} status", peers.endpoints())).exits(Exit::Ok);
    assert!(ran.err.is_empty() && ran.text().contains(&peers.endpoints()), "{}", ran.text());

    for command in ["status", "member list", "module list", "module history"] {
        for flag in ["--peers unix:absent.sock", "--socket absent.sock"] {
            let ran = beside(&local, &format!("{flag} {command} --timeout 50ms"));
            assert!(ran.exits(Exit::Unavailable).err.contains("absent.sock"), "{flag} {command}");
        }
    }
}

#[test]
fn a_command_that_cannot_use_the_given_address_names_the_flag_that_it_needs() {
    let local = FakeCluster::of(1);
    for (commands, needed) in [
        (
            "put a b|get a|delete a|list|watch a|call --list|check|bench|lock a -- true",
            "add --endpoints",
        ),
        ("health", "add --http"),
        ("restore absent|recover|begin-anew", "--data-dir"),
    ] {
        for command in commands.split('|') {
            for flag in ["--peers unix:absent.sock", "--socket absent.sock"] {
                let err = beside(&local, &format!("{flag} {command}")).exits(Exit::Usage).err;
                assert!(err.contains(needed) && !err.contains("warning"), "{command}: {err}");
            }
        }
    }
    beside(&local, "get a").exits(Exit::No);
}

#[test]
fn a_socket_and_peer_ports_conflict_on_either_side_of_the_command() {
    let ran = Shell::new(&["--socket", "a.sock", "status", "--peers", "unix:b.sock"]).run();
    assert!(ran.exits(Exit::Usage).err.contains("cannot be used with --peers"));
}
