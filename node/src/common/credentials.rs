//! The files with which a command trusts the nodes, and proves who it is.

use std::fs::File;
use std::path::{Path, PathBuf};

use balsa_client::ClientTls;
use balsa_client::endpoint::Source;
use balsa_server::files::is_closed;
use balsa_tls::Mode;

use super::node;
use super::session::TLS_DIRECTORY;

// clap identifies arguments by their field, and subcommands have a field `key` too.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct Credentials {
    /// The CAs of the nodes' certificates [default: those of the system]
    #[arg(long = "ca", global = true, env = "BALSA_CA", value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// This client's certificate
    #[arg(long = "cert", global = true, env = "BALSA_CERT", value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// The private key of this client's certificate
    #[arg(long = "key", global = true, env = "BALSA_KEY", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The file with a bearer token: a JWT, or a token from balsa token new
    #[arg(long, global = true, env = "BALSA_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Defaults for those four: ca.crt, and tls.crt with tls.key or else token. Ignored without
    /// ca.crt
    #[arg(long = "credentials", global = true, env = "BALSA_CREDENTIALS", value_name = "DIR")]
    credentials_dir: Option<PathBuf>,
}

impl Credentials {
    /// The files for TLS, and the file with a token. Relative paths start from `here`.
    pub(super) fn files(&self, nodes: &Source, here: &Path) -> (ClientTls, Option<PathBuf>) {
        let defaults = match &self.credentials_dir {
            Some(dir) => Self::in_dir(&here.join(dir)),
            None => Self::of_local(nodes, here).unwrap_or_default(),
        };
        let has_identity = [&self.cert_file, &self.key_file, &self.token_file] != [&None; 3];
        let identity = if has_identity { self } else { &defaults };

        let path = |file: &Option<PathBuf>| Some(here.join(file.as_ref()?));
        let ca = path(&self.ca_file).or(path(&defaults.ca_file));
        let tls = ClientTls { ca, cert: path(&identity.cert_file), key: path(&identity.key_file) };
        (tls, path(&identity.token_file))
    }

    /// The files in `dir` that this user can read. An open cluster may have no CA.
    fn in_dir(dir: &Path) -> Self {
        let readable = |name| Some(dir.join(name)).filter(|path| File::open(path).is_ok());
        let Some(ca) = readable("ca.crt") else { return Self::default() };
        match (readable("tls.crt"), readable("tls.key")) {
            (cert_file @ Some(_), key_file @ Some(_)) => {
                Self { cert_file, key_file, ..Self::trusting(ca) }
            }
            _ => Self { token_file: readable("token"), ..Self::trusting(ca) },
        }
    }

    fn trusting(ca: PathBuf) -> Self {
        Self { ca_file: Some(ca), ..Self::default() }
    }

    /// For nodes on this machine, the location of the files is known.
    fn of_local(nodes: &Source, here: &Path) -> Option<Self> {
        let dir = match nodes {
            Source::File(path) => path.with_file_name(TLS_DIRECTORY),
            Source::Default => {
                let config = node::Args::of_environment().configuration().ok()?;
                let is_closed = is_closed(&here.join(&config.node.data_dir));
                match (config.tls.clients, config.tls.clients_ca) {
                    (Mode::Required, Some(ca)) => return Some(Self::trusting(ca)),
                    (Mode::Required | Mode::Optional, None) if is_closed => {
                        return Some(Self::in_dir(&here.join(config.tls.dir?)));
                    }
                    (Mode::Required, None) => config.tls.dir?,
                    _ => return None,
                }
            }
            _ => return None,
        };
        Some(here.join(dir).join("ca.crt")).filter(|ca| ca.exists()).map(Self::trusting)
    }
}
