//! TCP between hosts. A cut link holds its packets back until it heals, as retransmissions do: a
//! connection never loses or reorders bytes.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;

use libc::c_int;

use crate::scheduler::NEVER;
use crate::{HostId, ProcessId, Result, World};

/// The time of a packet on a link without a fault.
const LATENCY_NS: Range<u64> = 30_000..200_000;
/// Maximum number of bytes that a socket has sent, and its peer has not read.
const WINDOW_BYTES: usize = 1 << 20;
/// TCP sends about this many packets after the way of its acknowledgements is cut (RFC 6928).
const CONGESTION_WINDOW_PACKETS: usize = 10;
/// The ports of sockets that do not choose one.
const EPHEMERAL_PORTS: Range<usize> = 32_768..61_000;

/// An index into `Network::sockets`.
#[derive(Clone, Copy)]
pub struct SocketId(pub usize);

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    New,
    Listening,
    Connected,
    /// Connected, and has sent its last byte.
    ShutDown,
    Failed(c_int),
    Closed,
}

pub struct Socket {
    /// The process and its descriptor, from `accept` until `close`.
    pub owner: Option<(ProcessId, c_int)>,
    pub address: SocketAddrV4,
    pub peer: Option<SocketId>,
    host: HostId,
    state: State,
    backlog: VecDeque<SocketId>,
    received: VecDeque<u8>,
    has_received_all: bool,
    unread_bytes: usize,
    last_arrival_ns: u64,
}

impl Socket {
    pub fn error(&self) -> Option<c_int> {
        match self.state {
            State::Failed(error) => Some(error),
            _ => None,
        }
    }

    /// The events of epoll that hold now.
    pub fn events(&self) -> c_int {
        let when = |holds: bool, events| if holds { events } else { 0 };
        let has_room = self.state == State::Connected && self.unread_bytes < WINDOW_BYTES;
        when(
            !self.received.is_empty() || !self.backlog.is_empty(),
            libc::EPOLLIN,
        ) | when(has_room, libc::EPOLLOUT)
            | when(self.has_received_all, libc::EPOLLIN | libc::EPOLLRDHUP)
            | when(
                self.error().is_some(),
                libc::EPOLLIN | libc::EPOLLOUT | libc::EPOLLHUP,
            )
    }
}

enum Payload {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset(c_int),
}

struct Packet {
    from: SocketId,
    to: SocketId,
    payload: Payload,
}

/// One direction between two hosts.
#[derive(Default)]
pub struct Link {
    pub delay_ns: u64,
    /// A packet takes up to this much longer.
    pub jitter_ns: u64,
    is_cut: bool,
    /// Number of packets that may still pass; `None` while both directions work.
    window_packets: Option<usize>,
    held: Vec<Packet>,
}

#[derive(Default)]
pub struct Network {
    /// Closed sockets stay, without their buffers.
    pub sockets: Vec<Socket>,
    pub links: BTreeMap<(HostId, HostId), Link>,
    /// The last listener at each address. A closed one still names the host.
    listeners: BTreeMap<SocketAddrV4, SocketId>,
    /// By the time of arrival, and then in the order of sending.
    packets: BTreeMap<(u64, u64), Packet>,
    packets_sent: u64,
}

impl Network {
    pub fn next_arrival_ns(&self) -> u64 {
        self.packets.keys().next().map_or(NEVER, |(at, _)| *at)
    }

    pub fn add_socket(&mut self, host: HostId) -> SocketId {
        let port = EPHEMERAL_PORTS.start + self.sockets.len() % EPHEMERAL_PORTS.len();
        self.sockets.push(Socket {
            owner: None,
            address: SocketAddrV4::new(Ipv4Addr::LOCALHOST, port as u16),
            peer: None,
            host,
            state: State::New,
            backlog: VecDeque::new(),
            received: VecDeque::new(),
            has_received_all: false,
            unread_bytes: 0,
            last_arrival_ns: 0,
        });
        SocketId(self.sockets.len() - 1)
    }

    fn last_listener(&self, address: SocketAddrV4) -> Option<SocketId> {
        let any = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, address.port());
        self.listeners
            .get(&address)
            .or(self.listeners.get(&any))
            .copied()
    }

    fn listener(&self, address: SocketAddrV4) -> Option<SocketId> {
        let last = self.last_listener(address);
        last.filter(|id| self.sockets[id.0].state == State::Listening)
    }

    fn link_of(&mut self, packet: &Packet) -> &mut Link {
        let hosts = (
            self.sockets[packet.from.0].host,
            self.sockets[packet.to.0].host,
        );
        self.links.entry(hosts).or_default()
    }
}

impl World {
    pub fn socket(&mut self, id: SocketId) -> &mut Socket {
        &mut self.network.sockets[id.0]
    }

    pub fn set_cut(&mut self, (from, to): (HostId, HostId), is_cut: bool) {
        self.network.links.entry((from, to)).or_default().is_cut = is_cut;
        let is_any_cut = self.network.links.entry((to, from)).or_default().is_cut || is_cut;
        for hosts in [(from, to), (to, from)] {
            let link = self.network.links.entry(hosts).or_default();
            if link.is_cut {
                link.window_packets = Some(0);
            } else if is_any_cut {
                link.window_packets.get_or_insert(CONGESTION_WINDOW_PACKETS);
            } else {
                link.window_packets = None;
                for packet in std::mem::take(&mut link.held) {
                    self.deliver(packet);
                }
            }
        }
    }

    pub fn listen(&mut self, id: SocketId) -> Result<()> {
        let address = self.socket(id).address;
        if self.network.listener(address).is_some() {
            return Err(libc::EADDRINUSE);
        }
        self.network.listeners.insert(address, id);
        self.socket(id).state = State::Listening;
        Ok(())
    }

    pub fn connect(&mut self, id: SocketId, address: SocketAddrV4) {
        let host = self
            .socket(self.network.last_listener(address).unwrap_or(id))
            .host;
        let peer = self.network.add_socket(host);
        self.socket(peer).address = address;
        self.socket(peer).peer = Some(id);
        self.socket(id).peer = Some(peer);
        self.transmit(id, Payload::Syn);
    }

    pub fn accept(&mut self, id: SocketId) -> Result<SocketId> {
        self.socket(id).backlog.pop_front().ok_or(libc::EAGAIN)
    }

    pub fn send(&mut self, id: SocketId, parts: &[&[u8]]) -> Result<isize> {
        let socket = self.socket(id);
        let room = WINDOW_BYTES - socket.unread_bytes;
        match socket.state {
            State::Connected if room > 0 => {}
            State::Connected | State::New => return Err(libc::EAGAIN),
            _ => return Err(libc::EPIPE),
        }
        let mut data = parts.concat();
        data.truncate(room);
        let size = data.len();
        socket.unread_bytes += size;
        self.transmit(id, Payload::Data(data));
        Ok(size as isize)
    }

    pub fn read(&mut self, id: SocketId, buffer: &mut [u8], is_peek: bool) -> Result<isize> {
        let socket = self.socket(id);
        if socket.received.is_empty() && !socket.has_received_all {
            return Err(socket.error().unwrap_or(libc::EAGAIN));
        }
        let size = buffer.len().min(socket.received.len());
        buffer[..size].copy_from_slice(&socket.received.make_contiguous()[..size]);
        if let Some(peer) = socket.peer.filter(|_| !is_peek) {
            socket.received.drain(..size);
            if self.socket(peer).unread_bytes == WINDOW_BYTES {
                self.report_change(peer);
            }
            self.socket(peer).unread_bytes -= size;
        }
        Ok(size as isize)
    }

    pub fn shut_down(&mut self, id: SocketId) {
        if self.socket(id).state == State::Connected {
            self.socket(id).state = State::ShutDown;
            self.transmit(id, Payload::Fin);
        }
    }

    pub fn close(&mut self, id: SocketId) {
        if std::mem::take(&mut self.socket(id).received).is_empty() {
            self.shut_down(id);
        } else {
            self.transmit(id, Payload::Reset(libc::ECONNRESET));
        }
        let socket = self.socket(id);
        (socket.state, socket.owner) = (State::Closed, None);
        for waiting in std::mem::take(&mut socket.backlog) {
            self.close(waiting);
        }
    }

    fn transmit(&mut self, from: SocketId, payload: Payload) {
        let to = self
            .socket(from)
            .peer
            .expect("a socket that sends has a peer");
        let packet = Packet { from, to, payload };
        let link = self.network.link_of(&packet);
        let latency_ns = LATENCY_NS.start..LATENCY_NS.end + link.jitter_ns;
        let delay_ns = link.delay_ns + self.random.within(latency_ns);
        let arrival_ns = (self.now_ns + delay_ns).max(self.socket(from).last_arrival_ns);
        self.socket(from).last_arrival_ns = arrival_ns;
        self.network.packets_sent += 1;
        let key = (arrival_ns, self.network.packets_sent);
        self.network.packets.insert(key, packet);
    }

    pub fn deliver_packets(&mut self) {
        while self.network.next_arrival_ns() <= self.now_ns
            && let Some((_, packet)) = self.network.packets.pop_first()
        {
            let link = self.network.link_of(&packet);
            if link.window_packets == Some(0) {
                link.held.push(packet);
            } else {
                link.window_packets = link.window_packets.map(|left| left - 1);
                self.deliver(packet);
            }
        }
    }

    fn deliver(&mut self, Packet { to, payload, .. }: Packet) {
        let socket = self.socket(to);
        match (socket.state, payload) {
            (State::Closed, Payload::Fin | Payload::Reset(_)) => {}
            (State::Closed, _) => self.transmit(to, Payload::Reset(libc::ECONNRESET)),
            (_, Payload::Syn) => self.answer_syn(to),
            (_, Payload::SynAck) => socket.state = State::Connected,
            (_, Payload::Data(data)) => socket.received.extend(data),
            (_, Payload::Fin) => socket.has_received_all = true,
            (_, Payload::Reset(error)) => socket.state = State::Failed(error),
        }
        self.report_change(to);
    }

    fn answer_syn(&mut self, id: SocketId) {
        let address = self.socket(id).address;
        let Some(listener) = self.network.listener(address) else {
            return self.transmit(id, Payload::Reset(libc::ECONNREFUSED));
        };
        self.socket(id).host = self.socket(listener).host;
        self.socket(id).state = State::Connected;
        self.socket(listener).backlog.push_back(id);
        self.report_change(listener);
        self.transmit(id, Payload::SynAck);
    }
}
