//! The names of wasm functions for `perf`, which only the operators' socket serves.

use balsa_protocol::command::Policy;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

use super::access::peers_port;
use super::fake::{Fake, LATE, TEST};
use super::{Access, AdminSocket, Server, soon};

/// The whole response to `GET /perf.map`.
async fn get(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> String {
    let request = b"GET /perf.map HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut response = String::new();
    soon(stream.read_to_string(&mut response)).await.unwrap();
    response
}

#[tokio::test]
async fn the_socket_names_the_functions_of_each_active_module() {
    let socket = AdminSocket::open(Fake::serving(&[&LATE, &TEST]), Access::default());
    let response = get(UnixStream::connect(&socket.path).await.unwrap()).await;
    let (head, map) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    assert_eq!(map, LATE.perf_map() + &TEST.perf_map());
}

#[tokio::test]
async fn no_port_shows_the_addresses_of_code() {
    let clients = Server::start(Fake::serving(&[&TEST])).await;
    let (peers, _) = peers_port(Policy::default(), Access::default()).await;
    for (addr, code) in [(clients.addr, 404), (peers, 400)] {
        let response = get(TcpStream::connect(addr).await.unwrap()).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {code} ")), "{response}");
    }
}
