//! The present TLS of a port, and the connections that the port accepts.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::{LazyConfigAcceptor, TlsStream};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

use crate::error::of_handshake;
use crate::server::Server;
use crate::{Certificates, Mode, Presented, Tls12Suite, handshakes};

/// Time for a handshake, and for the first byte before it.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 3 } else { 10 });
/// Handshakes at once. With more, all of them could exceed their time.
const HANDSHAKES_MAX: usize = 64;
/// A handshake that takes longer is waiting for its client, and no longer counts. A few dozen
/// handshakes together take less.
const TURN: Duration = Duration::from_millis(100);

/// The type of a TLS record that is part of a handshake.
const HANDSHAKE_RECORD: u8 = 0x16;

/// A connection of a node, with TLS or without.
pub type Stream = Either<TcpStream, TlsStream<TcpStream>>;

/// The certificates and the mode of a port. Clones share them, and new connections use the newest.
/// Without certificates there is no TLS, so a port that requires it serves nobody.
#[derive(Debug, Clone)]
pub struct Identity {
    newest: Arc<RwLock<Newest>>,
    turns: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Newest {
    certificates: Option<Arc<Certificates>>,
    mode: Mode,
    tls12: Vec<Tls12Suite>,
    /// With these certificates and suites.
    server: Option<Server>,
    outdated: CancellationToken,
}

impl Default for Identity {
    fn default() -> Self {
        Self { newest: Arc::default(), turns: Arc::new(Semaphore::new(HANDSHAKES_MAX)) }
    }
}

impl Identity {
    /// Replaces the certificates and the mode.
    pub fn set(&self, certificates: Arc<Certificates>, mode: Mode) {
        let mut newest = self.newest.write();
        let before = newest.certificates.replace(Arc::clone(&certificates));
        newest.server = Some(certificates.server_with(&newest.tls12));
        let is_stricter = mode > std::mem::replace(&mut newest.mode, mode);
        if is_stricter || before.is_some_and(|before| !certificates.trust_cas_of(&before)) {
            std::mem::take(&mut newest.outdated).cancel();
        }
    }

    /// Accepts TLS 1.2 with these suites, besides TLS 1.3.
    pub fn set_tls12(&self, suites: &[Tls12Suite]) {
        let mut newest = self.newest.write();
        if newest.tls12.iter().any(|before| !suites.contains(before)) {
            std::mem::take(&mut newest.outdated).cancel();
        }
        newest.server = newest.certificates.as_ref().map(|own| own.server_with(suites));
        newest.tls12 = suites.into();
    }

    /// Sets the mode of a port that has no certificates yet.
    pub fn set_without_certificates(&self, mode: Mode) {
        let mut newest = self.newest.write();
        newest.mode = if mode == Mode::Required { mode } else { Mode::Off };
    }

    /// The newest certificates. There are none until the first are set.
    pub fn certificates(&self) -> Option<Arc<Certificates>> {
        self.newest.read().certificates.clone()
    }

    /// The present mode.
    pub fn mode(&self) -> Mode {
        self.newest.read().mode
    }

    /// The certificates and the mode, if there is TLS.
    pub(crate) fn in_use(&self) -> Option<(Arc<Certificates>, Mode)> {
        let newest = self.newest.read();
        Some((newest.certificates.clone()?, newest.mode)).filter(|(_, mode)| *mode != Mode::Off)
    }

    /// What a new connection is accepted with, if there is TLS.
    fn server(&self) -> Option<(Arc<Certificates>, Server)> {
        let newest = self.newest.read();
        newest.certificates.clone().zip(newest.server.clone()).filter(|_| newest.mode != Mode::Off)
    }

    /// Cancelled when the mode becomes stricter, or a CA or a suite is removed: the port might
    /// refuse the clients of older connections now.
    pub fn outdated(&self) -> CancellationToken {
        self.newest.read().outdated.clone()
    }

    /// Whether a client with this name is a node of the same cluster.
    pub fn is_node(&self, name: &str) -> bool {
        self.certificates().is_some_and(|own| own.name.as_deref() == Some(name))
    }

    /// Begins a connection, with TLS if the client does. Also returns the client's certificate, if
    /// it has one with a name. Fails if the first byte or the handshake takes 10 seconds, and with
    /// `PermissionDenied` if one side refuses the other.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<(Stream, Option<Presented>)> {
        let late = |_| io::Error::new(ErrorKind::TimedOut, "the client took too long to connect");
        let is_tls = self.mode() != Mode::Off
            && timeout(HANDSHAKE_TIMEOUT, is_tls(&stream)).await.map_err(late)??;
        // The certificates may have changed before the client sent its first byte.
        let Some((own, server)) = self.server().filter(|_| is_tls) else {
            return Ok((Either::Left(stream), None));
        };
        let turns = Arc::clone(&self.turns);
        let done = handshakes::run(stream, |stream| handshake(turns, server, stream));
        let stream = timeout(HANDSHAKE_TIMEOUT, done).await.map_err(late)?;
        let stream = stream.map_err(of_handshake)?;
        let presented = Presented::new(stream.get_ref().1.peer_certificates(), &own);
        Ok((Either::Right(stream), presented))
    }
}

async fn handshake(
    turns: Arc<Semaphore>,
    server: Server,
    stream: TcpStream,
) -> io::Result<TlsStream<TcpStream>> {
    // This needs no cryptography, so slow clients do no harm.
    let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
    let turn = turns.acquire().await.expect("the semaphore is never closed");
    let config = server.config_for(&hello.client_hello());
    let mut handshake = hello.into_stream(config);
    let done = match timeout(TURN, &mut handshake).await {
        Ok(done) => done,
        Err(_) => {
            drop(turn);
            handshake.await
        }
    };
    done.map(TlsStream::from)
}

/// Whether the client begins with a TLS handshake. Waits for the first byte, and leaves it in the
/// socket.
pub(crate) async fn is_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    Ok(stream.peek(&mut first).await? == 1 && first == [HANDSHAKE_RECORD])
}
