//! The TCP ports of a node while it starts.
//!
//! All are bound before anything is opened, so two nodes with one address do not come to share a
//! directory. Probes are answered from then on. Peers are refused while the node heals; then they
//! may connect, and wait. Clients are refused until they are served: opening a long log takes
//! minutes, and a client that is refused tries another node at once.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket};

use crate::run::Error;

/// Connections that wait to be accepted, as many as in tokio's own listeners.
const BACKLOG: u32 = 1024;

/// A port that refuses connections.
#[derive(Debug)]
pub(super) struct Bound {
    socket: TcpSocket,
    addr: SocketAddr,
    /// Sets the address, in `[node]`.
    key: &'static str,
}

impl Bound {
    pub(super) fn new(addr: SocketAddr, key: &'static str) -> Result<Self, Error> {
        let bind = || {
            let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            // Connections of the process before this one may still be closing.
            socket.set_reuseaddr(true)?;
            socket.bind(addr)?;
            io::Result::Ok(socket)
        };
        let socket = bind().map_err(refused(addr, key))?;
        Ok(Self { socket, addr, key })
    }

    /// Accepts connections. If two processes bound one port before either listened, this fails for
    /// the second.
    pub(super) fn listen(self) -> Result<TcpListener, Error> {
        let Self { socket, addr, key } = self;
        socket.listen(BACKLOG).map_err(refused(addr, key))
    }
}

fn refused(addr: SocketAddr, key: &'static str) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Listen { addr: addr.to_string(), key, error }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::Ipv4Addr;

    use tokio::net::TcpStream;

    use super::*;

    const ANY: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    #[tokio::test]
    async fn a_bound_port_refuses_connections_until_it_listens() {
        let port = Bound::new(ANY, "client_addr").unwrap();
        let addr = port.socket.local_addr().unwrap();
        let refused = TcpStream::connect(addr).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
        let _listener = port.listen().unwrap();
        TcpStream::connect(addr).await.unwrap();
    }

    #[tokio::test]
    async fn a_port_in_use_is_an_error_that_names_its_key() {
        let first = Bound::new(ANY, "client_addr").unwrap();
        let addr = first.socket.local_addr().unwrap();
        // Bound before or after the first one listens.
        let second = Bound::new(addr, "peer_addr");
        let _listener = first.listen().unwrap();
        for port in [second, Bound::new(addr, "peer_addr")] {
            let error = port.and_then(Bound::listen).unwrap_err().to_string();
            let expected =
                format!("cannot listen on {addr} (peer_addr in [node]): Address already in use");
            assert!(error.starts_with(&expected), "{error}");
        }
    }
}
