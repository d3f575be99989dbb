//! TCP between hosts. Nothing reaches a real network.
//!
//! The segments of a connection arrive in order. One that meets a cut link is sent again later,
//! with a backoff, so connections resume one by one when the link is back.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::c_int;
use std::net::{Ipv4Addr, SocketAddrV4};

use libc::{EAGAIN, ECONNREFUSED, ECONNRESET, EPIPE};
use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP};
use rand::RngExt;

use super::{Errno, Event, HOSTS, Kernel, Micros, Object, with};

/// The last byte of the first host's address.
const FIRST_HOST: u8 = 10;
/// The first retransmission. The time doubles up to four times.
const RETRANSMIT: Micros = 200_000;
/// Retransmissions until a closed socket is forgotten.
const ORPHAN_TRIES: u32 = 8;
/// More than a heartbeat or a status.
const LARGE_BYTES: usize = 8000;

pub(super) type SocketId = usize;

/// One direction between two hosts.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Link {
    pub(crate) delay: Micros,
    /// No segment gets through.
    pub(crate) is_cut: bool,
    /// Connections that are opened in this direction carry nothing, in either direction.
    pub(crate) is_barred: bool,
    /// Only the answers on connections that are opened in this direction are cut.
    pub(crate) loses_answers: bool,
    /// Segments above [`LARGE_BYTES`] do not get through, as with a wrong MTU.
    pub(crate) loses_large: bool,
    /// A segment resets its connection, as at a firewall that rejects. New ones are refused.
    pub(crate) rejects: bool,
}

#[derive(Default)]
pub(super) struct Network {
    sockets: Vec<Socket>,
    /// By host and port.
    listeners: BTreeMap<(usize, u16), SocketId>,
}

#[derive(Default)]
struct Socket {
    host: usize,
    port: u16,
    /// `None` until it is accepted, and when it is closed.
    fd: Option<c_int>,
    is_closed: bool,
    /// Connections that wait to be accepted.
    backlog: VecDeque<SocketId>,
    /// The other end, from `connect` on.
    other: Option<SocketId>,
    /// This end has opened the connection.
    is_caller: bool,
    is_connected: bool,
    error: Option<Errno>,
    /// Segments under way, with the times at which they arrive.
    outbox: VecDeque<(Micros, Segment)>,
    retransmissions: u32,
    /// Bytes that were sent, and that the other end has not read.
    unread: usize,
    /// A send has found the window full.
    is_blocked: bool,
    inbox: VecDeque<u8>,
    has_fin: bool,
}

enum Segment {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset,
}

/// The address of a port on `host`.
pub(crate) fn address(host: usize, port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, FIRST_HOST + host as u8), port)
}

/// Resets each connection of `host` with a chance of one half.
pub(crate) fn reset_connections(host: usize) {
    with(|kernel| {
        for id in 0..kernel.network.sockets.len() {
            let socket = &kernel.network.sockets[id];
            let is_open = socket.host == host && socket.is_connected && !socket.is_closed;
            if is_open && kernel.chance.random() {
                kernel.reset(id);
                kernel.transmit(id, Segment::Reset);
            }
        }
    });
}

/// Ends TCP's backoff among `hosts`, and the delay of what was sent under earlier conditions.
pub(crate) fn hurry(hosts: &[usize]) {
    with(|kernel| {
        let sockets = &mut kernel.network.sockets;
        let mut hurried = Vec::new();
        kernel.events.retain(|(at, _), event| {
            let Event::Arrive(id) = *event else { return true };
            let other = sockets[id].other.expect("only connections send");
            let (from, to) = (sockets[id].host, sockets[other].host);
            if !hosts.contains(&from) || !hosts.contains(&to) {
                return true;
            }
            let latest = kernel.now + kernel.conditions.links[from][to].delay;
            sockets[id].outbox.iter_mut().for_each(|(at, _)| *at = latest.min(*at));
            sockets[id].retransmissions = 0;
            hurried.push((latest.min(*at), id));
            false
        });
        hurried.into_iter().for_each(|(at, id)| _ = kernel.schedule(at, Event::Arrive(id)));
    });
}

impl Network {
    fn add(&mut self, socket: Socket) -> SocketId {
        self.sockets.push(socket);
        self.sockets.len() - 1
    }

    /// Ends the sockets of `host` without a word to their other ends.
    pub(super) fn forget(&mut self, host: usize) {
        self.listeners.retain(|(at, _), _| *at != host);
        for socket in self.sockets.iter_mut().filter(|socket| socket.host == host) {
            socket.outbox.clear();
            socket.is_closed = true;
        }
    }

    /// The addresses of a socket and of its other end.
    pub(super) fn addresses(&self, id: SocketId) -> (SocketAddrV4, Option<SocketAddrV4>) {
        let of = |id: SocketId| address(self.sockets[id].host, self.sockets[id].port);
        (of(id), self.sockets[id].other.map(of))
    }

    pub(super) fn bind(&mut self, id: SocketId, port: u16) {
        self.sockets[id].port = port;
    }

    pub(super) fn listen(&mut self, id: SocketId) {
        self.listeners.insert((self.sockets[id].host, self.sockets[id].port), id);
    }

    pub(super) fn error(&self, id: SocketId) -> Errno {
        self.sockets[id].error.unwrap_or(0)
    }

    /// Takes the next connection of a listener.
    pub(super) fn accept(&mut self, listener: SocketId) -> Result<SocketId, Errno> {
        self.sockets[listener].backlog.pop_front().ok_or(EAGAIN)
    }
}

impl Kernel {
    /// Makes `fd` the descriptor of an accepted socket, or of a new one.
    pub(super) fn add_socket(&mut self, fd: c_int, accepted: Option<SocketId>) {
        let (host, port) = (self.host(), 10_000 + (self.network.sockets.len() % 50_000) as u16);
        let new = || self.network.add(Socket { host, port, ..Socket::default() });
        let id = accepted.unwrap_or_else(new);
        self.network.sockets[id].fd = Some(fd);
        self.add_descriptor(fd, Object::Socket(id));
    }

    /// Begins to connect.
    pub(super) fn connect(&mut self, id: SocketId, to: SocketAddrV4) -> Result<(), Errno> {
        let host = (0..HOSTS).find(|host| address(*host, to.port()) == to);
        let (host, port) = (host.ok_or(libc::ENETUNREACH)?, to.port());
        let other = self.network.add(Socket { host, port, other: Some(id), ..Socket::default() });
        let socket = &mut self.network.sockets[id];
        (socket.other, socket.is_caller) = (Some(other), true);
        self.transmit(id, Segment::Syn);
        Err(libc::EINPROGRESS)
    }

    pub(super) fn send(&mut self, id: SocketId, parts: &[&[u8]]) -> Result<usize, Errno> {
        let Socket { host, other, .. } = self.network.sockets[id];
        let to = other.map_or(host, |other| self.network.sockets[other].host);
        // As with TCP, the window grows with the delay.
        let window = self.conditions.window.max(self.conditions.links[host][to].delay as usize * 8);
        let socket = &mut self.network.sockets[id];
        if socket.error.is_some() {
            return Err(EPIPE);
        }
        let mut bytes = parts.concat();
        let room = window.saturating_sub(socket.unread);
        socket.is_blocked = bytes.len() > room;
        if room == 0 {
            return Err(EAGAIN);
        }
        bytes.truncate(room);
        let sent = bytes.len();
        socket.unread += sent;
        self.transmit(id, Segment::Data(bytes));
        Ok(sent)
    }

    pub(super) fn receive(
        &mut self,
        id: SocketId,
        buffer: &mut [u8],
        peeks: bool,
    ) -> Result<usize, Errno> {
        let socket = &mut self.network.sockets[id];
        if socket.inbox.is_empty() {
            return if socket.has_fin { Ok(0) } else { Err(socket.error.unwrap_or(EAGAIN)) };
        }
        let read = buffer.len().min(socket.inbox.len());
        buffer[..read].copy_from_slice(&socket.inbox.make_contiguous()[..read]);
        if peeks {
            return Ok(read);
        }
        socket.inbox.drain(..read);
        let other = socket.other.expect("it has sent something");
        self.network.sockets[other].unread -= read;
        if std::mem::take(&mut self.network.sockets[other].is_blocked) {
            self.report(other);
        }
        Ok(read)
    }

    /// Ends the sending half of a connection.
    pub(super) fn shut_down(&mut self, id: SocketId) {
        self.transmit(id, Segment::Fin);
    }

    pub(super) fn close_socket(&mut self, id: SocketId) {
        let socket = &mut self.network.sockets[id];
        socket.fd = None;
        if std::mem::replace(&mut socket.is_closed, true) {
            return;
        }
        let is_read = std::mem::take(&mut socket.inbox).is_empty();
        let (backlog, has_other) = (std::mem::take(&mut socket.backlog), socket.other.is_some());
        self.network.listeners.retain(|_, listener| *listener != id);
        backlog.into_iter().for_each(|waiting| self.close_socket(waiting));
        if has_other {
            self.transmit(id, if is_read { Segment::Fin } else { Segment::Reset });
        }
    }

    /// Tells the owner of a socket what it is ready for.
    pub(super) fn report(&mut self, id: SocketId) {
        let socket = &self.network.sockets[id];
        let events = [
            (!socket.inbox.is_empty() || !socket.backlog.is_empty(), EPOLLIN),
            (socket.is_connected && !socket.is_blocked, EPOLLOUT),
            (socket.has_fin, EPOLLIN | EPOLLRDHUP),
            (socket.error.is_some(), EPOLLIN | EPOLLOUT | EPOLLERR | EPOLLHUP),
        ];
        let events = events.iter().filter(|(is, _)| *is).fold(0, |all, (_, some)| all | some);
        if let Some(fd) = socket.fd {
            self.notify(fd, events);
        }
    }

    fn reset(&mut self, id: SocketId) {
        let socket = &mut self.network.sockets[id];
        socket.error = Some(if socket.is_connected { ECONNRESET } else { ECONNREFUSED });
        self.report(id);
    }

    fn transmit(&mut self, id: SocketId, segment: Segment) {
        let sockets = &self.network.sockets;
        let Some(other) = sockets[id].other else { return };
        let delay = self.conditions.links[sockets[id].host][sockets[other].host].delay;
        let at = self.now + self.chance.random_range(delay..=delay + delay / 8 + 50);
        let outbox = &mut self.network.sockets[id].outbox;
        outbox.push_back((at, segment));
        if outbox.len() == 1 {
            self.schedule(at, Event::Arrive(id));
        }
    }

    /// Delivers the first segment of a socket, or sends it again later.
    pub(super) fn arrive(&mut self, id: SocketId) {
        let (sockets, links) = (&mut self.network.sockets, &self.conditions.links);
        let other = sockets[id].other.expect("only connections send");
        let to = sockets[other].host;
        let socket = &mut sockets[id];
        if socket.outbox.is_empty() {
            return;
        }
        let (there, back) = (links[socket.host][to], links[to][socket.host]);
        let is_barred =
            if socket.is_caller { there.is_barred } else { back.is_barred || back.loses_answers };
        let is_large = matches!(&socket.outbox[0].1, Segment::Data(it) if it.len() > LARGE_BYTES);
        if there.is_cut || there.loses_large && is_large || is_barred || self.is_off[to] {
            let backoff = RETRANSMIT << socket.retransmissions.min(4);
            socket.retransmissions += 1;
            if socket.is_closed && socket.retransmissions > ORPHAN_TRIES {
                return socket.outbox.clear();
            }
            let at = self.now + self.about(backoff);
            self.schedule(at, Event::Arrive(id));
            return;
        }
        socket.retransmissions = 0;
        let (_, segment) = socket.outbox.pop_front().expect("it is not empty");
        if let Some(&(at, _)) = socket.outbox.front() {
            self.schedule(at, Event::Arrive(id));
        }
        if there.rejects {
            self.reset(id);
            return self.reset(other);
        }
        self.deliver(other, segment);
    }

    fn deliver(&mut self, id: SocketId, segment: Segment) {
        let socket = &mut self.network.sockets[id];
        match segment {
            Segment::Syn => match self.network.listeners.get(&(socket.host, socket.port)) {
                Some(&listener) => {
                    (socket.is_connected, socket.is_closed) = (true, false);
                    self.network.sockets[listener].backlog.push_back(id);
                    self.report(listener);
                    self.transmit(id, Segment::SynAck);
                }
                None => {
                    socket.is_closed = true;
                    self.transmit(id, Segment::Reset);
                }
            },
            Segment::Reset => self.reset(id),
            Segment::Fin if socket.is_closed => {}
            _ if socket.is_closed => self.transmit(id, Segment::Reset),
            _ if socket.error.is_some() => {}
            Segment::SynAck => socket.is_connected = true,
            Segment::Data(bytes) => socket.inbox.extend(bytes),
            Segment::Fin => socket.has_fin = true,
        }
        self.report(id);
    }
}
