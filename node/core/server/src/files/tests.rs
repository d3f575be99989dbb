use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::symlink;
use std::path::Path;

use balsa_protocol::ids::ModuleHash;
use balsa_tls::Mode;
use balsa_tls::create::Authority;
use parking_lot::Mutex;
use tempfile::TempDir;

use super::*;
use crate::config::Source;

const ONE: &str = "[[module]]\nname = \"a\"\npath = \"a.wasm\"\n";

/// The embedded module, made different by a custom section.
fn wasm(number: u8) -> Vec<u8> {
    [embedded::KVSTORE, &[0, 3, 1, b'x', number]].concat()
}

struct World {
    dir: TempDir,
    watcher: Watcher,
}

impl World {
    fn new(files: &[(&str, &[u8])]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, bytes)| put(dir.path(), name, bytes));
        let watcher = watcher(dir.path());
        Self { dir, watcher }
    }

    fn put(&self, name: &str, bytes: impl AsRef<[u8]>) {
        put(self.dir.path(), name, bytes.as_ref());
    }

    /// Until nothing is new; returns the numbers of the modules and the problems.
    fn settled(&mut self) -> (Vec<u8>, String) {
        while self.watcher.poll() | self.watcher.poll() {}
        let state = &self.watcher.state;
        let number = |module: &balsa_protocol::admin::ModuleSpec| {
            (0..10).find(|number| module.hash[..] == ModuleHash::of(&wasm(*number)).0).unwrap()
        };
        let problems = state.problems.join("\n");
        let dir = format!("{}/", self.dir.path().display());
        (state.desired.modules.iter().map(number).collect(), problems.replace(&dir, ""))
    }
}

/// Replaces a file in one step.
fn put(dir: &Path, name: &str, bytes: &[u8]) {
    fs::write(dir.join("draft"), bytes).unwrap();
    fs::rename(dir.join("draft"), dir.join(name)).unwrap();
}

fn config(dir: &Path) -> Config {
    Source { path: Some(dir.join("balsa.toml")), ..Source::default() }.load().unwrap()
}

fn watcher(dir: &Path) -> Watcher {
    let mut config = config(dir);
    let security = Security::open(&mut config, false).unwrap();
    Watcher::new(config, security)
}

#[test]
fn a_change_is_read_when_two_polls_agree() {
    let mut world = World::new(&[("balsa.toml", ONE.as_bytes()), ("a.wasm", &wasm(1))]);
    assert_eq!(world.settled(), (vec![1], String::new()));
    let before = world.watcher.state.desired.clone();
    world.put("a.wasm", wasm(2));
    assert!(!world.watcher.poll(), "it may still be written to");
    assert!(world.watcher.poll());
    let state = &world.watcher.state;
    assert_eq!(state.bytes(ModuleHash::of(&wasm(2))).unwrap(), wasm(2));
    assert_eq!(state.desired.sequence, before.sequence + 1);
    world.put("a.wasm", wasm(1));
    assert_eq!(world.settled().0, [1]);
    assert_eq!(world.watcher.state.desired.hash, before.hash);
}

#[test]
fn invalid_files_leave_the_desired_state_unchanged() {
    let mut world = World::new(&[("balsa.toml", ONE.as_bytes()), ("a.wasm", &wasm(1))]);
    let mut file = File::create(world.dir.path().join("a.wasm")).unwrap();
    let (new, half) = (wasm(2), embedded::KVSTORE.len() / 2);
    file.write_all(&new[..half]).unwrap();
    let (modules, problems) = world.settled();
    assert!(modules == [1] && problems.starts_with("module file a.wasm is not a module: "));
    file.write_all(&new[half..]).unwrap();
    assert_eq!(world.settled(), (vec![2], String::new()));

    fs::remove_file(world.dir.path().join("a.wasm")).unwrap();
    world.put("balsa.toml", format!("{ONE}[log]\nlevel = \"warn\"\n[cluster]\nreplicas = 3\n"));
    assert_eq!(world.settled(), (vec![2], "module file a.wasm does not exist".into()));
    let state = &world.watcher.state;
    assert_eq!((state.level, state.desired.replicas), (Level::WARN, 3), "the rest is taken");

    world.put("a.wasm", wasm(3));
    world.put("balsa.toml", format!("{ONE}[log]\nlevle = \"info\"\n"));
    let (modules, problems) = world.settled();
    assert!(modules == [2] && problems.starts_with("balsa.toml:5: levle = "), "{problems}");
    world.put("balsa.toml", ONE);
    assert_eq!(world.settled(), (vec![3], String::new()));
}

#[test]
fn a_mistake_delays_only_the_modules_that_the_files_may_change() {
    let files = [("balsa.toml", ONE.as_bytes()), ("a.wasm", &wasm(1)), ("b.wasm", &wasm(2))];
    let (mut world, typo) = (World::new(&files), "[log]\nlevle = 'info'\n");
    for (text, delayed) in [
        (format!("{ONE}{typo}"), ""),
        (ONE.replace("a.wasm", "b.wasm") + typo, "a"),
        (format!("{ONE}config.mode = 'strict'\n{typo}"), "a"),
        (format!("{ONE}confg.mode = 'strict'\n"), "a"),
        (ONE.replace("a.wasm", "missing.wasm"), "a"),
        ("[no toml".into(), "a"),
        (ONE.replace("a.wasm", "b.wasm"), ""),
    ] {
        world.put("balsa.toml", &text);
        world.settled();
        assert_eq!(world.watcher.state.desired.delayed_modules.join(" "), delayed, "{text}");
    }
}

#[test]
fn a_file_that_keeps_changing_delays_modules_and_no_rule() {
    let mut world = World::new(&[("balsa.toml", ONE.as_bytes()), ("a.wasm", &wasm(1))]);
    let before = world.watcher.state.desired.modules.clone();
    world.put("balsa.toml", format!("{ONE}[[allow]]\nwho = [\"cert:a\"]\ncall = [\"*\"]\n"));
    for poll in 0..=UNSETTLED_MAX as usize {
        world.put("a.wasm", &wasm(2)[..100 + poll]);
        world.watcher.poll();
    }
    let desired = &world.watcher.state.desired;
    assert!(desired.policy.is_some() && desired.modules == before);
    world.put("a.wasm", wasm(2));
    assert_eq!(world.settled(), (vec![2], String::new()));
}

#[test]
fn a_node_without_its_module_file_has_no_desired_state() {
    let mut world = World::new(&[("balsa.toml", ONE.as_bytes())]);
    assert_eq!(world.settled(), (vec![], "module file a.wasm does not exist".into()));
    assert!(!world.watcher.state.is_known());
    world.put("a.wasm", wasm(1));
    assert_eq!(world.settled().0, [1]);
    world.put("balsa.toml", "");
    while world.watcher.poll() | world.watcher.poll() {}
    assert_eq!(world.watcher.state.desired.modules[0].name, embedded::NAME);
    let hash = ModuleHash::of(embedded::KVSTORE);
    assert_eq!(world.watcher.state.bytes(hash).unwrap(), embedded::KVSTORE);
}

#[test]
fn unreadable_files_are_read_again_later_or_when_they_change() {
    let mut world = World::new(&[("balsa.toml", ONE.as_bytes())]);
    let path = world.dir.path().join("a.wasm");
    fs::create_dir(&path).unwrap();
    let (_, problems) = world.settled();
    assert!(problems.starts_with("module file a.wasm cannot be read: "), "{problems}");
    assert!(world.watcher.read_at.unwrap() > Instant::now());
    fs::remove_dir(&path).unwrap();
    world.put("a.wasm", wasm(1));
    assert_eq!(world.settled(), (vec![1], String::new()));
}

/// As the kubelet replaces a volume: a new directory, and a link that is turned to it.
#[test]
fn a_replaced_directory_is_read_as_a_whole() {
    let dir = tempfile::tempdir().unwrap();
    let turn = |generation: u8, toml: &str| {
        let data = dir.path().join(format!("..{generation}"));
        fs::create_dir(&data).unwrap();
        put(&data, "balsa.toml", toml.as_bytes());
        put(&data, "a.wasm", &wasm(generation));
        symlink(&data, dir.path().join("..tmp")).unwrap();
        fs::rename(dir.path().join("..tmp"), dir.path().join("..data")).unwrap();
    };
    turn(1, ONE);
    for name in ["balsa.toml", "a.wasm"] {
        symlink(Path::new("..data").join(name), dir.path().join(name)).unwrap();
    }
    let mut world = World { dir: tempfile::tempdir().unwrap(), watcher: watcher(dir.path()) };
    let sequence = world.watcher.state.desired.sequence;
    turn(2, &format!("{ONE}[limits]\nquery_fuel = 1000000\n"));
    assert_eq!(world.settled().0, [2]);
    let desired = &world.watcher.state.desired;
    assert_eq!(desired.limits.as_ref().unwrap().query_fuel, 1_000_000);
    assert_eq!(desired.sequence, sequence + 1, "both in one step");
}

#[test]
fn certificates_are_used_once_they_fit() {
    let toml = |mode: &str| format!("{ONE}[tls]\ndir = \"tls\"\npeers = \"{mode}\"\n");
    let optional = toml("optional");
    let mut world = World::new(&[("balsa.toml", optional.as_bytes()), ("a.wasm", &wasm(1))]);
    let tls = world.watcher.security.peers.clone();
    let mode = || tls.mode();
    assert_eq!((world.settled().1, mode()), (String::new(), Mode::Off), "there are no files yet");
    world.put("balsa.toml", toml("required"));
    let (_, problems) = world.settled();
    assert!(problems.starts_with("the certificates are not used: tls/tls.crt: "), "{problems}");
    assert_eq!(mode(), Mode::Required, "it serves nobody");

    let dir = world.dir.path().join("tls");
    let authority = Authority::open_or_create(&dir, "test").unwrap();
    authority.issue_node(&dir, "balsa", &[]).unwrap();
    assert_eq!((world.settled().1, mode()), (String::new(), Mode::Required));
    let first = tls.certificates().unwrap();
    world.put("tls/tls.key", "half a key");
    let (_, problems) = world.settled();
    assert!(problems.starts_with("the certificates are not used: tls/tls.key "), "{problems}");
    assert!(Arc::ptr_eq(&first, &tls.certificates().unwrap()));
    authority.issue_node(&dir, "balsa", &[]).unwrap();
    assert_eq!(world.settled().1, "");
    assert!(!Arc::ptr_eq(&first, &tls.certificates().unwrap()));
}

#[test]
fn suites_of_tls_1_2_are_reloaded_for_the_client_port_alone() {
    let with = |suite| format!("{ONE}[tls]\nclients_tls12_suites = [\"{suite}\"]\n");
    let weak = Source::default().parse(&with("TLS_RSA_WITH_RC4_128_SHA")).map(drop).unwrap_err();
    assert!(weak.to_string().contains("is not one of the suites TLS_ECDHE_"), "{weak}");
    let mut world = World::new(&[("balsa.toml", ONE.as_bytes()), ("a.wasm", &wasm(1))]);
    let Security { clients, peers, .. } = world.watcher.security.clone();
    let outdated = [clients.outdated(), peers.outdated()];
    for text in [with("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"), ONE.into()] {
        world.put("balsa.toml", text);
        assert_eq!(world.settled().1, "");
    }
    assert_eq!(outdated.map(|it| it.is_cancelled()), [true, false]);
}

#[test]
fn the_client_port_can_have_its_own_certificate_and_ca() {
    const NODE: &str = "spiffe://balsa/node";
    const OWN: &str = "[[allow]]\nwho = ['*']\ncall = ['*']\n\
                       [tls]\nclients = \"required\"\nclients_cert = \"pki/tls.crt\"\n\
                       clients_key = \"pki/tls.key\"\nclients_ca = \"pki/ca.crt\"\n";
    let half = Source::default().parse("[tls]\nclients_ca = \"ca.crt\"").map(drop).unwrap_err();
    assert!(half.to_string().contains("set all of tls.clients_cert"), "{half}");
    let mut world = World::new(&[("balsa.toml", ONE.as_bytes()), ("a.wasm", &wasm(1))]);
    let (root, Security { clients, peers, .. }) =
        (world.dir.path().to_owned(), world.watcher.security.clone());
    let issue = |name| {
        let dir = root.join(name);
        Authority::open_or_create(&dir, name).unwrap().issue_node(&dir, "balsa", &[]).unwrap();
    };
    world.put("balsa.toml", format!("{ONE}{OWN}"));
    assert!(
        Security::open(&mut config(&root), false).is_err(),
        "a node does not start without the files"
    );
    issue("pki");
    assert!(Security::open(&mut config(&root), false).is_ok());
    assert_eq!((world.settled().1, clients.mode()), (String::new(), Mode::Required));
    assert!(peers.certificates().is_none());

    issue("tls");
    world.put("balsa.toml", format!("{ONE}{OWN}dir = \"tls\"\npeers = \"required\"\n"));
    assert_eq!(world.settled().1, "");
    assert!(peers.is_node(NODE) && !clients.is_node(NODE));
    let first = clients.certificates().unwrap();
    issue("pki");
    assert_eq!(world.settled().1, "");
    assert!(!Arc::ptr_eq(&first, &clients.certificates().unwrap()));

    let outdated = [&clients, &peers].map(|port| port.outdated());
    world.put("pki/tls.key", "");
    world.put("pki/ca.crt", fs::read(root.join("tls/ca.crt")).unwrap());
    assert!(world.settled().1.starts_with("the certificates for clients are not used: pki/"));
    assert_eq!(outdated.map(|it| it.is_cancelled()), [true, false], "its old CA is revoked");

    world.put("balsa.toml", ONE);
    world.settled();
    assert!(clients.mode() == Mode::Required && !clients.is_node(NODE), "[tls] was lost");
}

#[test]
fn a_ca_is_removed_although_the_key_beside_it_is_broken() {
    let mut world = World::new(&[("balsa.toml", ONE.as_bytes()), ("a.wasm", &wasm(1))]);
    let [own, other] = ["tls", "other"].map(|name| {
        let dir = world.dir.path().join(name);
        Authority::open_or_create(&dir, name).unwrap().issue_node(&dir, "balsa", &[]).unwrap();
        fs::read(dir.join("ca.crt")).unwrap()
    });
    world.put("tls/ca.crt", [&own[..], &other].concat());
    world.put("balsa.toml", format!("{ONE}[tls]\ndir = \"tls\"\npeers = \"required\"\n"));
    world.settled();
    let outdated = world.watcher.security.peers.outdated();
    world.put("tls/tls.key", "");
    assert!(!world.settled().1.is_empty() && !outdated.is_cancelled());
    world.put("tls/ca.crt", own);
    assert!(!world.settled().1.is_empty() && outdated.is_cancelled());
}

#[test]
fn a_node_does_not_start_if_its_last_tls_modes_cannot_be_read() {
    let dir = tempfile::tempdir().unwrap();
    put(dir.path(), "balsa.toml", b"[node]\ndata_dir = \".\"\n");
    put(dir.path(), "tls-modes", br#"{"clients":"requirf"#);
    let error = Security::open(&mut config(dir.path()), false).err().expect("it is damaged");
    assert!(error.to_string().contains("tls-modes: the last TLS modes cannot be read"), "{error}");
}

#[test]
fn a_node_that_requires_certificates_does_not_start_without_them() {
    let dir = tempfile::tempdir().unwrap();
    put(dir.path(), "balsa.toml", b"[tls]\ndir = \"tls\"\nclients = \"required\"\n");
    let error = Security::open(&mut config(dir.path()), false).err().expect("there are no files");
    assert!(error.to_string().contains("tls/tls.crt"), "{error}");
}

#[tokio::test]
async fn a_running_node_follows_its_file() {
    let dir = tempfile::tempdir().unwrap();
    put(dir.path(), "balsa.toml", b"");
    let levels = Arc::new(Mutex::new(Vec::new()));
    let heard = Arc::clone(&levels);
    let on_level = move |level| heard.lock().push(level);
    let mut files =
        watch(config(dir.path()), Security::default(), None, &Fatal::default(), on_level);
    for text in ["[log]\nformat = \"json\"\nlevel = \"debug\"\n", "[log]\nlevel = \"debug\"\n"] {
        put(dir.path(), "balsa.toml", text.as_bytes());
        let restart = text.contains("json");
        let changed = files.wait_for(|state| state.restart_for.is_empty() != restart);
        tokio::time::timeout(Duration::from_secs(60), changed).await.unwrap().unwrap();
    }
    assert_eq!(*levels.lock(), [Level::DEBUG]);
}

#[test]
fn a_secret_is_reloaded_and_a_half_edited_file_changes_no_target() {
    let mail = "[[target]]\nname = \"mail\"\nmodules = [\"a\"]\nurl = \"http://127.0.0.1:1\"\n";
    let text = format!("{ONE}{mail}bearer_file = \"token\"\n");
    let mut world = World::new(&[
        ("balsa.toml", text.as_bytes()),
        ("a.wasm", &wasm(1)),
        ("token", b"first-token"),
    ]);
    let endpoint = |world: &World| world.watcher.state.targets["mail"].clone();
    let targets = |world: &World| world.watcher.state.desired.policy.clone().unwrap().targets;
    let (first, desired) = (endpoint(&world).unwrap(), targets(&world));
    for half in [&text[..text.len() - 3], &text.replace("url", "ur"), &format!("{text}[[allow]]")] {
        world.put("balsa.toml", half);
        assert_ne!(world.settled().1, "");
        assert!(Arc::ptr_eq(&first, &endpoint(&world).unwrap()) && targets(&world) == desired);
    }
    world.put("balsa.toml", text.replace("[\"a\"]", "[]") + "[log]\nlevle = 1");
    assert!(world.settled().1.contains("levle") && targets(&world)[0].modules.is_empty());
    world.put("balsa.toml", text);
    world.put("token", "");
    world.put("a.wasm", wasm(2));
    let problem = "this node cannot send to the [[target]] \"mail\": its `bearer_file` is empty";
    assert_eq!(world.settled(), (vec![2], problem.into()));
    assert!(endpoint(&world).is_err() && targets(&world) == desired);
    assert_eq!(check(&world.watcher.config), Err(problem.into()));
    world.put("token", "second-token");
    assert_eq!(world.settled().1, "");
    assert_ne!(endpoint(&world).unwrap(), first);
    assert!(!format!("{:?}", world.watcher.state.targets).contains("second-token"));
    fs::remove_file(world.dir.path().join("token")).unwrap();
    assert!(check(&world.watcher.config).unwrap()[0].contains("`bearer_file` cannot be read"));
}

#[test]
fn masked_problems_name_file_line_and_key_and_no_value() {
    let issuer = "[[issuer]]\nurl = 'http://127.0.0.1:1'\naudience = 'a'\n";
    let cases = [
        ("SECRET", "balsa.toml:1"),
        ("SECRET = 1", "balsa.toml:1: "),
        ("[SECRET]", "balsa.toml:1: "),
        ("[log]\nlevel = SECRET", "balsa.toml:2: level: not valid"),
        ("[log]\nformat = 'SECRET", "balsa.toml:2: format: not valid"),
        ("[log]\nformat = 'SECRET'", "balsa.toml:2: format: not valid"),
        ("[log]\nformat = 1 # SECRET", "balsa.toml:2: format: "),
        ("[web]\nhosts = 'SECRET'", "balsa.toml:2: hosts: invalid type"),
        ("[web]\norigins = [\n'SECRET']", "balsa.toml:2: origins: not valid"),
        ("[tls]\nkey_password = 'SECRET'", "balsa.toml:2: key_password: unknown field"),
        ("[tls]\ndir = 'SECRET'\npeers = 'required'", "<balsa.toml:2: dir>"),
        ("[node]\nclient_addr = 'SECRET'", "<balsa.toml:2: client_addr>"),
        ("[node]\ndata_dir = 'SECRET'", "<balsa.toml:2: data_dir>"),
        ("[otlp]\nendpoint = '''SECRET\nSECRET'''", "<balsa.toml:2: endpoint>"),
        ("[otlp]\nendpoint = 'http://127.0.0.1:1/SECRET'", "<balsa.toml:2: endpoint>"),
        ("[otlp]\nendpoint = 'http://me:SECRET@127.0.0.1:1'", "<balsa.toml:2: endpoint>"),
        ("[archive]\nurl = 's3://me:SECRET@bucket'", "balsa.toml:2: url: not valid"),
        ("[[module]]\nname = 'a'\npath = 'SECRET'", "<balsa.toml:3: path> does not exist"),
        (&format!("{ONE}config = 'SECRET'"), "balsa.toml:4: config: invalid type"),
        (&format!("{issuer}jwks = 'SECRET'"), "<balsa.toml:4: jwks>"),
        (&format!("{issuer}jwks = 'token'"), "token is not a JSON Web Key Set"),
        ("[[allow]]\nwho = ['token:SECRET']", "<balsa.toml:2: who>"),
        (ONE, "a.wasm does not exist"),
    ];
    for secret in ["Zq8vHUSH", "Zq8v/HUSH+Lp4Rt7KwY1mBc5==", "a \"HUSH\" \\ phrase ü"] {
        for (lines, expected) in cases {
            // With a rule before the edit, an issuer without one is not rejected.
            let rule = b"[[allow]]\nwho = ['*']\ncall = ['*']";
            let mut world = World::new(&[("balsa.toml", rule), ("token", b"\"HUSH\"")]);
            world.put("balsa.toml", lines.replace("SECRET", secret));
            world.watcher.poll();
            world.watcher.poll();
            let FileState { problems, restart_for, mask, .. } = world.watcher.state;
            let shown = mask.apply(&[problems, restart_for].concat().join("\n"));
            assert!(shown.contains(expected) && !shown.contains("HUSH"), "{lines}: {shown}");
        }
    }
}

#[test]
fn a_file_beside_the_certificates_closes_optional_peers() {
    let toml = format!("{ONE}[tls]\ndir = 'tls'\nclients = 'optional'\npeers = 'optional'\n");
    let mut world = World::new(&[("balsa.toml", toml.as_bytes()), ("a.wasm", &wasm(1))]);
    let (root, Security { clients, peers, .. }) =
        (world.dir.path().to_owned(), world.watcher.security.clone());
    let modes = |world: &mut World| {
        assert_eq!(world.settled().1, "");
        (clients.mode(), peers.mode(), world.watcher.state.has_open_peers)
    };
    assert_eq!(modes(&mut world), (Mode::Off, Mode::Off, true));

    let dir = root.join("tls");
    Authority::open_or_create(&dir, "ca").unwrap().issue_node(&dir, "balsa", &[]).unwrap();
    assert_eq!(modes(&mut world), (Mode::Optional, Mode::Optional, true));
    world.put("tls/peers-required", "");
    assert_eq!(modes(&mut world), (Mode::Optional, Mode::Required, false));
    world.put("balsa.toml", &toml);
    assert_eq!(
        modes(&mut world),
        (Mode::Optional, Mode::Required, false),
        "an apply changes nothing"
    );
    assert_eq!(watcher(&root).security.peers.mode(), Mode::Required, "nor does a new volume");

    fs::rename(&dir, root.join("lost")).unwrap();
    assert!(!world.settled().1.is_empty() && peers.mode() == Mode::Required, "nor an accident");
    fs::rename(root.join("lost"), &dir).unwrap();
    assert_eq!(modes(&mut world), (Mode::Optional, Mode::Required, false));
}

#[test]
fn an_edit_that_introduces_half_a_protection_is_rejected_and_an_old_one_stays() {
    let token = format!("[[token]]\nname = 'ci'\nhash = '{}'\n", "5f".repeat(32));
    let rule = "[[allow]]\nwho = ['*']\ncall = ['*']\n";
    let issuer = |url| format!("[[issuer]]\nurl = '{url}'\naudience = 'b'\njwks = 'keys.json'\n");
    let (one, two) = (issuer("a"), issuer("a") + &issuer("z"));
    let keys = crate::api::tests::issuers::key_set().to_string();

    for (before, after, rejected, tokens, issuers) in [
        (String::new(), token.clone(), "the new credentials are rejected", 0, 0),
        (String::new(), one.clone(), "the new credentials are rejected", 0, 0),
        (String::new(), token.clone() + rule, "", 1, 0),
        (token.clone() + rule, token.clone(), "", 1, 0),
        (token.clone(), token.clone() + &one, "", 1, 1),
        (one + rule, two.clone() + rule + &token, "the [[issuer]] z is rejected", 1, 1),
        (two.clone() + rule, two + rule + &token, "", 1, 2),
    ] {
        let files = [("a.wasm", &wasm(1)[..]), ("keys.json", keys.as_bytes())];
        let before = format!("{ONE}{before}");
        let mut world = World::new(&[files[0], files[1], ("balsa.toml", before.as_bytes())]);
        world.put("balsa.toml", format!("{ONE}{after}"));

        let (_, problems) = world.settled();
        assert!(problems.starts_with(rejected), "{after}: {problems}");
        assert_eq!(problems.is_empty(), rejected.is_empty(), "{after}: {problems}");
        let config = &world.watcher.config;
        let used = (config.policy.pb().tokens.len(), config.issuers.len());
        assert_eq!(used, (tokens, issuers), "{after}");
    }
}

#[test]
fn a_typo_does_not_bring_back_the_defaults_of_a_closed_cluster() {
    let issuer = "[[issuer]]\nurl = 'a'\naudience = 'b'\njwks = 'keys.json'\n";
    let toml = format!("{issuer}[[allow]]\nwho = ['module:shop']\ncall = ['*']\n");
    let mut world = World::new(&[("balsa.toml", toml.as_bytes())]);
    world.put("balsa.toml", toml.replace("audience", "audiense").replace("call", "cal"));
    while world.watcher.poll() | world.watcher.poll() {}

    let Config { issuers, policy, .. } = &world.watcher.config;
    assert!(issuers[0].url == "a" && issuers[0].audience.is_empty(), "{issuers:?}");
    let closed = Policy { closed: true, ..policy.pb().clone() };
    let closed = balsa_engine::policy::Policy::from(closed);
    assert!(!closed.may_call("module:shop", "/a.B/Put", balsa_engine::wasm::MethodKind::Command));
}
