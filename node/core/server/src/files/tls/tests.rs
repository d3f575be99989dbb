//! What raises a peer port, and what ends that.

use balsa_tls::create::Authority;
use tempfile::TempDir;

use super::*;
use crate::config::Source;

/// Nothing listens in these tests.
const REACHABLE: &str = "peer_addr = '192.0.2.1:6001'";
const LOCAL: &str = "peer_addr = '127.0.0.1:6001'";

const OFF: &str = "dir = 'tls'\npeers = 'off'";
const OPTIONAL: &str = "dir = 'tls'\npeers = 'optional'";
const REQUIRED: &str = "dir = 'tls'\npeers = 'required'";
const UNSET: &str = "clients = 'off'";

/// The files of a node. Its data directory is the one with `balsa.toml`.
struct Node {
    dir: TempDir,
    peer_addr: &'static str,
}

impl Node {
    fn new(peer_addr: &'static str) -> Self {
        Self { dir: tempfile::tempdir().unwrap(), peer_addr }
    }

    /// From a backup of a cluster that required TLS.
    fn restored(peer_addr: &'static str) -> Self {
        let node = Self::new(peer_addr);
        fs::write(node.path(FILE), raised_tls_modes(false)).unwrap();
        node
    }

    /// A node that has run with certificates and [`PEERS_REQUIRED`].
    fn provisioned() -> Self {
        let node = Self::new(REACHABLE);
        node.certify();
        fs::write(node.marker(), "").unwrap();
        assert_eq!(node.run(OPTIONAL, None), (Mode::Required, String::new()));
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn marker(&self) -> PathBuf {
        self.path("tls").join(PEERS_REQUIRED)
    }

    fn certify(&self) {
        let dir = self.path("tls");
        Authority::open_or_create(&dir, "ca").unwrap().issue_node(&dir, "balsa", &[]).unwrap();
    }

    fn config(&self, tls: &str) -> Config {
        let path = self.path("balsa.toml");
        fs::write(&path, format!("[node]\n{}\n[tls]\n{tls}\n", self.peer_addr)).unwrap();
        let data_dir = Some(self.dir.path().into());
        Source { path: Some(path), data_dir, ..Source::default() }.load().unwrap()
    }

    /// Starts with these lines in `[tls]`, hears this from the members, and stops. Returns the last
    /// mode of the peer port, and the problems.
    fn run(&self, tls: &str, members: Option<MembersTls>) -> (Mode, String) {
        let config = self.config(tls);
        let (mut ports, _) = Ports::open(&config, false).unwrap();
        ports.members = members;
        let problems = ports.apply(ports.read(&config.tls));
        fs::write(self.path(FILE), serde_json::to_string(&ports.modes).unwrap()).unwrap();
        (ports.peers.mode(), problems.join("\n"))
    }

    fn why_it_does_not_start(&self, tls: &str) -> String {
        Ports::open(&self.config(tls), false).err().expect("it lacks certificates").to_string()
    }
}

#[test]
fn a_secret_that_is_created_again_keeps_the_peer_port_closed() {
    for has_new_ca in [false, true] {
        let node = Node::provisioned();
        fs::remove_file(node.marker()).unwrap();
        if has_new_ca {
            fs::remove_dir_all(node.path("tls")).unwrap();
            node.certify();
        }

        let (mode, problems) = node.run(OPTIONAL, Some(MembersTls::NotRequired));
        assert_eq!(mode, Mode::Required);
        assert!(problems.contains("Add the empty file `peers-required`"), "{problems}");
        assert_eq!(node.run(UNSET, None).0, Mode::Required, "the line is lost for a while");
        assert_eq!(node.run(OPTIONAL, None).0, Mode::Required);
        assert!(required_peer_tls(node.dir.path()));

        fs::write(node.marker(), "").unwrap();
        assert_eq!(node.run(OPTIONAL, None), (Mode::Required, String::new()));
    }
}

#[test]
fn an_empty_node_requires_tls_until_it_learns_that_its_cluster_is_open() {
    for (is_closed, mode) in [(false, Mode::Optional), (true, Mode::Required)] {
        let node = Node::new(REACHABLE);
        node.certify();
        let config = node.config(OPTIONAL);
        let (mut ports, _) = Ports::open(&config, true).unwrap();
        assert_eq!((ports.peers.mode(), ports.is_raised()), (Mode::Required, false));

        assert!(ports.learn(is_closed));
        assert!(!ports.learn(false), "a state that is behind opens nothing");
        assert_eq!(ports.apply(ports.read(&config.tls)), [""; 0]);
        assert_eq!(ports.peers.mode(), mode);
        fs::write(node.path(FILE), serde_json::to_string(&ports.modes).unwrap()).unwrap();
        assert_eq!(node.run(OPTIONAL, None), (mode, String::new()), "after a restart");
    }
}

#[test]
fn a_node_behind_a_local_proxy_is_no_drill() {
    let node = Node::restored("peer_addr = '127.0.0.1:6001'\nadvertise_peer_addr = 'a:6001'");
    assert!(node.why_it_does_not_start(OPTIONAL).ends_with(CREATE_OR_OPT_OUT));
}

#[test]
fn a_raised_port_turns_tls_off_once_no_member_requires_it() {
    let node = Node::provisioned();
    let (mode, problems) = node.run(OFF, Some(MembersTls::NotRequired));
    assert_eq!(mode, Mode::Required);
    assert!(problems.contains("first remove the file `peers-required`"), "{problems}");

    fs::remove_file(node.marker()).unwrap();
    for members in [None, Some(MembersTls::Raised), Some(MembersTls::MayBeRequired)] {
        assert_eq!(node.run(OFF, members).0, Mode::Optional, "{members:?}");
    }
    assert_eq!(node.run(OFF, Some(MembersTls::NotRequired)), (Mode::Off, String::new()));
    assert!(!required_peer_tls(node.dir.path()));
    assert_eq!(node.run(OPTIONAL, None), (Mode::Optional, String::new()), "nothing is remembered");
}

#[test]
fn a_new_node_follows_only_a_raised_member_and_only_with_certificates() {
    let node = Node::new(REACHABLE);
    assert_eq!(node.run(OPTIONAL, Some(MembersTls::Raised)).0, Mode::Off);
    node.certify();
    assert_eq!(node.run(OFF, Some(MembersTls::Raised)).0, Mode::Off);
    assert_eq!(node.run(OPTIONAL, Some(MembersTls::MayBeRequired)).0, Mode::Optional);
    assert_eq!(node.run(OPTIONAL, Some(MembersTls::Raised)).0, Mode::Required);
    assert_eq!(node.run(OPTIONAL, None).0, Mode::Required);
}

#[test]
fn a_node_without_its_certificates_names_both_ways_out_and_both_work() {
    let lost = || {
        let node = Node::provisioned();
        fs::remove_dir_all(node.path("tls")).unwrap();
        node
    };
    for new_node in [lost, || Node::restored(REACHABLE)] {
        let node = new_node();
        for tls in [OPTIONAL, UNSET] {
            let why = node.why_it_does_not_start(tls);
            assert!(why.ends_with(CREATE_OR_OPT_OUT), "{why}");
        }
        node.certify();
        assert_eq!(node.run(OPTIONAL, None).0, Mode::Required);

        let opted_out = new_node().run(OFF, Some(MembersTls::NotRequired));
        assert_eq!(opted_out, (Mode::Off, String::new()));
    }

    let why = Node::new(REACHABLE).why_it_does_not_start(REQUIRED);
    assert!(why.contains("tls/tls.crt") && why.ends_with(CREATE_OR_RELAX), "{why}");
}

#[test]
fn a_drill_on_loopback_needs_no_certificates_and_keeps_the_mode_for_later() {
    let mut node = Node::restored(LOCAL);
    for tls in ["", UNSET, OPTIONAL] {
        assert_eq!(node.run(tls, None), (Mode::Off, String::new()), "{tls}");
    }
    assert!(required_peer_tls(node.dir.path()));

    node.peer_addr = REACHABLE;
    assert!(node.why_it_does_not_start(OPTIONAL).ends_with(CREATE_OR_OPT_OUT));
    node.peer_addr = LOCAL;
    node.certify();
    assert_eq!(node.run(OPTIONAL, None).0, Mode::Required);
}

#[test]
fn after_a_restore_a_line_that_says_required_is_relaxed_as_always() {
    let node = Node::restored(REACHABLE);
    node.certify();
    assert_eq!(node.run(REQUIRED, None), (Mode::Required, String::new()));
    assert_eq!(node.run(OFF, Some(MembersTls::NotRequired)).0, Mode::Required);
    assert_eq!(node.run(OPTIONAL, None), (Mode::Optional, String::new()));
}

#[test]
fn the_modes_of_an_unfinished_restore_do_not_block_the_next_one() {
    let node = Node::restored(REACHABLE);
    fs::create_dir(node.path(meta::RESTORING)).unwrap();
    assert!(tls_to_peers(&node.config(OPTIONAL)).is_ok());
}
