//! The functions of libc for TCP and epoll. Each simulated socket has a real one that never
//! connects: it reserves the descriptor, and accepts the options.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::slice;

use libc::{c_int, epoll_event, sockaddr_in, socklen_t};

use crate::clock::MILLISECOND_NS;
use crate::network::SocketId;
use crate::scheduler::{Event, NEVER, Turn};
use crate::{ProcessId, World, to_libc};

/// The sockets and epoll instances of a process.
#[derive(Default)]
pub struct Descriptors {
    sockets: BTreeMap<c_int, SocketId>,
    /// The epoll instance and the token of each registered socket. All are edge-triggered.
    registrations: BTreeMap<c_int, (c_int, u64)>,
    /// The sockets with a change that epoll has not reported.
    changed: BTreeSet<c_int>,
    /// The original of each duplicate: tokio registers through a duplicate of its epoll instance.
    originals: BTreeMap<c_int, c_int>,
}

impl World {
    pub fn report_change(&mut self, id: SocketId) {
        if let Some((process, fd)) = self.socket(id).owner {
            self.processes[process.0].descriptors.changed.insert(fd);
            self.wake_all(Event::Readiness(process));
        }
    }

    pub fn close_sockets(&mut self, process: ProcessId) {
        let descriptors = std::mem::take(&mut self.processes[process.0].descriptors);
        descriptors
            .sockets
            .into_values()
            .for_each(|id| self.close(id));
    }

    fn take_events(&mut self, process: ProcessId, epoll: c_int, room: usize) -> Vec<epoll_event> {
        let own = &mut self.processes[process.0].descriptors;
        let mut found = Vec::new();
        own.changed.retain(|fd| match own.registrations.get(fd) {
            Some(&(instance, token)) if instance == epoll && found.len() < room => {
                let events = self.network.sockets[own.sockets[fd].0].events() as u32;
                found.extend((events != 0).then_some(epoll_event { events, u64: token }));
                false
            }
            registration => registration.is_some(),
        });
        found
    }
}

impl Turn {
    pub fn socket_id(&mut self, fd: c_int) -> Option<SocketId> {
        self.process().descriptors.sockets.get(&fd).copied()
    }

    pub fn close_descriptor(&mut self, fd: c_int) {
        let own = &mut self.process().descriptors;
        own.originals.remove(&fd);
        own.registrations.remove(&fd);
        if let Some(id) = own.sockets.remove(&fd) {
            self.close(id);
        }
    }

    unsafe fn open_descriptor(&mut self, id: SocketId, flags: c_int) -> c_int {
        let fd = libc::socket(libc::AF_INET, libc::SOCK_STREAM | flags, 0);
        assert!(fd >= 0, "cannot open a socket; raise `ulimit -n`");
        self.process().descriptors.sockets.insert(fd, id);
        self.socket(id).owner = Some((self.process_id(), fd));
        fd
    }

    unsafe fn write_address(
        &mut self,
        id: SocketId,
        to: *mut sockaddr_in,
        size: *mut socklen_t,
    ) -> c_int {
        if let Some(to) = to.as_mut() {
            let address = self.socket(id).address;
            to.sin_family = libc::AF_INET as _;
            to.sin_addr.s_addr = address.ip().to_bits().to_be();
            to.sin_port = address.port().to_be();
            *size = size_of::<sockaddr_in>() as _;
        }
        0
    }
}

fn read_address(address: &sockaddr_in) -> SocketAddrV4 {
    let ip = u32::from_be(address.sin_addr.s_addr);
    SocketAddrV4::new(ip.into(), u16::from_be(address.sin_port))
}

replace! {
    fn socket(turn, family: c_int, kind: c_int, protocol: c_int) -> c_int {
        let flags = kind & (libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC);
        (family == libc::AF_INET && kind - flags == libc::SOCK_STREAM).then(|| {
            let host = turn.process().host;
            let id = turn.network.add_socket(host);
            turn.open_descriptor(id, flags)
        })
    }

    fn bind(turn, fd: c_int, address: *const sockaddr_in, size: socklen_t) -> c_int {
        let id = turn.socket_id(fd)?;
        let (own, given) = (&mut turn.socket(id).address, read_address(&*address));
        own.set_ip(*given.ip());
        if given.port() != 0 {
            own.set_port(given.port());
        }
        Some(0)
    }

    fn listen(turn, fd: c_int, backlog: c_int) -> c_int {
        let id = turn.socket_id(fd)?;
        to_libc(turn.listen(id).map(|()| 0))
    }

    fn connect(turn, fd: c_int, address: *const sockaddr_in, size: socklen_t) -> c_int {
        let id = turn.socket_id(fd)?;
        turn.connect(id, read_address(&*address));
        to_libc(Err(libc::EINPROGRESS))
    }

    fn accept4(turn, fd: c_int, to: *mut sockaddr_in, size: *mut socklen_t, flags: c_int) -> c_int {
        let listener = turn.socket_id(fd)?;
        to_libc(turn.accept(listener).map(|id| {
            let peer = turn.socket(id).peer.expect("a connection has a peer");
            turn.write_address(peer, to, size);
            turn.open_descriptor(id, flags)
        }))
    }

    fn getsockname(turn, fd: c_int, to: *mut sockaddr_in, size: *mut socklen_t) -> c_int {
        let id = turn.socket_id(fd)?;
        Some(turn.write_address(id, to, size))
    }

    fn getpeername(turn, fd: c_int, to: *mut sockaddr_in, size: *mut socklen_t) -> c_int {
        let id = turn.socket_id(fd)?;
        let peer = turn.socket(id).peer?;
        Some(turn.write_address(peer, to, size))
    }

    fn getsockopt(
        turn, fd: c_int, level: c_int, name: c_int, value: *mut c_int, size: *mut socklen_t
    ) -> c_int {
        let id = turn.socket_id(fd).filter(|_| (level, name) == (libc::SOL_SOCKET, libc::SO_ERROR))?;
        *value = turn.socket(id).error()?;
        Some(0)
    }

    fn send(turn, fd: c_int, data: *const u8, size: usize, flags: c_int) -> isize {
        turn.write(fd, &[slice::from_raw_parts(data, size)], None)
    }

    fn recv(turn, fd: c_int, buffer: *mut u8, size: usize, flags: c_int) -> isize {
        let id = turn.socket_id(fd)?;
        to_libc(turn.read(id, slice::from_raw_parts_mut(buffer, size), flags & libc::MSG_PEEK != 0))
    }

    fn shutdown(turn, fd: c_int, direction: c_int) -> c_int {
        let id = turn.socket_id(fd)?;
        if direction != libc::SHUT_RD {
            turn.shut_down(id);
        }
        Some(0)
    }

    fn fcntl(turn, fd: c_int, command: c_int, argument: usize) -> c_int {
        (command == libc::F_DUPFD_CLOEXEC).then(|| {
            assert!(turn.socket_id(fd).is_none(), "duplicates of sockets are not simulated");
            let duplicate = libc::fcntl(fd, command, argument);
            turn.process().descriptors.originals.insert(duplicate, fd);
            duplicate
        })
    }

    fn epoll_ctl(turn, epoll: c_int, operation: c_int, fd: c_int, event: *mut epoll_event) -> c_int {
        let readiness = Event::Readiness(turn.process_id());
        turn.wake_all(readiness);
        turn.socket_id(fd)?;
        let own = &mut turn.process().descriptors;
        if operation == libc::EPOLL_CTL_DEL {
            own.registrations.remove(&fd);
        } else {
            let epoll = *own.originals.get(&epoll).unwrap_or(&epoll);
            own.registrations.insert(fd, (epoll, (*event).u64));
            own.changed.insert(fd);
        }
        Some(0)
    }

    fn epoll_wait(turn, epoll: c_int, events: *mut epoll_event, room: c_int, wait_ms: c_int) -> c_int {
        let process = turn.process_id();
        let deadline_ns = u64::try_from(wait_ms).map_or(NEVER, |ms| turn.now_ns + ms * MILLISECOND_NS);
        // A busy runtime only polls, and must not keep the turn.
        if wait_ms == 0 {
            turn.wait(None, 0);
        }
        loop {
            turn.process().polls += 1;
            let real = libc::epoll_wait(epoll, events, room, 0).max(0) as usize;
            let simulated = turn.take_events(process, epoll, room as usize - real);
            events.add(real).copy_from(simulated.as_ptr(), simulated.len());
            if real + simulated.len() > 0 || turn.now_ns >= deadline_ns {
                return Some((real + simulated.len()) as c_int);
            }
            turn.wait(Some(Event::Readiness(process)), deadline_ns);
        }
    }
}
