//! `balsa config`: checks and shows a configuration without a node.

use std::fmt::Write as _;
use std::path::PathBuf;

use balsa_consensus::meta;
use balsa_engine::wasm::{Inspection, binary, embedded};
use balsa_review::compare::KEEP_THE_NAME;
use balsa_server::config::{self, Config, Effect, Node, Source};
use balsa_server::files::{self, download};
use serde_json::json;
use toml::Value;

use crate::common::{Error, Exit, Terminal, code, settings};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Check a file, and its modules, certificates and private keys; exit code 2 if anything is
    /// wrong
    Check {
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Print all settings, where each comes from, and every node's addresses
    Show {
        /// [default: the environment only]
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// Show the settings of this node
        #[arg(long)]
        name: Option<String>,
    },
}

pub(super) fn run(command: Command, terminal: &mut Terminal) -> Result<Exit, Error> {
    let load = |path: Option<PathBuf>, name| {
        let path = path.map(|path| terminal.directory.join(path));
        // Without a name, the first node stands for all.
        let (memory_bytes, cores) = (config::memory_bytes(), config::cores());
        let env = config::environment();
        Source { path, name, env, memory_bytes, cores, ..Source::default() }.load()
    };
    match command {
        Command::Check { file } => {
            let config = load(Some(file), None)?;
            let warnings = check(&config)?;
            let names: Vec<_> = config.modules.iter().map(|module| &*module.name).collect();
            let nodes = match config.cluster.nodes.len() {
                1 => "1 node".to_owned(),
                count => format!("{count} nodes"),
            };
            let modules = match &names[..] {
                [] => "the built-in key/value store".to_owned(),
                names => names.join(", "),
            };
            let text = format!("ok: {nodes}, with {modules}");
            terminal.result(&json!({ "ok": true, "warnings": warnings }), text)?;
            if !terminal.is_json() {
                warnings.iter().try_for_each(|warning| terminal.warn(warning))?;
            }
        }
        Command::Show { file, name } => {
            let config = load(file, name)?;
            let nodes = config.cluster.nodes.iter().map(|node| {
                json!({
                    "name": node.name, "client_addr": node.client_addr,
                    "peer_addr": node.peer_addr, "http_addr": node.http_addr,
                })
            });
            let nodes: Vec<_> = nodes.collect();
            let json = json!({ "settings": config.settings.values, "nodes": nodes });
            terminal.result(&json, show(&config).trim_end())?;
        }
    }
    Ok(Exit::Ok)
}

/// Fails for what would stop a node, a module or an issuer. Returns warnings about the rest.
fn check(config: &Config) -> Result<Vec<String>, Error> {
    let invalid = |why| Error::from(config::Error::Invalid(why));
    if let Some(why) = config.no_tls_mode().filter(|_| !meta::has_cluster(&config.node.data_dir)) {
        return Err(invalid(why));
    }
    let mut problems = files::check(config).map_err(invalid)?;
    let built_in = Inspection::of(embedded::KVSTORE).ok().filter(|_| config.modules.is_empty());
    let mut methods = built_in.map(|module| module.methods).unwrap_or_default();
    let mut has_all = true;
    for entry @ config::Module { name, path, config: settings, .. } in &config.modules {
        let (path, wasm) = match entry.remote() {
            None => {
                let unusable = |error| config::Error::Module { path: path.clone(), error };
                (path.display().to_string(), binary::read(path).map_err(unusable)?)
            }
            Some((url, sha256)) => {
                match download::module(url, sha256, entry.bearer_file.as_deref()) {
                    Ok(wasm) => (download::shown(url), wasm),
                    Err(download::Error::Wrong(why)) => return Err(invalid(why)),
                    // The nodes may reach it, or have the module already.
                    Err(download::Error::Unavailable(why)) => {
                        problems.push(format!("module {name} is not checked: {why}"));
                        has_all = false;
                        continue;
                    }
                }
            }
        };
        let engine = code::engine()?;
        let module = code::load(&engine, &path, &wasm);
        let module = module.map_err(|why| invalid(why.to_string()))?;
        if module.name() != name {
            let own = module.name();
            return Err(invalid(format!(
                "{path} is the module {own:?}, not {name:?}; {KEEP_THE_NAME}. For a new module \
                 with an empty state, set `name` in [[module]] to {own:?}"
            )));
        }
        let service =
            |path: &str| path.rsplit_once('/').map(|(service, _)| service[1..].to_owned());
        let own = || module.methods().iter().filter_map(|method| service(&method.path));
        let mut others = methods.iter().filter_map(|method| service(&method.path));
        if let Some(taken) = others.find(|other| own().any(|own| own == *other)) {
            return Err(invalid(format!("{path} serves {taken}, and so does another [[module]]")));
        }
        match settings::objection(engine, &module, settings) {
            Ok(None) => {}
            Ok(Some(why)) => return Err(invalid(format!("module {name}: {why}"))),
            // A container may have no temporary directory.
            Err(error) => problems.push(format!("the settings of {name} are not checked: {error}")),
        }
        methods.extend_from_slice(module.methods());
    }
    if has_all {
        problems.extend(config.unknown_methods(&methods));
    }
    Ok([config.warnings(), problems].concat())
}

/// A file that can be loaded again, with comments.
fn show(config: &Config) -> String {
    let mut text = String::from(
        "# Each key with what set it and when a change takes effect\n\
         # (docs/reference/configuration.md).\n",
    );
    for (section, keys) in &config.settings.values {
        let (title, tables) = match keys {
            Value::Array(modules) => (format!("[[{section}]]"), modules.iter().collect()),
            table => (format!("[{section}]"), vec![table]),
        };
        for keys in tables.into_iter().filter_map(Value::as_table) {
            text += &format!("\n{title}\n");
            for (key, value) in keys {
                let (origin, effect) =
                    (config.settings.origin(section, key), Effect::of(section, key));
                let line = format!("{key} = {value}");
                writeln!(text, "{line:48}  # {origin}; {effect}").expect("a String grows");
            }
        }
    }
    text += "\n# Nodes: clients, peers, HTTP; as others reach them\n";
    for Node { name, client_addr, peer_addr, http_addr, member, .. } in &config.cluster.nodes {
        text += &format!(
            "# {name}: {client_addr} {peer_addr} {http_addr}; {} {}\n",
            member.client_addr, member.peer_addr
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_show_prints_can_be_loaded_and_means_the_same() {
        let text = "[node]\ndata_dir = \"a \\\"b\\\" {name}\"\n[limits]\nmemory_bytes = 2000000\n\
                    [[module]]\nname = \"counter\"\npath = \"/nowhere/counter.wasm\"\n";
        let first = Source::default().parse(text).unwrap();
        let shown = show(&first);
        let second = Source::default().parse(&shown).unwrap_or_else(|e| panic!("{e}\n{shown}"));
        assert_eq!(first.settings.values, second.settings.values);
        insta::assert_snapshot!(shown, @r#"
        # Each key with what set it and when a change takes effect
        # (docs/reference/configuration.md).

        [archive]
        every_ms = 86400000                               # default; reload
        keep_ms = 604800000                               # default; reload

        [cluster]
        name = "balsa"                                    # default; bootstrap
        node_name = "{cluster}-{ordinal}"                 # default; bootstrap

        [limits]
        command_fuel = 50000000                           # default; replicated
        command_write_bytes = "16 MiB"                    # default; replicated
        idempotency_window_ms = 120000                    # default; replicated
        memory_bytes = 2000000                            # ; replicated
        migrate_bytes = "64 MiB"                          # default; replicated
        migrate_fuel = 2000000000                         # default; replicated
        migrate_writes = 100000                           # default; replicated
        query_fuel = 200000000                            # default; replicated

        [log]
        format = "text"                                   # default; restart
        level = "info"                                    # default; reload

        [[module]]
        name = "counter"                                  # file; replicated
        path = "/nowhere/counter.wasm"                    # file; replicated

        [node]
        client_addr = "127.0.0.1:6{ordinal}00"            # default; restart
        client_memory_bytes = "128 MiB"                   # default; restart
        client_threads = 0                                # default; restart
        compression = "auto"                              # default; restart
        data_dir = 'a "b" {name}'                         # ; restart
        drain_wait_ms = 7000                              # default; restart
        http_addr = "127.0.0.1:6{ordinal}80"              # default; restart
        max_connection_age_ms = 300000                    # default; restart
        peer_addr = "127.0.0.1:6{ordinal}01"              # default; restart
        query_threads = 2                                 # default; restart

        [otlp]
        sample_ratio = 0.01                               # default; restart

        [raft]
        election_timeout_max_ms = 1000                    # default; restart
        election_timeout_min_ms = 500                     # default; restart
        heartbeat_interval_ms = 125                       # default; restart
        keep_log_bytes = "1 GiB"                          # default; restart
        snapshot_log_bytes = "256 MiB"                    # default; restart

        [storage]
        cache_bytes = "64 MiB"                            # default; restart
        checkpoint_bytes = "32 MiB"                       # default; restart
        checkpoint_interval_ms = 10000                    # default; restart
        reserve_bytes = "512 MiB"                         # default; restart

        [tls]
        clients = "off"                                   # default; reload
        clients_tls12_suites = []                         # default; reload
        peers = "off"                                     # default; reload

        [web]
        hosts = []                                        # default; reload
        origins = []                                      # default; reload
        trusted_proxies = []                              # default; reload

        # Nodes: clients, peers, HTTP; as others reach them
        # balsa-0: 127.0.0.1:6000 127.0.0.1:6001 127.0.0.1:6080; 127.0.0.1:6000 127.0.0.1:6001
        "#);
    }
}
