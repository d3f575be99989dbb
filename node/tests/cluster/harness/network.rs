//! Relays between the nodes, which delay, limit and hold each direction of each link.
//!
//! Each node advertises its relay as its peer address, and connects from a loopback address of its
//! own ([`source`]). Like a network under TCP, a relay never changes or reorders bytes. Clients do
//! not use the relays.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Mutex, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

/// Bytes in flight in one direction of a connection. Then the sender has to wait.
const WINDOW_BYTES: usize = 4 << 20;
const CHUNK_BYTES: usize = 16 << 10;
/// Small, because pings wait behind what is in it.
const RECEIVE_BUFFER_BYTES: u32 = 256 << 10;

/// One direction of the connections that one node opens to another. Nodes are ordinals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Way {
    pub(crate) from: usize,
    pub(crate) to: usize,
    /// Whether `to` has opened the connection.
    pub(crate) is_answer: bool,
}

impl Way {
    pub(crate) fn touches(self, node: usize) -> bool {
        self.from == node || self.to == node
    }
}

/// The faults of a way.
#[derive(Debug, Clone, Copy, Default)]
struct Faults {
    delay: Duration,
    bytes_per_second: Option<u32>,
    is_held: bool,
}

struct Wire {
    faults: watch::Sender<Faults>,
    /// Locked while bytes are transmitted, so connections share the rate.
    busy: Mutex<()>,
}

type Wires = BTreeMap<Way, Wire>;

/// The relays of a cluster. Dropping it closes them.
pub(crate) struct Network {
    addresses: Vec<SocketAddr>,
    wires: Arc<Wires>,
    _relays: JoinSet<()>,
}

/// The address from which a node connects.
pub(super) fn source(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 1, u8::try_from(node).unwrap() + 1)
}

impl Network {
    /// Relays without faults, to the nodes at these addresses.
    pub(super) fn new(nodes: &[String]) -> Self {
        let pairs = (0..nodes.len()).flat_map(|from| (0..nodes.len()).map(move |to| (from, to)));
        let ways =
            pairs.flat_map(|(from, to)| [false, true].map(|is_answer| Way { from, to, is_answer }));
        let wire = || Wire { faults: watch::Sender::default(), busy: Mutex::default() };
        let wires: Arc<Wires> = Arc::new(ways.map(|way| (way, wire())).collect());
        let (mut addresses, mut relays) = (Vec::new(), JoinSet::new());
        for (server, address) in nodes.iter().enumerate() {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES).unwrap();
            socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
            let listener = socket.listen(256).unwrap();
            addresses.push(listener.local_addr().unwrap());
            relays.spawn(relay(listener, server, address.parse().unwrap(), Arc::clone(&wires)));
        }
        Self { addresses, wires, _relays: relays }
    }

    /// The line for `[node]`.
    pub(super) fn setting(&self) -> String {
        let addresses: Vec<_> = self.addresses.iter().map(ToString::to_string).collect();
        format!("advertise_peer_addr = {addresses:?}\n")
    }

    /// Bytes that are sent from now on arrive after `delay`.
    pub(crate) fn delay(&self, delay: Duration, ways: impl Fn(Way) -> bool) {
        self.change(ways, |faults| faults.delay = delay);
    }

    /// Limits the rate of each of these ways.
    pub(crate) fn limit(&self, bytes_per_second: u32, ways: impl Fn(Way) -> bool) {
        self.change(ways, |faults| faults.bytes_per_second = Some(bytes_per_second));
    }

    /// Nothing arrives, not even the end of a connection, until it is released.
    pub(crate) fn hold(&self, ways: impl Fn(Way) -> bool) {
        self.change(ways, |faults| faults.is_held = true);
    }

    /// What was held arrives.
    pub(crate) fn release(&self, ways: impl Fn(Way) -> bool) {
        self.change(ways, |faults| faults.is_held = false);
    }

    fn change(&self, ways: impl Fn(Way) -> bool, change: impl Fn(&mut Faults)) {
        let wires = self.wires.iter().filter(|(way, _)| way.from != way.to && ways(**way));
        wires.for_each(|(_, wire)| wire.faults.send_modify(&change));
    }
}

async fn relay(listener: TcpListener, server: usize, address: SocketAddr, wires: Arc<Wires>) {
    let mut connections = JoinSet::new();
    loop {
        let (near, from) = listener.accept().await.unwrap();
        // Other programs have no faults, like a node that connects to itself.
        let mut nodes = wires.keys().map(|way| way.from);
        let client = nodes.find(|node| from.ip() == source(*node)).unwrap_or(server);
        let wires = Arc::clone(&wires);
        connections.spawn(async move {
            let requests = &wires[&Way { from: client, to: server, is_answer: false }];
            let answers = &wires[&Way { from: server, to: client, is_answer: true }];
            connect(near, address, requests, answers).await;
        });
        while connections.try_join_next().is_some() {}
    }
}

async fn connect(mut near: TcpStream, address: SocketAddr, requests: &Wire, answers: &Wire) {
    // The handshake of TCP.
    requests.arrival(requests.due()).await;
    answers.arrival(answers.due()).await;
    let Ok(mut far) = TcpStream::connect(address).await else { return };
    let _ = (near.set_nodelay(true), far.set_nodelay(true));
    let (near, far) = (near.split(), far.split());
    // If one direction fails, the bytes of the other one still arrive.
    let _ = tokio::join!(requests.carry(near.0, far.1), answers.carry(far.0, near.1));
}

impl Wire {
    /// Passes bytes on, and then the end of the connection.
    async fn carry(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
        let window = Semaphore::new(WINDOW_BYTES);
        let (send, mut in_flight) = mpsc::unbounded_channel();
        let read = async {
            let mut buffer = vec![0; CHUNK_BYTES];
            while let Ok(count @ 1..) = from.read(&mut buffer).await {
                let bytes = u32::try_from(count).unwrap();
                let room = window.acquire_many(bytes).await.unwrap();
                self.transmit(bytes).await;
                let _ = send.send((self.due(), buffer[..count].to_vec(), room));
            }
            drop(send);
            Ok(())
        };
        let write = async {
            while let Some((due, bytes, _room)) = in_flight.recv().await {
                self.arrival(due).await;
                to.write_all(&bytes).await?;
            }
            self.arrival(self.due()).await;
            to.shutdown().await
        };
        tokio::try_join!(read, write).map(drop)
    }

    async fn transmit(&self, bytes: u32) {
        let Some(rate) = self.faults.borrow().bytes_per_second else { return };
        let _busy = self.busy.lock().await;
        sleep(Duration::from_secs(1) * bytes / rate).await;
    }

    /// When bytes arrive that are sent now.
    fn due(&self) -> Instant {
        Instant::now() + self.faults.borrow().delay
    }

    async fn arrival(&self, due: Instant) {
        // A timer takes up to a millisecond, even for a time that has passed.
        if due > Instant::now() {
            sleep_until(due).await;
        }
        self.faults.subscribe().wait_for(|faults| !faults.is_held).await.unwrap();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    /// A network of three nodes, and the port of node 0.
    async fn network() -> (Network, TcpListener) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        (Network::new(&vec![listener.local_addr().unwrap().to_string(); 3]), listener)
    }

    async fn dial(network: &Network, client: usize) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((source(client), 0).into()).unwrap();
        socket.connect(network.addresses[0]).await.unwrap()
    }

    /// Both ends of a connection to node 0.
    async fn ends(network: &Network, port: &TcpListener, client: usize) -> (TcpStream, TcpStream) {
        (dial(network, client).await, port.accept().await.unwrap().0)
    }

    async fn assert_passes(from: &mut TcpStream, to: &mut TcpStream) {
        from.write_u8(7).await.unwrap();
        assert_eq!(to.read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn held_bytes_arrive_later_and_in_order_and_other_ways_are_not_held() {
        let (network, port) = network().await;
        let (mut held, mut other) =
            (ends(&network, &port, 1).await, ends(&network, &port, 2).await);
        network.hold(|way| way.from == 1);
        let sent: Vec<u8> = (0..3 * CHUNK_BYTES).map(|at| (at % 251) as u8).collect();
        held.0.write_all(&sent).await.unwrap();
        held.0.shutdown().await.unwrap();
        assert_passes(&mut held.1, &mut held.0).await;
        assert_passes(&mut other.0, &mut other.1).await;
        assert!(timeout(Duration::from_millis(100), held.1.read_u8()).await.is_err());
        network.release(|_| true);
        let mut received = Vec::new();
        held.1.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, sent);
    }

    #[tokio::test]
    async fn bytes_do_not_overtake_delayed_ones() {
        let (network, port) = network().await;
        let (mut client, mut server) = ends(&network, &port, 1).await;
        let (delay, begun) = (Duration::from_millis(200), Instant::now());
        network.delay(delay, |way| way.is_answer);
        server.write_u8(1).await.unwrap();
        // Meanwhile the relay, which runs on this thread, reads that byte.
        for _ in 0..3 {
            assert_passes(&mut client, &mut server).await;
        }
        network.delay(Duration::ZERO, |_| true);
        server.write_u8(2).await.unwrap();
        assert_eq!(client.read_u16().await.unwrap(), 0x0102);
        assert!(begun.elapsed() >= delay);
    }
}
