//! Relays between clients and nodes, which can close, move to another address, and lose replies.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{Cluster, free_ports};

/// What clients do not get of each reply, and of all that follows on its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    Whole,
    /// Libraries do not retry a call whose headers have arrived.
    Body,
}

/// A door for each node. All have the same port, so that one name can stand for them.
pub(crate) struct Doors {
    pub(crate) port: u16,
    doors: Vec<Door>,
    loss: watch::Sender<Option<Loss>>,
}

struct Door {
    address: Ipv4Addr,
    node: watch::Sender<String>,
    relay: JoinSet<()>,
}

impl Doors {
    /// They are closed at first.
    pub(crate) fn to(cluster: &Cluster) -> Self {
        let doors = cluster.nodes.iter().zip(1..).map(|(node, last)| Door {
            address: Ipv4Addr::new(127, 0, 2, last),
            node: watch::Sender::new(node.address()),
            relay: JoinSet::new(),
        });
        Self { port: free_ports(1), doors: doors.collect(), loss: watch::Sender::default() }
    }

    pub(crate) fn address(&self, at: usize) -> SocketAddr {
        (self.doors[at].address, self.port).into()
    }

    pub(crate) async fn open(&mut self, at: usize) {
        if self.doors[at].relay.is_empty() {
            let listener = TcpListener::bind(self.address(at)).await.unwrap();
            let door = &mut self.doors[at];
            door.relay.spawn(relay(listener, door.node.subscribe(), self.loss.subscribe()));
        }
    }

    /// Ends its connections, and refuses new ones.
    pub(crate) async fn close(&mut self, at: usize) {
        self.doors[at].relay.shutdown().await;
    }

    /// Gives a closed door an address that none has had.
    pub(crate) fn relocate(&mut self, at: usize) {
        let address = &mut self.doors[at].address;
        *address = Ipv4Addr::from_bits(address.to_bits() + 10);
    }

    /// New connections lead to this address, as with a Service of Kubernetes. Open ones stay.
    pub(crate) fn lead_to(&self, at: usize, node: String) {
        self.doors[at].node.send_replace(node);
    }

    /// Replies are lost from now on. `None` breaks the connections that have lost one.
    pub(crate) fn lose(&self, loss: Option<Loss>) {
        self.loss.send_replace(loss);
    }
}

type Losses = watch::Receiver<Option<Loss>>;

async fn relay(listener: TcpListener, node: watch::Receiver<String>, loss: Losses) {
    let mut connections = JoinSet::new();
    loop {
        let (near, _) = listener.accept().await.unwrap();
        connections.spawn(connect(near, node.borrow().clone(), loss.clone()));
        while connections.try_join_next().is_some() {}
    }
}

async fn connect(mut near: TcpStream, node: String, loss: Losses) -> io::Result<()> {
    let mut far = TcpStream::connect(node).await?;
    near.set_nodelay(true).and(far.set_nodelay(true))?;
    let (mut near, mut far) = (near.split(), far.split());
    tokio::select! {
        copied = tokio::io::copy(&mut near.0, &mut far.1) => copied.map(drop),
        carried = carry_replies(far.0, near.1, loss) => carried,
    }
}

/// Returns if the connection is to break.
async fn carry_replies(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut loss: Losses,
) -> io::Result<()> {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    let mut first = [0];
    from.peek(&mut first).await?;
    let is_http_1 = first == *b"H";

    loop {
        let part = if is_http_1 { chunk(&mut from).await? } else { frame(&mut from).await? };
        let passing = match *loss.borrow() {
            Some(Loss::Whole) if is_http_1 || [DATA, HEADERS].contains(&part[3]) => 0,
            Some(Loss::Body) if is_http_1 || part[3] == DATA => part.len() - 1,
            _ => part.len(),
        };
        to.write_all(&part[..passing]).await?;
        if passing < part.len() {
            let _ = loss.wait_for(Option::is_none).await;
            return Ok(());
        }
    }
}

async fn chunk(from: &mut ReadHalf<'_>) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::with_capacity(16 << 10);
    match from.read_buf(&mut chunk).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(chunk),
    }
}

/// One frame of HTTP/2.
async fn frame(from: &mut ReadHalf<'_>) -> io::Result<Vec<u8>> {
    const HEAD: usize = 9;
    let mut frame = vec![0; HEAD];
    from.read_exact(&mut frame).await?;
    frame.resize(HEAD + u32::from_be_bytes([0, frame[0], frame[1], frame[2]]) as usize, 0);
    from.read_exact(&mut frame[HEAD..]).await?;
    Ok(frame)
}
