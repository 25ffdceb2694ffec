//! The open connections of a port, and which of them is evicted for a new one.
//!
//! A full port that only refused connections would belong to the client that came first. So a new
//! connection evicts one that no authenticated call uses: an anonymous one of the address that has
//! most of them, or an idle one.
//!
//! A connection is *anonymous* until its first call with a valid credential. It counts in one
//! *group*: first that of its address, then that of its user. Connections of backends, operators,
//! nodes and proxies are *trusted*, and share one group. The group also selects the *allowance*,
//! from which a connection renews its *read credit*: the frames that it may send without a
//! successful response.
//!
//! Owner of the state: [`Connections`], behind one lock. Calls take it only when they change the
//! client of their connection, at most twice in its life, or the address of an anonymous one.
//!
//! Invariant: a connection is not evicted while an authenticated call is in flight on it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::Waker;
use std::time::Duration;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::credit::{Allowance, Credit};

/// Maximum number of connections that only one user has used. Beyond it the oldest idle one is
/// evicted.
pub const CONNECTIONS_PER_USER_MAX: usize = 64;
/// A full port evicts idle connections before anonymous ones while at most one in this many connections is
/// anonymous. So new clients do not evict each other during their handshakes.
const ANONYMOUS_PARTS: usize = 8;
/// Maximum number of connections that one search for an idle connection looks at.
const IDLE_SEARCH_MAX: usize = 256;
/// Number of free places from which a port is not near its limit.
const FREE_PLACES_MIN: usize = 64;
/// Number of allowances of read credit. The hash of a group selects one, so two groups may share it. In
/// return it outlasts the group's connections, and a client gains nothing by reconnecting.
const ALLOWANCES: usize = 1 << 14;
/// Values of [`Connection::client`] that are no hash of a user id.
const ANONYMOUS: u64 = 0;
const TRUSTED: u64 = 1;

/// The caller of a call, as far as connection limits need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client<'a> {
    /// A caller without a valid credential.
    Anonymous,
    /// A user with a token.
    User(&'a str),
    /// An application backend, an operator or a node.
    Trusted,
}

/// The limits of a port, or of several ports together.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionLimits {
    /// Name of the limit, for the log.
    pub name: &'static str,
    /// Maximum number of connections.
    pub connections_max: usize,
    /// Maximum number of connections that have not had an authenticated call.
    pub anonymous_max: usize,
}

/// The group in which a connection counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Group {
    /// The anonymous connections of an IPv4 address, or of an IPv6 network of 64 bits.
    Address(u64),
    /// The connections with this value of [`Connection::client`].
    Client(u64),
}

impl Group {
    fn of(address: IpAddr) -> Self {
        Self::Address(match address {
            IpAddr::V4(address) => address.to_bits().into(),
            IpAddr::V6(address) => (address.to_bits() >> u64::BITS) as u64,
        })
    }

    fn keys(self) -> RangeInclusive<Key> {
        (self, 0)..=(self, u64::MAX)
    }
}

/// A connection's group and number.
type Key = (Group, u64);

#[derive(Default)]
struct Table {
    /// All connections. Those of addresses sort before those of clients, and the oldest of a group
    /// comes first.
    open: BTreeMap<Key, Arc<Connection>>,
    /// The number of connections of each address.
    counts: HashMap<Group, usize>,
    /// The oldest connection of each address, by that number and then by age. The last one is
    /// evicted first.
    ranking: BTreeSet<(usize, Reverse<u64>, Group)>,
    /// The number of anonymous connections.
    anonymous: usize,
    next_number: u64,
    /// Where the next search for an idle connection begins.
    searched_through: Option<Key>,
}

impl Table {
    /// The entry of a group in `ranking`. `None` for the group of a client, which has no count.
    fn rank(&self, group: Group) -> Option<(usize, Reverse<u64>, Group)> {
        let count = *self.counts.get(&group)?;
        let ((_, oldest), _) = self.open.range(group.keys()).next()?;
        Some((count, Reverse(*oldest), group))
    }

    /// Adds a connection, or removes it with `None`. Returns the removed one.
    fn set(&mut self, key: Key, connection: Option<Arc<Connection>>) -> Option<Arc<Connection>> {
        let (group, adds) = (key.0, usize::from(connection.is_some()));

        // The rank depends on the group's connections, so it must be removed before they change.
        if let Some(rank) = self.rank(group) {
            self.ranking.remove(&rank);
        }
        let removed = match connection {
            Some(connection) => self.open.insert(key, connection),
            None => self.open.remove(&key),
        };
        if let Group::Address(_) = group {
            let removes = usize::from(removed.is_some());
            self.anonymous = self.anonymous + adds - removes;
            let count = self.counts.remove(&group).unwrap_or(0) + adds - removes;
            self.counts.extend((count > 0).then_some((group, count)));
            let rank = self.rank(group);
            self.ranking.extend(rank);
        }
        removed
    }

    /// The oldest connection of the address with the most anonymous ones.
    fn anonymous_victim(&self) -> Option<Key> {
        let (_, Reverse(number), group) = self.ranking.last()?;
        Some((*group, *number))
    }

    /// An idle connection that has had an authenticated call.
    /// Each search continues where the last one ended, so that busy connections at the start do not
    /// hide all idle ones.
    fn idle_victim(&mut self) -> Option<Key> {
        // The lowest key after those of all anonymous connections.
        let first = (Group::Client(0), 0);
        let from = self.searched_through.unwrap_or(first);
        let round = self.open.range(from..).chain(self.open.range(first..from));
        for (key, connection) in round.take(IDLE_SEARCH_MAX) {
            self.searched_through = Some(*key);
            if !connection.is_in_use() {
                return Some(*key);
            }
        }
        None
    }

    fn evict(&mut self, key: Key) {
        if let Some(connection) = self.set(key, None) {
            connection.is_evicted.store(true, Ordering::Release);
            connection.task.wake();
        }
    }
}

/// The open connections of the ports that share a limit.
pub struct Connections {
    limits: ConnectionLimits,
    /// Random, so that no user can choose the group of another one.
    hasher: RandomState,
    table: Mutex<Table>,
    opened_at: Instant,
    allowances: Box<[Allowance]>,
}

impl Connections {
    /// Creates a table without connections.
    pub fn new(limits: ConnectionLimits) -> Arc<Self> {
        Arc::new(Self {
            limits,
            hasher: RandomState::new(),
            table: Mutex::default(),
            opened_at: Instant::now(),
            allowances: (0..ALLOWANCES).map(|_| Allowance::default()).collect(),
        })
    }

    /// The limits.
    pub fn limits(&self) -> ConnectionLimits {
        self.limits
    }

    /// The number of open connections.
    pub fn count(&self) -> usize {
        self.table.lock().open.len()
    }

    /// Whether the next connection may open before the other tasks have run. Near a limit it may
    /// not: an evicted connection must close first, and a new one needs time for its first call.
    /// Far from the limits, the other tasks run after each `batch_max` connections.
    pub(crate) fn may_open_at_once(&self, batch_max: u64) -> bool {
        let table = self.table.lock();
        let max = self.limits.connections_max;
        !table.next_number.is_multiple_of(batch_max)
            && table.anonymous < self.limits.anonymous_max / 2
            && table.open.len() + FREE_PLACES_MIN.min(max / 2) < max
    }

    /// Adds an anonymous connection, and evicts another one if necessary. Returns `None` if the
    /// port is full of connections that are in use.
    pub fn open(self: &Arc<Self>, remote: SocketAddr) -> Option<OpenConnection> {
        let mut table = self.table.lock();
        if table.anonymous >= self.limits.anonymous_max {
            let victim = table.anonymous_victim()?;
            table.evict(victim);
        } else if table.open.len() >= self.limits.connections_max {
            let are_few = table.anonymous <= self.limits.connections_max / ANONYMOUS_PARTS;
            let idle = are_few.then(|| table.idle_victim()).flatten();
            // With many anonymous connections, one of them goes even if others are idle. So a flood
            // cannot push out authenticated clients.
            let victim = idle.or_else(|| table.anonymous_victim())?;
            table.evict(victim);
        }

        table.next_number += 1;
        let connection = Arc::new(Connection {
            connections: self.clone(),
            number: table.next_number,
            addresses: Mutex::new(Addresses::of(remote.ip())),
            opened_at: Instant::now(),
            client: AtomicU64::new(ANONYMOUS),
            calls: AtomicU32::new(0),
            anonymous_calls: AtomicU32::new(0),
            calls_begun: AtomicU32::new(0),
            call_ended_ms: AtomicU64::new(0),
            credit: Credit::new(self.opened_at.elapsed()),
            is_evicted: AtomicBool::new(false),
            task: AtomicWaker::new(),
        });
        table.set(connection.key(), Some(connection.clone()));
        Some(OpenConnection(connection))
    }

    /// Records the client of an authenticated call. A connection of several users belongs to a
    /// proxy, and does not count for any of them.
    fn identify(&self, connection: &Connection, client: u64) {
        let mut table = self.table.lock();

        // The key depends on the client, so the entry moves. An evicted connection has no entry,
        // and gets no new one.
        let removed = table.set(connection.key(), None);
        let client = match connection.client.load(Ordering::Relaxed) {
            known if known == ANONYMOUS || known == client => client,
            _ => TRUSTED,
        };
        connection.client.store(client, Ordering::Relaxed);
        table.set(connection.key(), removed);
        // The connection may wait for the credit of its former group.
        connection.task.wake();
        if client == TRUSTED {
            return;
        }
        // If all of the user's connections are in use, none is evicted, and the user exceeds the
        // limit. This connection is safe, because `begin_call` has counted its call already.
        let mut own = table.open.range(Group::Client(client).keys());
        if own.clone().count() > CONNECTIONS_PER_USER_MAX
            && let Some((&idle, _)) = own.find(|(_, other)| !other.is_in_use())
        {
            table.evict(idle);
        }
    }
}

/// Where a connection comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Addresses {
    /// The sender of the requests: the peer of the socket, or the one that a PROXY header names.
    pub peer: IpAddr,
    /// The client of the latest request. It differs if the peer is a trusted HTTP proxy.
    pub client: IpAddr,
}

impl Addresses {
    pub fn of(peer: IpAddr) -> Self {
        // A socket of IPv6 reports a client of IPv4 as ::ffff:ADDRESS.
        let peer = peer.to_canonical();
        Self { peer, client: peer }
    }
}

/// The state of a connection that its task and its calls share.
pub struct Connection {
    connections: Arc<Connections>,
    number: u64,
    /// While the connection is anonymous, they change under the table's lock.
    addresses: Mutex<Addresses>,
    opened_at: Instant,
    /// [`ANONYMOUS`], [`TRUSTED`], or the hash of its only user. Changes under the table's lock.
    client: AtomicU64,
    /// Authenticated calls in flight.
    calls: AtomicU32,
    /// Other calls in flight.
    anonymous_calls: AtomicU32,
    /// Counts all calls, and wraps around.
    calls_begun: AtomicU32,
    /// When the last call ended, in milliseconds after `opened_at`.
    call_ended_ms: AtomicU64,
    credit: Credit,
    is_evicted: AtomicBool,
    /// The task that reads the connection, and closes it when it is evicted.
    task: AtomicWaker,
}

impl Connection {
    pub(crate) fn addresses(&self) -> Addresses {
        *self.addresses.lock()
    }

    /// Records what a trusted proxy has said. An anonymous connection moves to its client's group.
    pub(crate) fn set_addresses(&self, addresses: Addresses) {
        if !self.is_anonymous() {
            *self.addresses.lock() = addresses;
        } else if self.addresses() != addresses {
            let mut table = self.connections.table.lock();
            let removed = table.set(self.key(), None);
            *self.addresses.lock() = addresses;
            table.set(self.key(), removed);
            // The connection may wait for the credit of its former group.
            self.task.wake();
        }
    }

    /// A number that no other open connection of this process has.
    pub fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Counts a call until the result is dropped.
    pub fn begin_call(self: &Arc<Self>, client: Client<'_>) -> CallInFlight {
        // `max` keeps the hash of a user apart from the two special values.
        let client = match client {
            Client::Anonymous => ANONYMOUS,
            Client::Trusted => TRUSTED,
            Client::User(id) => self.connections.hasher.hash_one(id).max(TRUSTED + 1),
        };
        let is_anonymous = client == ANONYMOUS;
        self.calls_begun.fetch_add(1, Ordering::Relaxed);
        let others = self.counter(is_anonymous).fetch_add(1, Ordering::AcqRel);
        let known = self.client.load(Ordering::Relaxed);
        if !is_anonymous && known != client && known != TRUSTED {
            self.connections.identify(self, client);
        }
        CallInFlight {
            connection: self.clone(),
            is_anonymous,
            is_first: others == 0,
        }
    }

    /// Whether the connection must close, because another one has taken its place.
    pub fn is_evicted(&self) -> bool {
        self.is_evicted.load(Ordering::Acquire)
    }

    /// Has the task woken when the connection is evicted, or changes its group.
    pub(crate) fn wake_on_change(&self, task: &Waker) {
        self.task.register(task);
    }

    /// Whether the connection belongs to a backend, an operator or a proxy. It needs no credit.
    pub(crate) fn is_trusted(&self) -> bool {
        self.client.load(Ordering::Relaxed) == TRUSTED
    }

    /// The read credit, renewed if it was used up. At 0 the connection must pause.
    pub(crate) fn renewed_credit(&self) -> u32 {
        if self.credit.left() == 0 {
            let allowance = &self.connections.allowances[self.allowance_index()];
            let now = self.connections.opened_at.elapsed();
            self.credit.renew(allowance, now);
        }
        self.credit.left()
    }

    pub(crate) fn spend_credit(&self, cost: u32) {
        self.credit.spend(cost);
    }

    /// Counts an error response until the result is dropped. `None` if there is no limit.
    pub fn begin_error(&self) -> Option<UnwrittenError> {
        let index = (!self.is_trusted()).then(|| self.allowance_index())?;
        self.connections.allowances[index].begin_error();
        let connections = self.connections.clone();
        Some(UnwrittenError { connections, index })
    }

    /// Whether the connections of its group hold too many errors that their client has not read.
    pub(crate) fn has_too_many_errors(&self) -> bool {
        !self.is_trusted()
            && self.connections.allowances[self.allowance_index()].has_too_many_errors()
    }

    fn allowance_index(&self) -> usize {
        let (group, _) = self.key();
        (self.connections.hasher.hash_one(group) % ALLOWANCES as u64) as usize
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        self.client.load(Ordering::Relaxed) == ANONYMOUS
    }

    pub(crate) fn calls_begun(&self) -> u32 {
        self.calls_begun.load(Ordering::Relaxed)
    }

    /// Since when no call is in flight; `None` while one is.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let is_idle = !self.is_in_use() && self.anonymous_calls.load(Ordering::Acquire) == 0;
        let ended = Duration::from_millis(self.call_ended_ms.load(Ordering::Relaxed));
        is_idle.then(|| self.opened_at + ended)
    }

    /// Whether an authenticated call is the only call in flight.
    pub(crate) fn has_one_call(&self) -> bool {
        self.calls.load(Ordering::Relaxed) == 1 && self.anonymous_calls.load(Ordering::Relaxed) == 0
    }

    fn is_in_use(&self) -> bool {
        self.calls.load(Ordering::Acquire) > 0
    }

    fn counter(&self, is_anonymous: bool) -> &AtomicU32 {
        if is_anonymous {
            &self.anonymous_calls
        } else {
            &self.calls
        }
    }

    fn key(&self) -> Key {
        match self.client.load(Ordering::Relaxed) {
            ANONYMOUS => (Group::of(self.addresses().client), self.number),
            client => (Group::Client(client), self.number),
        }
    }
}

/// A connection in its table; dropping it removes it.
pub struct OpenConnection(Arc<Connection>);

impl std::ops::Deref for OpenConnection {
    type Target = Arc<Connection>;

    fn deref(&self) -> &Arc<Connection> {
        &self.0
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        let mut table = self.0.connections.table.lock();
        table.set(self.0.key(), None);
    }
}

/// An error response that is still in the node's memory; dropping it ends that.
pub struct UnwrittenError {
    connections: Arc<Connections>,
    index: usize,
}

impl Drop for UnwrittenError {
    fn drop(&mut self) {
        self.connections.allowances[self.index].end_error();
    }
}

/// A call on a connection; dropping it ends it.
pub struct CallInFlight {
    connection: Arc<Connection>,
    is_anonymous: bool,
    is_first: bool,
}

impl CallInFlight {
    /// Whether the connection had no call of the same kind, anonymous or authenticated, in flight
    /// when this one began.
    pub fn is_first(&self) -> bool {
        self.is_first
    }

    /// Gives the connection read credit for a part of a successful response, unless the call is
    /// anonymous.
    pub fn earn_credit(&self, bytes: usize, is_first_part: bool) {
        if !self.is_anonymous && !self.connection.is_trusted() {
            self.connection.credit.earn(bytes, is_first_part);
        }
    }
}

impl Drop for CallInFlight {
    fn drop(&mut self) {
        let connection = &self.connection;
        let now_ms = u64::try_from(connection.opened_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        connection.call_ended_ms.store(now_ms, Ordering::Relaxed);
        let calls = connection.counter(self.is_anonymous);
        calls.fetch_sub(1, Ordering::AcqRel);
    }
}
