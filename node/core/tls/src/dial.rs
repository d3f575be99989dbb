//! Connections to nodes, from other nodes and from clients.

use std::env;
use std::error::Error as _;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{AlertDescription, ClientConfig};
use tokio::io::AsyncBufRead;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, TlsStream};
use tokio_util::either::Either;
use tower::Service;

use crate::certificates::{client_config, read_certificates, read_pair, roots};
use crate::error::reason;
use crate::subject::name_of;
use crate::{Error, Identity, Mode, Stream, handshakes};

/// Time to reach a server. Each address of its name gets a part.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long to wait for the server's first message after the handshake. Most servers send one at
/// once.
const ACCEPTED_TIMEOUT: Duration = Duration::from_millis(500);

/// The system's CAs on Debian, Fedora, SUSE, and Alpine or macOS.
const SYSTEM_CAS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

type Connecting<T> = Pin<Box<dyn Future<Output = io::Result<TokioIo<T>>> + Send>>;

/// Connects to other nodes of the same cluster. With [`Mode::Optional`] it uses plaintext if the
/// other node does not speak TLS.
impl Service<Uri> for Identity {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Connecting<Stream>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let identity = self.clone();
        Box::pin(async move { identity.connect(&uri).await.map(TokioIo::new) })
    }
}

impl Identity {
    async fn connect(&self, uri: &Uri) -> io::Result<Stream> {
        let stream = connect(uri).await?;
        let Some((own, mode)) = self.in_use() else {
            return match self.mode() {
                Mode::Required => Err(io::Error::other("this node has no valid certificates")),
                _ => Ok(Either::Left(stream)),
            };
        };
        // The name is not used.
        let name = ServerName::try_from("node").expect("this is a DNS name");
        let client = Arc::clone(&own.client);
        let stream = match handshakes::run(stream, |stream| handshake(client, name, stream)).await {
            Ok(stream) => stream,
            Err(error) if mode == Mode::Optional && is_plaintext(&error) => {
                return connect(uri).await.map(Either::Left);
            }
            Err(error) => return Err(explain(error, "ca.crt")),
        };
        let name = name_of(stream.get_ref().1.peer_certificates()).unwrap_or_default();
        if own.name.as_ref() == Some(&name) {
            return Ok(Either::Right(stream));
        }
        let expected = own.name.as_deref().unwrap_or_default();
        let text = format!("the server is {name:?}, and not {expected:?}");
        Err(io::Error::new(ErrorKind::PermissionDenied, text))
    }
}

/// The file with the CAs that this system trusts, if it has one.
pub fn system_cas() -> Option<PathBuf> {
    let usual = || SYSTEM_CAS.map(PathBuf::from).into_iter().find(|path| path.exists());
    env::var_os("SSL_CERT_FILE").map(PathBuf::from).or_else(usual)
}

/// The files that a client uses for TLS. They are read again for each connection.
#[derive(Debug, Clone, Default)]
pub struct ClientTls {
    /// The CAs of the servers. The default is `SSL_CERT_FILE`, or else the CAs of the system.
    pub ca: Option<PathBuf>,
    /// The client's certificate, if it has one.
    pub cert: Option<PathBuf>,
    /// The key of the client's certificate.
    pub key: Option<PathBuf>,
}

impl ClientTls {
    fn ca(&self) -> PathBuf {
        self.ca.clone().or_else(system_cas).unwrap_or_else(|| SYSTEM_CAS[0].into())
    }

    /// Reads the files, to report mistakes early.
    pub fn check(&self) -> Result<(), Error> {
        self.load().map(drop)
    }

    pub(crate) fn load(&self) -> Result<Arc<ClientConfig>, Error> {
        let config = client_config().with_root_certificates(roots(read_certificates(&self.ca())?));
        let mut config = match (&self.cert, &self.key) {
            (Some(certificate), Some(key)) => {
                let own = SingleCertAndKey::from(read_pair(certificate, key)?);
                config.with_client_cert_resolver(Arc::new(own))
            }
            (None, None) => config.with_no_client_auth(),
            (Some(path), None) | (None, Some(path)) => {
                let why = "a client's certificate and its key must be given together";
                return Err(Error::new(path, why));
            }
        };
        config.alpn_protocols = vec![b"h2".into()];
        Ok(Arc::new(config))
    }
}

/// Connects to servers, always with TLS.
impl Service<Uri> for ClientTls {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = Connecting<TlsStream<TcpStream>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let files = self.clone();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let name = ServerName::try_from(host).map_err(io::Error::other)?;
            let config = files.load().map_err(io::Error::other)?;
            let stream = connect(&uri).await?;
            let stream = handshakes::run(stream, |stream| handshake(config, name, stream)).await;
            let default = if files.ca.is_none() { " (the default of --ca)" } else { "" };
            stream
                .map(TokioIo::new)
                .map_err(|error| explain(error, &format!("{}{default}", files.ca().display())))
        })
    }
}

/// Connects like a client without TLS. A host can have several addresses: if one does not answer,
/// for example that of a deleted pod, the next one is tried.
async fn connect(uri: &Uri) -> io::Result<TcpStream> {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let connected = connector.call(uri.clone()).await;
    connected.map(TokioIo::into_inner).map_err(|error| {
        // The cause says more, such as "Connection refused".
        let cause = error.source().unwrap_or(&error);
        let kind = cause.downcast_ref().map_or(ErrorKind::Other, io::Error::kind);
        io::Error::new(kind, cause.to_string())
    })
}

/// Returns when the server has accepted the client's certificate, or has had time to refuse it.
async fn handshake(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    stream: TcpStream,
) -> io::Result<TlsStream<TcpStream>> {
    let mut stream = TlsConnector::from(config).connect(name, stream).await?;
    // A session ticket is not data, so it leaves the stream pending.
    let accepted = poll_fn(|context| {
        let polled = Pin::new(&mut stream).poll_fill_buf(context).map_ok(|_| ());
        if polled.is_pending() && stream.get_ref().1.tls13_tickets_received() > 0 {
            return Poll::Ready(Ok(()));
        }
        polled
    });
    timeout(ACCEPTED_TIMEOUT, accepted).await.unwrap_or(Ok(()))?;
    Ok(stream.into())
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Whether a handshake failed because the server does not speak TLS. Servers answer with an error
/// in plaintext, or close the connection.
fn is_plaintext(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(rustls::Error::InvalidMessage(_)))
        || matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
}

/// Why the handshake with a server has failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// This client does not accept the server's certificate.
    #[error("the server's certificate is not valid: {0}")]
    InvalidServer(String),
    /// The server does not accept this client's certificate.
    #[error("the server does not trust the CA of this client's certificate")]
    UntrustedClient,
    /// The server has sent another alert, for example because it requires a certificate.
    #[error("the server refuses the connection: {0:?}")]
    Refused(AlertDescription),
    /// The server has answered in plaintext, or has closed the connection.
    #[error("the server does not speak TLS")]
    NoTls,
}

impl HandshakeError {
    /// Finds the failed handshake among the causes of `error`.
    pub fn behind<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Self> {
        // The `source` of an `io::Error` skips the error that it holds.
        std::iter::successors(Some(error), |error| (*error).source())
            .find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
    }
}

/// Explains why a handshake failed. `ca` is the file of the trusted CAs.
fn explain(error: io::Error, ca: &str) -> io::Error {
    use AlertDescription::{DecryptError, UnknownCA};
    use rustls::Error::{AlertReceived, InvalidCertificate};
    let explained = match tls_error(&error) {
        Some(invalid @ InvalidCertificate(_)) => {
            HandshakeError::InvalidServer(reason(invalid, &ca))
        }
        Some(AlertReceived(UnknownCA | DecryptError)) => HandshakeError::UntrustedClient,
        Some(AlertReceived(alert)) => HandshakeError::Refused(*alert),
        _ if is_plaintext(&error) => HandshakeError::NoTls,
        _ => return error,
    };
    io::Error::new(error.kind(), explained)
}
