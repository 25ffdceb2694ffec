//! The devices of one worker process, and their state.
//!
//! A probe is a message that a random connected device sends, to measure the time until its
//! acknowledgement.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::index;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, interval};

use super::CrowdArguments;
use super::counts::{Counts, FinishedSend, unix_ms};
use super::nodes::{Nodes, SEND_LIMIT};

/// Number of random devices that a probe tries in order to find a connected one.
const PICKS_MAX: usize = 64;
/// Number of attempts that a worker begins before its other tasks run again.
pub const ATTEMPTS_PER_BATCH_MAX: usize = 32;

/// The devices of one worker process. They all run on one thread.
pub struct Crowd {
    pub nodes: Nodes,
    pub counts: RefCell<Counts>,
    /// The places of the attempts that begin after the other tasks have run.
    pub batch: Semaphore,
    /// Whether the impatient devices obey delays, too.
    pub obeys: Cell<bool>,
    /// The share of the devices that ignore the delays that nodes ask for.
    pub impatient_share: f64,
    /// The numbers of this worker's users. Each has one device, and one of `slots`.
    pub users: Range<usize>,
    slots: Vec<Slot>,
    all_users: usize,
    watches: usize,
    pub workers: usize,
    rate: u32,
}

/// The part of a device that other tasks see.
#[derive(Default)]
pub struct Slot {
    /// The node that has welcomed the current stream.
    pub node: Cell<Option<usize>>,
    pub is_catching_up: Cell<bool>,
    pub handover_until: Cell<Option<Instant>>,
    /// The unanswered send. Each new stream repeats it.
    pub probe: Cell<Option<Probe>>,
    pub has_new_probe: Notify,
}

#[derive(Clone, Copy)]
pub struct Probe {
    began: Instant,
    /// Since the Unix epoch. It is also the id of the request and of the message.
    pub began_ms: u64,
    node: usize,
}

impl Slot {
    pub fn is_in_handover(&self) -> bool {
        let until = self.handover_until.get();
        until.is_some_and(|until| Instant::now() < until)
    }
}

impl Crowd {
    pub fn new(arguments: &CrowdArguments, nodes: Nodes, worker: usize) -> Rc<Self> {
        let (all_users, workers) = (arguments.devices as usize, arguments.workers());
        let users = all_users * worker / workers..all_users * (worker + 1) / workers;
        Rc::new(Self {
            counts: RefCell::new(Counts::new(nodes.count())),
            nodes,
            batch: Semaphore::new(ATTEMPTS_PER_BATCH_MAX),
            obeys: Cell::new(arguments.impatient_after_signal),
            impatient_share: arguments.impatient_share,
            slots: users.clone().map(|_| Slot::default()).collect(),
            users,
            all_users,
            watches: all_users.min(arguments.watches as usize),
            workers,
            rate: arguments.rate,
        })
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn slot(&self, user: usize) -> &Slot {
        &self.slots[user - self.users.start]
    }

    /// Lets random connected devices send, at this worker's share of the rate.
    pub async fn send_probes(self: Rc<Self>) {
        let mut ticks = interval(Duration::from_secs(self.workers as u64) / self.rate);
        loop {
            let began = ticks.tick().await;
            self.counts.borrow_mut().note_generator_lag(began.elapsed());
            let sender = (0..PICKS_MAX).find_map(|_| {
                let slot = &self.slots[rand::random_range(0..self.len())];
                let node = slot.node.get().filter(|_| slot.probe.get().is_none())?;
                Some((slot, node))
            });
            if let Some((slot, node)) = sender {
                slot.probe.set(Some(Probe {
                    began,
                    began_ms: unix_ms(SystemTime::now() - began.elapsed()),
                    node,
                }));
                slot.has_new_probe.notify_one();
            }
        }
    }

    pub fn finish_probe(&self, slot: &Slot, is_acked: bool) {
        if let Some(probe) = slot.probe.take() {
            self.counts.borrow_mut().sends.push(FinishedSend {
                began_ms: probe.began_ms,
                node: probe.node,
                ack_us: is_acked.then(|| probe.began.elapsed().as_micros() as u64),
            });
        }
    }

    /// Fails the sends that are too old, and returns the counts since the last call.
    pub fn take_counts(&self) -> Counts {
        for slot in &self.slots {
            match slot.probe.get() {
                Some(probe) if probe.began.elapsed() < SEND_LIMIT => {
                    self.counts.borrow_mut().note_unanswered(probe.began_ms);
                }
                Some(_) => self.finish_probe(slot, false),
                None => {}
            }
        }

        let mut counts = self.counts.replace(Counts::new(self.nodes.count()));
        for slot in &self.slots {
            if let Some(node) = slot.node.get() {
                counts.nodes[node].connected += 1;
                counts.catching_up += u64::from(slot.is_catching_up.get());
            } else {
                counts.moving += u64::from(slot.is_in_handover());
            }
        }
        counts
    }
}

/// What a device keeps from one stream to the next.
pub struct Device {
    pub crowd: Rc<Crowd>,
    pub user: usize,
    /// The watched users in ascending order, and whether each was online when last seen.
    pub watched: Vec<(usize, bool)>,
    pub cursor: u64,
    /// The token of the conversation list, once the device has read it.
    pub change_token: Option<String>,
    /// Lets the next device start when this one has caught up for the first time.
    pub first_turn: Option<OwnedSemaphorePermit>,
}

impl Device {
    pub fn new(crowd: Rc<Crowd>, user: usize, first_turn: Option<OwnedSemaphorePermit>) -> Self {
        // Each run has the same contacts.
        let mut random = StdRng::seed_from_u64(user as u64);
        let watched = index::sample(&mut random, crowd.all_users, crowd.watches);
        let mut watched: Vec<_> = watched.iter().map(|other| (other, false)).collect();
        watched.sort_unstable();
        Self {
            crowd,
            user,
            watched,
            cursor: 0,
            change_token: None,
            first_turn,
        }
    }
}
