//! Which node a command means, and its configuration.

use std::path::PathBuf;

use balsa_consensus::meta;
use balsa_server::config::{self, Config, Source};

use super::error::Error;

#[derive(Debug, Clone, PartialEq, Eq, clap::Args)]
// clap names a group after each struct, and this one is a part of others of the same name.
#[group(skip)]
pub(crate) struct Args {
    /// The configuration, the same file for every node [default: the environment only]
    #[arg(long, env = CONFIG, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Which node this is, such as balsa-1 [default: the machine's host name]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Where the node keeps its log and state
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// Names the configuration of this machine's node.
const CONFIG: &str = "BALSA_CONFIG";

impl Args {
    /// The arguments of a node that has only its environment variables.
    pub(crate) fn of_environment() -> Self {
        let config = std::env::var_os(CONFIG).filter(|path| !path.is_empty());
        Self { config: config.map(Into::into), name: None, data_dir: None }
    }

    /// The node's configuration. Modules' files are not checked.
    pub(crate) fn configuration(&self) -> Result<Config, Error> {
        Ok(self.source().load()?)
    }

    pub(crate) fn source(&self) -> Source {
        Source {
            path: self.config.clone(),
            env: config::environment(),
            name: self.name.clone(),
            data_dir: self.data_dir.clone(),
            host_name: config::host_name(),
            memory_bytes: config::memory_bytes(),
            cores: config::cores(),
        }
    }
}

/// The configuration that `BALSA_CONFIG` names. A node keeps running when its file becomes invalid,
/// so probes and clients must not fail then.
pub(crate) fn configured_here() -> Option<Config> {
    let args = Args::of_environment();
    args.config.as_ref().and_then(|_| args.configuration().ok())
}

/// Loads a configuration for nodes with these data directories. Modules' files are checked only if
/// one of the nodes may have to bootstrap a cluster with them.
pub(crate) fn load_to_run(
    source: &Source,
    data_dirs: impl FnOnce(&Config) -> Vec<PathBuf>,
) -> Result<Config, config::Error> {
    let config = source.load()?;
    if !data_dirs(&config).iter().all(|dir| meta::has_cluster(dir)) {
        config.check_modules()?;
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_node_that_belongs_to_a_cluster_starts_without_its_modules_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("balsa.toml");
        fs::write(&path, "[[module]]\nname = \"a\"\npath = \"a.wasm\"\n").unwrap();
        let source = Source { path: Some(path), ..Source::default() };
        let data = |name: &str, cluster: &str| {
            let dir = directory.path().join(name);
            fs::create_dir(&dir).unwrap();
            let meta = "version = 1\nname = \"balsa-0\"\nnode_id = \"00000000000000ab\"\n";
            fs::write(dir.join("node.meta"), format!("{meta}{cluster}")).unwrap();
            dir
        };
        let member = data("member", &format!("cluster_id = \"{}\"\n", "0".repeat(32)));
        let (waiting, new) = (data("waiting", ""), directory.path().join("new"));
        let starts = |dirs: Vec<&PathBuf>| {
            load_to_run(&source, |_| dirs.into_iter().cloned().collect()).is_ok()
        };
        assert!(starts(vec![&member]));
        assert!(!starts(vec![&waiting]) && !starts(vec![&new]) && !starts(vec![&member, &new]));
    }
}
