use std::fs;

use balsa_engine::state_machine::clamp;
use balsa_engine::testing;
use balsa_protocol::limits::{Replicated, STATE_CACHE_BYTES};

use super::settings::DEFAULTS;
use super::*;

const THREE: &str = "[cluster]\nreplicas = 3\n";

fn load(text: &str) -> Config {
    Source::default().parse(text).unwrap_or_else(|error| panic!("{error}"))
}

fn named(text: &str, name: &str) -> Result<Config, Error> {
    Source { name: Some(name.into()), ..Source::default() }.parse(text)
}

fn refused(text: &str) -> String {
    let source = Source { path: Some("balsa.toml".into()), ..Source::default() };
    source.parse(text).expect_err(text).to_string()
}

fn with_env(name: &str, value: &str) -> Result<Config, Error> {
    Source { env: vec![(name.into(), value.into())], ..Source::default() }.parse("")
}

#[test]
fn without_a_file_it_is_a_cluster_of_one_on_this_host() {
    let config = Source { host_name: Some("laptop".into()), ..Source::default() }.load().unwrap();
    assert_eq!((config.node.name.as_str(), config.cluster.nodes.len()), ("balsa-0", 1));
    assert_eq!(config.node.client_addr.to_string(), "127.0.0.1:6000");
    assert_eq!(config.node.socket, Path::new("balsa-data/balsa-0/balsa.sock"));
    assert_eq!(config.cluster.replicas, None, "a file without replicas changes no membership");
    assert_eq!(config.limits, Replicated::default());
    assert_eq!(config.storage.cache_bytes as u64, STATE_CACHE_BYTES);
    assert_eq!(config.storage.checkpoint_bytes, 32 * MIB);
    assert_eq!(config.warnings(), [""; 0]);
}

#[test]
fn the_cache_grows_with_the_memory() {
    let cache = |memory_bytes, text| {
        let source = Source { memory_bytes, ..Source::default() };
        source.parse(text).unwrap().storage.cache_bytes as u64 / MIB
    };
    assert_eq!([256, 512, 8192].map(|memory| cache(Some(memory * MIB), "")), [64, 64, 1024]);
    assert_eq!(cache(Some(28 * 1024 * MIB), ""), 5 * 1024);
    assert_eq!(cache(Some(8192 * MIB), "[storage]\ncache_bytes = \"32 MiB\""), 32);
    assert!(memory_bytes().unwrap() > 256 * MIB);
}

#[test]
fn checkpoints_grow_with_the_cache_unless_their_size_is_set() {
    let checkpoints = |memory: u64, text| {
        let source = Source { memory_bytes: Some(memory * MIB), ..Source::default() };
        source.parse(text).unwrap().storage.changes_bytes_max() as u64 / MIB
    };
    let sizes = [512, 2048, 4096, 8192, 65_536].map(|memory| checkpoints(memory, ""));
    assert_eq!(sizes, [16, 32, 64, 128, 256]);
    assert_eq!(checkpoints(4096, "storage.cache_bytes = \"1 GiB\""), 128);
    assert_eq!(checkpoints(8192, "storage.checkpoint_bytes = \"32 MiB\""), 32);
}

#[test]
fn a_reserve_that_is_too_small_to_work_in_is_raised() {
    let reserve = |mib: u64| load(&format!("storage.reserve_bytes = \"{mib} MiB\"")).storage;
    assert_eq!([0, 32, 65].map(|mib| reserve(mib).reserve_bytes / MIB), [64, 64, 65]);
}

#[test]
fn a_set_interval_of_checkpoints_is_kept_under_any_load() {
    assert!(load("").storage.adapted.checkpoint_interval);
    assert!(!load("storage.checkpoint_interval_ms = 10000").storage.adapted.checkpoint_interval);
}

#[test]
fn clients_get_a_quarter_of_the_memory_and_only_a_set_age_ends_their_streams() {
    let of = |memory: u64| Source { memory_bytes: Some(memory * MIB), ..Source::default() };
    let clients = |memory| of(memory).parse("").unwrap().node.client_memory_bytes as u64 / MIB;
    assert_eq!([256, 512, 2048, 65_536].map(clients), [128, 128, 512, 2048]);
    assert!(!load("").sets_connection_age());
    assert!(load("[node]\nmax_connection_age_ms = 300000").sets_connection_age());
}

#[test]
fn threads_grow_with_the_cores_as_far_as_the_memory_allows() {
    let threads = |cores, memory: u64, text| {
        let source =
            Source { cores: Some(cores), memory_bytes: Some(memory * MIB), ..Source::default() };
        let node = source.parse(text).unwrap().node;
        (node.client_threads, node.query_threads)
    };
    let defaults = [2, 3, 4, 8, 64].map(|cores| threads(cores, 8192, ""));
    assert_eq!(defaults, [(0, 2), (1, 2), (2, 2), (4, 4), (8, 8)]);
    assert_eq!(threads(64, 512, ""), (2, 2));
    assert_eq!(threads(8, 8192, "[node]\nclient_threads = 0"), (0, 4));
}

#[test]
fn the_bootstrap_hash_covers_the_name_the_addresses_and_the_limits() {
    let hash = |text| load(text).bootstrap_hash();
    let plain = hash("");

    assert_eq!(hash("[limits]\ncommand_fuel = 50000000"), plain, "that is the default");
    for other in [
        "[cluster]\nname = 'other'",
        "[node]\npeer_addr = '127.0.0.1:7001'",
        "[limits]\ncommand_fuel = 60000000",
        "[limits]\nopaque_keys_bytes = '2 GiB'",
    ] {
        assert_ne!(hash(other), plain, "{other}");
    }
}

#[test]
fn one_file_serves_all_nodes() {
    let config = named(THREE, "balsa-2").unwrap();
    assert_eq!((config.node.ordinal, config.node.http_addr.port()), (2, 6280));
    assert_eq!(config.cluster.nodes[1].member.peer_addr, "127.0.0.1:6101");
    assert_eq!(config.bootstrap_hash(), named(THREE, "balsa-0").unwrap().bootstrap_hash());
    assert_ne!(config.bootstrap_hash(), load("[cluster]\nreplicas = 5").bootstrap_hash());
    let beyond = named(THREE, "balsa-4").unwrap();
    assert_eq!((beyond.node.client_addr.port(), beyond.cluster.nodes.len()), (6400, 3));
    assert_eq!(beyond.cluster.beyond[1], beyond.node.member);
    let listed = "client_addr = [\"10.0.0.7:1\", \"10.0.0.5:1\"]\n\
                  peer_addr = [\"10.0.0.7:2\", \"10.0.0.5:2\"]";
    let listed = load(&format!("[cluster]\nreplicas = 2\n[node]\n{listed}"));
    assert_eq!(listed.cluster.nodes[1].member.client_addr, "10.0.0.5:1");
    assert!(listed.cluster.beyond.is_empty());
}

#[test]
fn addresses_paths_and_names_can_have_arithmetic() {
    let text = "[cluster]\nreplicas = 3\nnode_name = \"db{ordinal + 1}\"\n\
                [node]\ndata_dir = \"/disk{2 * ordinal}\"\n\
                client_addr = \"10.0.0.{10 + ordinal}:6000\"\n\
                peer_addr = \"127.0.0.1:{65001 + 100 * ordinal}\"";
    let config = named(text, "db3").unwrap();
    assert_eq!(config.node.client_addr.to_string(), "10.0.0.12:6000");
    assert_eq!(config.node.data_dir, Path::new("/disk4"));
    assert_eq!(config.cluster.nodes[1].member.peer_addr, "127.0.0.1:65101");
    assert_eq!(config.cluster.beyond.len(), 3, "further ports would be out of range");
}

#[test]
fn arguments_override_the_environment_which_overrides_the_file() {
    let mut source = Source {
        path: Some("/etc/balsa/balsa.toml".into()),
        env: [("BALSA_LOG__LEVEL", "debug"), ("BALSA_RAFT__HEARTBEAT_INTERVAL_MS", "100")]
            .map(|(name, value)| (name.into(), value.into()))
            .to_vec(),
        ..Source::default()
    };
    let file = "[log]\nlevel = \"warn\"\n[node]\ndata_dir = \"data\"";
    let config = source.parse(file).unwrap();
    assert_eq!(config.log.level, tracing::Level::DEBUG);
    assert_eq!(config.raft.heartbeat_interval_ms, 100);
    assert_eq!(config.node.data_dir, Path::new("/etc/balsa/data"), "beside the file");
    assert_eq!(config.settings.origin("log", "level"), "BALSA_LOG__LEVEL");
    assert_eq!(config.settings.origin("node", "data_dir"), "/etc/balsa/balsa.toml");
    assert_eq!(config.settings.origin("log", "format"), "default");
    source.data_dir = Some("here/{name}".into());
    assert_eq!(source.parse(file).unwrap().node.data_dir, Path::new("here/balsa-0"));
}

#[test]
fn foreign_variables_are_ignored_and_unknown_settings_are_errors() {
    for name in ["BALSA_PORT_6000_TCP__X", "BALSA__X_SERVICE_HOST", "BALSA_ENDPOINTS", "PATH"] {
        with_env(name, "10.0.0.1").unwrap();
    }
    let refused = |name, value| with_env(name, value).unwrap_err().to_string();
    insta::assert_snapshot!(
        refused("BALSA_LOG__LEVLE", "info"),
        @"BALSA_LOG__LEVLE: unknown field `levle`, expected `format` or `level`"
    );
    insta::assert_snapshot!(
        refused("BALSA_NODE__QUERY_THREADS", "many"),
        @"BALSA_NODE__QUERY_THREADS: must be 1 to 64"
    );
    insta::assert_snapshot!(
        refused("BALSA_NODE__QUERY_THREADS", "65"),
        @"BALSA_NODE__QUERY_THREADS: must be 1 to 64"
    );
    insta::assert_snapshot!(
        refused("BALSA_MODULE__PATH", "a.wasm"),
        @"BALSA_MODULE__PATH: invalid type: map, expected a sequence"
    );
    insta::assert_snapshot!(
        refused("BALSA_NODE__DATA_DIR", ""),
        @"BALSA_NODE__DATA_DIR: empty; leave it out or set a value"
    );
}

#[test]
fn an_error_has_the_line_and_the_remedy() {
    insta::assert_snapshot!([
        "[raft\n",
        "[http]\nport = 1",
        "raft = 5",
        "[log]\nlevle = \"info\"",
        "[log]\nlevel = \"loud\"",
        "[log]\nformat = \"xml\"",
        "[node]\nclient_addr = 6000",
        "[storage]\ncache_bytes = \"64 KB\"",
        "[storage]\ncache_bytes = true",
        "[raft]\nheartbeat_interval_ms = 5",
        "[[module]]\nname = \"a\"",
        "[tls]\npeers = \"on\"",
        "[web]\norigins = [\"https://app.example.com/\"]",
        "[[token]]\nname = \"ci\"\nhash = \"5f\"",
        "[[allow]]\nwho = [\"alice\"]",
        "[[allow]]\nwho = [\"*\"]\ncall = [\"Put\"]",
        "[[allow]]\nwho = [\"*\"]\noperate = [\"all\"]",
    ].map(refused).join("\n"), @"
    balsa.toml:1: [raft: unclosed table, expected `]`
    balsa.toml:1: [http]: unknown field `http`, expected one of `node`, `cluster`, `module`, \
        `limits`, `raft`, `storage`, `archive`, `log`, `otlp`, `tls`, `web`, `token`, `user`, \
        `allow`, `issuer`, `target`, `webhook`, `rate`
    balsa.toml:1: raft = 5: invalid type: integer `5`, expected struct Raft
    balsa.toml:2: levle = \"info\": unknown field `levle`, expected `format` or `level`
    balsa.toml:2: level = \"loud\": error parsing level: expected one of \"error\", \"warn\", \
        \"info\", \"debug\", \"trace\", or a number 1-5
    balsa.toml:2: format = \"xml\": unknown variant `xml`, expected `text` or `json`
    balsa.toml:2: client_addr = 6000: expected an address in quotes, or a list with one for each \
        node
    balsa.toml:2: cache_bytes = \"64 KB\": must be 1 MiB to 1 TiB
    balsa.toml:2: cache_bytes = true: must be 1 MiB to 1 TiB, written like \"1.5 GiB\" or \"64 MB\"
    balsa.toml:2: heartbeat_interval_ms = 5: must be 10 to 60000
    the [[module]] \"a\" needs either `path`, or `url` and `sha256`
    balsa.toml:2: peers = \"on\": unknown variant `on`, expected one of `off`, `optional`, \
        `required`
    balsa.toml:2: origins = [\"https://app.example.com/\"]: \"https://app.example.com/\" is not \
        valid; use what browsers send, such as \"https://app.example.com\"
    balsa.toml:3: hash = \"5f\": must be the 64 hex digits that `balsa token new NAME` prints
    balsa.toml:2: who = [\"alice\"]: \"alice\" is not valid; use \"cert:NAME\", \"token:NAME\", \
        \"jwt:SUBJECT\", \"module:NAME\", \"user:NAME\", \"serviceaccount:NAME\", a \
        certificate's URI, or \"*\"
    balsa.toml:3: call = [\"Put\"]: \"Put\" is not valid; use \"package.Service/Method\", \
        \"package.Service/*\", \"queries\", or \"*\"
    balsa.toml:3: operate = [\"all\"]: \"all\" is not valid; use \"backup\", \"modules\", \
        \"members\", \"effects\", \"rows\", or \"*\"
    ");
}

#[test]
fn invalid_combinations_are_errors() {
    insta::assert_snapshot!([
        "[raft]\nheartbeat_interval_ms = 500",
        "[raft]\nelection_timeout_min_ms = 2000",
        "[node]\npeer_addr = \"0.0.0.0:6001\"",
        "[node]\npeer_addr = \"localhost:6001\"",
        "[node]\npeer_addr = \"127.0.0.1:6000\"",
        "[node]\nclient_addr = \"127.0.0.1:{6000 - ordinal}\"",
        "[node]\nclient_addr = \"127.0.0.1:{9999999999 * 9999999999}\"",
        "[cluster]\nreplicas = 3\n[node]\nhttp_addr = \"127.0.0.1:{65000 + 300 * ordinal}\"",
        "[node]\nadvertise_peer_addr = \"{name}:{70000 + ordinal}\"",
        "[node]\nname = \"balsa\"",
        "[cluster]\nnode_name = \"{name}\"",
        "[cluster]\nreplicas = 3\nnode_name = \"balsa\"",
        "[cluster]\nreplicas = 3\n[node]\nhttp_addr = \"127.0.0.1:6080\"",
        "[cluster]\nreplicas = 3\n[node]\nadvertise_client_addr = \"balsa:6000\"",
        "[cluster]\nreplicas = 3\n[node]\npeer_addr = [\"10.0.0.1:6001\"]",
        "[cluster]\nname = \"a b\"",
        "[otlp]\nendpoint = \"https://collector\"",
        "[[module]]\nname = \"a\"\npath = \"a.wasm\"\n[[module]]\nname = \"a\"\npath = \"b.wasm\"",
        "[tls]\npeers = \"optional\"",
        "[[allow]]\nwho = [\"*\"]",
    ].map(refused).join("\n"), @"
    raft.election_timeout_min_ms (500) must be above raft.heartbeat_interval_ms (500)
    raft.election_timeout_max_ms (1000) must be above raft.election_timeout_min_ms (2000)
    node.advertise_peer_addr must be a host and a port that others can connect to, such as \
        \"{name}.balsa-headless:6001\"; it is \"0.0.0.0:6001\" for balsa-0
    node.peer_addr is \"localhost:6001\" for balsa-0; it must be an IP address and a port, such as \
        \"127.0.0.1:6000\"
    127.0.0.1:6000 is used twice, by balsa-0 and balsa-0; addresses that differ between nodes have \
        {ordinal} or {name} in them, or are a list
    node.client_addr is \"127.0.0.1:{6000 - ordinal}\"; {6000 - ordinal} is not valid: braces can \
        have ordinal, name, cluster, or a sum of products such as 6000 + 100 * ordinal
    node.client_addr is \"127.0.0.1:{9999999999 * 9999999999}\"; {9999999999 * 9999999999} is too \
        large for ordinal 0
    node.http_addr is \"127.0.0.1:65600\" for balsa-2; a port is at most 65535
    node.advertise_peer_addr is \"balsa-0:70000\" for balsa-0; a port is at most 65535
    node.name is \"balsa\"; the nodes are called \"balsa-0\", \"balsa-1\", ...: see \
        cluster.node_name and `serve --name`
    cluster.node_name is \"{name}\"; the name cannot be made from {name}
    balsa is used twice, by balsa and balsa; addresses that differ between nodes have {ordinal} or \
        {name} in them, or are a list
    127.0.0.1:6080 is used twice, by balsa-0 and balsa-1; addresses that differ between nodes have \
        {ordinal} or {name} in them, or are a list
    balsa:6000 is used twice, by balsa-0 and balsa-1; addresses that differ between nodes have \
        {ordinal} or {name} in them, or are a list
    node.peer_addr has no address for balsa-1: its list ends after 1
    cluster.node_name gives \"a b-0\"; a name has 1 to 63 letters, digits, `-`, `_` and `.`
    otlp.endpoint is \"https://collector\"; it must be such as \"http://otel-collector:4317\"
    two [[module]] have the name \"a\" or the path \"b.wasm\"
    tls.dir is not set: `clients` and `peers` need a directory with certificates, which `balsa \
        cert create` creates
    the [[allow]] with who = [\"*\"] allows nothing; it needs `who`, and `call`, `operate` or `role`
    ");
}

#[test]
fn probable_mistakes_are_warnings() {
    insta::assert_snapshot!(
        load("[cluster]\nreplicas = 4").warnings().join("\n"),
        @"cluster.replicas is 4, which survives no more failures than 3; use an odd number"
    );
    let module = |name| format!("[[module]]\nname = \"{name}\"\npath = \"a.wasm\"");
    insta::assert_snapshot!(
        load(&module("basket")).warnings().join("\n"),
        @"no [[module]] is called kvstore-wasm, so a new cluster would lack the built-in \
          key/value store"
    );
    assert_eq!(load(&module(embedded::NAME)).warnings(), [""; 0]);
    insta::assert_snapshot!(
        load("[[allow]]\nwho = [\"token:ci\"]\ncall = [\"*\"]").warnings().join("\n"),
        @"[[allow]] names token:ci, but there is no such [[token]]"
    );
}

#[test]
fn a_port_that_others_can_reach_needs_a_tls_mode() {
    let open = "[node]\nclient_addr = \"0.0.0.0:6000\"\nadvertise_client_addr = \"balsa:6000\"\n";
    insta::assert_snapshot!(
        load(open).no_tls_mode().unwrap(),
        @"others can reach node.client_addr (0.0.0.0:6000), and [tls] sets neither `clients` nor \
          `peers`: set both to \"required\", with certificates from `balsa cert create`, or to \
          \"off\" if a firewall restricts the ports"
    );
    assert_eq!(load(&format!("{open}[tls]\nclients = \"off\"")).no_tls_mode(), None);
    assert_eq!(load("").no_tls_mode(), None);
    let half = load(&format!("{open}[tls]\npeers = \"off\"")).warnings();
    assert_eq!(
        half,
        ["others can reach 0.0.0.0:6000, and nothing guards that port of a new cluster: set \
          tls.clients to \"required\", or to \"off\" if a firewall restricts the port"]
    );
}

#[test]
fn a_new_cluster_is_closed_if_others_reach_its_client_port_unless_tls_is_off() {
    let (bound, proxied) = ("client_addr = '0.0.0.0:6000'\n", "advertise_client_addr = 'a:6000'\n");
    for (node, clients, is_closed) in [
        (format!("{bound}{proxied}"), "optional", true),
        (format!("{bound}{proxied}"), "required", true),
        (format!("{bound}{proxied}"), "off", false),
        (proxied.into(), "optional", true),
        ("advertise_client_addr = 'localhost:6000'\n".into(), "required", false),
        (String::new(), "required", false),
    ] {
        let config = load(&format!("[node]\n{node}[tls]\ndir = 'tls'\nclients = {clients:?}"));
        assert_eq!(config.begins_closed(), is_closed, "{node} {clients}");
        assert_eq!(config.half_protections(), [""; 0]);
    }

    let peers = "[node]\npeer_addr = '192.0.2.1:6001'\n[tls]\ndir = 'tls'\npeers = 'optional'";
    assert!(load(peers).half_protections()[0].contains("set tls.peers to"));
}

#[test]
fn callers_have_tokens_rules_and_issuers() {
    let token = format!("[[token]]\nname = \"ci\"\nhash = \"{}\"\n", "5f".repeat(32));
    let teller = "[[allow]]\nwho = [\"token:ci\"]\ncall = [\"a.B/C\"]\nrole = \"teller\"\n";
    let readers = "[[allow]]\nwho = [\"*\"]\ncall = [\"queries\"]\n";
    let issuer = "[[issuer]]\nurl = \"https://a\"\naudience = \"balsa\"\njwks = \"a.json\"\n";
    let source = Source { path: Some("/etc/balsa/balsa.toml".into()), ..Source::default() };
    let config = source.parse(&[&*token, teller, readers, issuer].concat()).unwrap();
    assert_eq!(config.policy.pb().tokens[0].hash[..], [0x5f; 32]);
    assert_eq!(config.policy.roles("token:ci"), ["teller"]);
    assert_eq!(config.issuers[0].jwks, Some("/etc/balsa/a.json".into()));
    let sorted = load(&[readers, teller, &token].concat()).policy;
    assert_eq!(config.policy, sorted, "whatever the order of the sections");
}

#[test]
fn access_rules_above_their_limit_are_an_error() {
    let rule = |bytes| format!("[[allow]]\nwho = [\"*\"]\nrole = \"{}\"", "r".repeat(bytes));
    load(&rule(60 * 1024));
    let error = refused(&rule(64 * 1024));
    assert!(error.ends_with(" bytes; the limit is 65536"), "{error}");
}

#[test]
fn changes_that_need_a_restart_are_listed() {
    let changes = |text| load("").settings.restart_for(&load(text).settings).join("\n");
    let text = "[cluster]\nname = \"other\"\nreplicas = 3\n\
                [log]\nformat = \"json\"\nlevel = \"warn\"\n\
                [limits]\nquery_fuel = 1000000\n[node]\nsocket = \"s\"\n";
    insta::assert_snapshot!(changes(text), @r#"
    cluster.name: "balsa" -> "other" (only for a cluster that is not bootstrapped yet)
    log.format: "text" -> "json"
    node.socket: unset -> "s"
    "#);
    assert_eq!(changes(""), "");
}

#[test]
fn a_file_with_the_settings_of_keys_that_0_6_0_had_keeps_their_meaning() {
    let text = "[limits]\nidempotency_keys = 5000\nidempotency_bytes = '2 MiB'\n\
                opaque_keys_min_ms = 600000\nopaque_keys_bytes = '1 MiB'";
    let [old, plain] = [text, ""].map(|text| Source::default().parse(text).unwrap());
    let expected = Replicated {
        idempotency_keys: 5000,
        idempotency_bytes: 2 << 20,
        idempotency_keep_ms: 600_000,
        opaque_keys_bytes: 1 << 20,
        ..Replicated::default()
    };
    assert_eq!([old.limits, plain.limits], [expected, Replicated::default()]);
    assert!(old.sets_idempotency_keys());
}

/// The defaults as the manual shows them: without the keys that have an effect by being set.
fn reference() -> String {
    let computed = ["cache_bytes", "client_memory_bytes", "data_dir"];
    let keys = computed.into_iter().chain(["max_connection_age_ms", "clients", "peers"]);
    let keys = keys.chain(["client_threads", "query_threads"]);
    let keys = keys.chain(["checkpoint_bytes", "checkpoint_interval_ms"]);
    let keys: Vec<_> = keys.map(|key| format!("{key} = ")).collect();
    let shown = |line: &str| match keys.iter().any(|key| line.starts_with(key)) {
        true => format!("# {}\n", line.replacen("  #", "#", 1)),
        false => format!("{line}\n"),
    };
    DEFAULTS.lines().map(shown).collect()
}

#[test]
fn a_copy_of_the_reference_behaves_like_an_empty_file() {
    let path = Some("/etc/balsa/balsa.toml".into());
    let source = Source { path, memory_bytes: Some(24 << 30), cores: Some(8), ..Source::default() };
    let [copy, empty] = [&*reference(), ""].map(|text| source.parse(text).unwrap());
    assert_eq!(copy.settings.values, empty.settings.values);
    assert!(!copy.sets_connection_age() && !copy.sets_idempotency_keys());
    assert!(!copy.tls.has_clients && !copy.tls.has_peers);
}

/// serde lists all keys of a section when it meets one that is none, and the range of a number when
/// it is far too large.
#[test]
fn the_reference_has_every_key_with_its_range() {
    testing::assert_generated(
        "reference/configuration.md",
        "node/core/server/src/config/defaults.toml",
        &format!("```toml\n{}```\n", reference()),
    );
    let lists = ["module", "token", "user", "allow", "issuer", "webhook", "target", "rate"];
    let tables =
        ["node", "cluster", "limits", "raft", "storage", "archive", "log", "otlp", "tls", "web"];
    let only_in_old_files =
        ["idempotency_keys", "idempotency_bytes", "opaque_keys_min_ms", "opaque_keys_bytes"];
    for section in lists.into_iter().chain(tables) {
        let is_list = lists.contains(&section);
        let title = if is_list { format!("[[{section}]]") } else { format!("[{section}]") };
        let (_, reference) = DEFAULTS.split_once(&format!("{title}\n")).expect(&title);
        let error = refused(&format!("{title}\nzzz = 1"));
        for key in
            error.split('`').skip(3).step_by(2).filter(|key| !only_in_old_files.contains(key))
        {
            let line = reference
                .lines()
                .find(|line| line.trim_start_matches("# ").starts_with(&format!("{key} = ")));
            let line = line.unwrap_or_else(|| panic!("{section}.{key} is not documented"));
            let module = if section == "module" { "name = \"a\"\npath = \"a\"\n" } else { "" };
            let large = format!("{title}\n{module}{key} = {}", i64::MAX);
            let error =
                Source::default().parse(&large).map(drop).map_err(|error| error.to_string());
            if let Some((_, range)) = error.as_ref().err().and_then(|e| e.split_once("must be ")) {
                let has_range = line.ends_with(range) || key == "replicas";
                assert!(has_range, "{section}.{key}: {range}");
                // The state machine clamps limits, but no valid ones.
                if section == "limits" {
                    for end in range.split(" to ") {
                        let limits = load(&format!("{title}\n{key} = \"{end}\"")).limits;
                        assert_eq!(clamp(limits), limits, "{key}");
                    }
                }
            }
        }
    }
}

#[test]
fn the_examples_of_the_documents_and_the_shipped_files_are_accepted() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let read = |file: &str| fs::read_to_string(root.join(file)).unwrap();
    let text = read("docs/reference/configuration.md");
    for example in text.split("```toml\n").skip(1) {
        load(example.split("```").next().unwrap());
    }
    let peer = |file: &str, env: Vec<(String, String)>| {
        let source = Source {
            path: Some(root.join(file)),
            name: Some("balsa-1".into()),
            env,
            ..Source::default()
        };
        let config = source.load().unwrap();
        config.check_modules().unwrap();
        assert_eq!(config.warnings(), [""; 0]);
        config.cluster.nodes[2].member.peer_addr.clone()
    };
    assert_eq!(peer("docker/balsa.toml", Vec::new()), "balsa-2:6001");
    // As a pod of the namespace `somewhere` gets them.
    let mut env = Vec::new();
    for file in ["k8s/base/statefulset.yaml", "k8s/overlays/production/statefulset.yaml"] {
        let text = read(file).replace("$(POD_NAMESPACE)", "somewhere");
        let lines: Vec<_> = text.lines().map(str::trim).collect();
        env.extend(lines.windows(2).filter_map(|pair| {
            let name =
                pair[0].strip_prefix("- name: ").filter(|name| name.starts_with("BALSA_"))?;
            Some((name.to_owned(), pair[1].strip_prefix("value: ")?.trim_matches('"').to_owned()))
        }));
    }
    assert_eq!(env.len(), 8, "{env:?}");
    let expected = "balsa-2.balsa-headless.somewhere.svc.cluster.local.:6001";
    assert_eq!(peer("k8s/base/balsa.toml", env), expected);
}

#[test]
fn a_rule_for_people_and_an_issuer_say_what_they_lack() {
    let rule = "[[allow]]\ncall = [\"*\"]\n";
    let issuer = "[[issuer]]\nurl = \"http://a\"\naudience = \"b\"\n";
    for (section, lines, why) in [
        (rule, "subjects = [\"*\"]", "needs `issuer`"),
        (rule, "issuer = \"a\"", "needs either `subjects`"),
        (rule, "issuer = 'a'\nsubjects = ['*']\nscopes = ['b']", "needs either `subjects`"),
        (rule, "issuer = 'a'\nscopes = ['b c']", "one scope in each text"),
        (rule, "issuer = \"a\"\nwho = [\"*\"]\nsubjects = [\"*\"]", "write two rules"),
        (rule, "issuer = \"a\"\nclaim = \"groups\"", "both `claim` and `values`"),
        (rule, "issuer = \"a\"\nsubjects = [\"*\"]\nclaim = \"a\"\nvalues = [\"b\"]", "either"),
        (issuer, "", "exactly one of"),
        (issuer, "discovery = true\njwks = \"a\"", "exactly one of"),
        (issuer, "discovery = true", "use https"),
        (issuer, "jwks_url = \"http://127.0.0.1.example.com/\"", "use https"),
        (issuer, "jwks_url = \"http://[::1]/\"\nrefresh_ms = 9000\nkeep_ms = 9000", "twice"),
    ] {
        let refused = refused(&format!("{section}{lines}"));
        assert!(refused.contains(why), "{lines}: {refused}");
    }
}

#[test]
fn a_rate_that_cannot_hold_is_refused_or_has_a_warning() {
    let rate = |line: &str| format!("[[rate]]\nname = 'a'\ncommands_per_second = 5\n{line}\n");
    for (text, why) in [
        (rate(""), "needs `who`, `module`, or both"),
        (rate("who = ['module:shop']"), "use `module`"),
        (rate("who = ['*']").repeat(2), "twice"),
        (rate("who = ['*']").replace('5', "0"), "must be 1 to"),
    ] {
        assert!(refused(&text).contains(why), "{text}");
    }
    for line in ["who = ['token:job']", "module = 'shop'"] {
        assert!(load(&rate(line)).warnings()[0].contains("there is no such"), "{line}");
    }
}

#[test]
fn access_that_is_ignored_or_can_never_match_has_a_warning() {
    let who = |who| format!("[[allow]]\nwho = [\"{who}\"]\ncall = [\"*\"]\n");
    let token = |name| format!("[[token]]\nname = \"{name}\"\nhash = \"{}\"\n", "5f".repeat(32));
    let issuer = "[[issuer]]\nurl = \"a\"\naudience = \"b\"\njwks = \"c\"\n";
    let people =
        |subject| format!("[[allow]]\nissuer = \"a\"\nsubjects = [\"{subject}\"]\nrole = \"r\"\n");
    let (named, other) = (format!("{issuer}name = 'n'\n"), issuer.replace("\"a\"", "\"z\""));
    for (text, warning) in [
        (who("jwt:*") + issuer, "use issuer = \"URL\" and subjects = [\"*\"] instead"),
        (who("webhook:shop"), "there is no such [[webhook]]"),
        (who("jwt:ann"), "there is no [[issuer]]"),
        (who("jwt:ann") + &named, "write jwt://NAME/ann"),
        (who("jwt://m/ann") + &named, "no [[issuer]] has the name \"m\""),
        (who("jwt://n/a*") + &named, "subjects = [\"a*\"] instead"),
        (people("jwt:a*") + &named, "the subject jwt:a*, but"),
        (who("*") + issuer + &other, "issuers a and z share the callers jwt:SUBJECT"),
        (who("*") + &named + &other + "name = 'n'", "share the callers jwt://n/SUBJECT"),
        (who("*") + &named + issuer + "name = 'm'", "the name \"m\" is ignored"),
        (who("cert:*"), "`who` has no patterns"),
        (who("module:*"), "`who` has no patterns"),
        (who("cert:ann"), "TLS is off"),
        (who("tokn:ci"), "only a certificate with this URI"),
        (token("ci"), "an open cluster admits callers without one"),
        (who("jwt:ann") + issuer + &token("ci"), "no [[allow]] names token:ci"),
        (who("*") + &token("a") + &token("b"), "token:b is ignored"),
        (people("*"), "no [[issuer]] has exactly this url"),
        (people("jwt:a*") + issuer, "do not begin with jwt:"),
        (people("*@shop") + issuer, "only a * at the end"),
        (people("*").replace("subjects", "claim = \"c\"\nvalues") + issuer, "has no patterns"),
        (who("*") + &issuer.replace("\"a\"", "\"a/.well-known/x\""), "ends before /.well-known"),
        (who("*") + "operate = [\"backup\"]", "lets anyone operate"),
        (people("*") + issuer + "ca = \"ca.crt\"", "are ignored"),
        ("[tls]\ndir = \"tls\"".into(), "tls.dir is ignored"),
        ("[web]\norigins = [\"https://*.example.com\"]".into(), "web.origins has no patterns"),
    ] {
        let warnings = load(&text).warnings();
        assert!(warnings.len() == 1 && warnings[0].contains(warning), "{text}: {warnings:?}");
    }
    assert_eq!(load(&who("module:shop")).warnings(), [""; 0]);
    assert_eq!(load(&(people("shop:*") + issuer)).warnings(), [""; 0]);
    let apart = who("jwt:ann") + &who("jwt://n/ann") + &named + issuer + &other + &other;
    assert_eq!(load(&apart).warnings(), [""; 0]);
    assert!(refused(&format!("{issuer}name = 'a/b'")).contains("a name has 1 to 64 letters"));
}

#[test]
fn errors_do_not_repeat_a_token_that_was_pasted_into_the_file() {
    let token = format!("balsa_{}", "5f".repeat(32));
    for (text, cause) in [
        (format!("[[token]]\nname = \"ci\"\nhash = \"{token}\""), "the token, not its hash"),
        (format!("[[allow]]\nwho = [\"{token}\"]"), "\"balsa_...\" is not valid"),
        (format!("[[allow]]\nwho = [\"token:{token}\"]"), "allows nothing"),
        (token.clone(), ":1: balsa_...: "),
    ] {
        let error = Source::default().parse(&text).unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("5f5f"), "{error}");
    }
}

#[test]
fn the_file_is_read_as_windows_saves_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let load = |bytes: &[u8]| {
        std::fs::write(&file, bytes).unwrap();
        Source { path: Some(file.path().into()), ..Source::default() }.load()
    };
    let text = "# café\n[storage]\ncache_bytes = \"1.5 GiB\"\n";
    for bytes in balsa_protocol::text::saved_forms(text) {
        assert_eq!(load(&bytes).unwrap().storage.cache_bytes as u64, 1536 << 20);
    }
    let refused = load(b"\n# caf\xe9\n").unwrap_err().to_string();
    assert!(refused.ends_with("line 2 is not UTF-8; save it as UTF-8"), "{refused}");
}

#[test]
fn the_settings_of_a_module_are_text_in_order_of_their_names() {
    let file = |lines: &str| format!("[[module]]\nname = \"a\"\npath = \"a.wasm\"\n{lines}");
    let config = |lines| load(&file(lines)).modules.remove(0).config;
    assert_eq!([config(""), config("config = {}")], ["", ""]);
    assert_eq!(config("config = { b = 1_000, c = true, a = \"x y\" }"), "a\tx y\nb\t1000\nc\ttrue");
    assert_eq!(config("[module.config]\na = 0.5"), "a\t0.5");
    let long = format!("'{}'", "x".repeat(16 * 1024));
    for (value, why) in [("[1]", "must be a string"), (r#""\n""#, "control"), (&long, "more than")]
    {
        let error = refused(&file(&format!("config = {{ a = {value} }}")));
        assert!(error.starts_with("balsa.toml:4") && error.contains(why), "{error}");
    }
}

#[test]
fn a_module_has_a_path_or_a_url_with_its_digest() {
    let sha256 = format!("sha256 = '{}'\n", "5F".repeat(32));
    let module = |name: &str, lines: &str| format!("[[module]]\nname = '{name}'\n{lines}\n");
    let remote = format!("{sha256}url = 'https://a:secret@[::1]/a?secret'");
    load(&(module("a", &remote) + &module("b", &remote))).check_modules().unwrap();
    for (lines, why) in [
        (String::new(), "needs either"),
        (format!("{remote}\npath = 'a'"), "needs either"),
        (format!("{sha256}path = 'a'"), "needs either"),
        (remote.replace(&sha256, ""), "needs either"),
        (remote.replacen("5F", "", 1), "64 hex digits"),
        (remote.replace("https", "oci"), "https or http"),
        (remote.replace('@', "/@"), "percent-encode"),
        (remote.replace("url", "uri"), "unknown field"),
    ] {
        let error = refused(&module("a", &lines));
        assert!(error.contains(why) && !error.contains("secret"), "{error}");
    }
}
