//! The queue of due reconciliations. Pure: the caller passes the time.
//!
//! Watches call [`Queue::touch`]. A runner calls [`Queue::take`], and [`Queue::done`] afterwards.
//! An entry stays until it is removed, so each resource is also reconciled periodically.
//!
//! Each running reconciliation takes a *slot*. Each namespace counts as one tenant.
//!
//! Invariants: a resource has at most one reconciliation at a time. If it changes during the
//! reconciliation, another one follows. No namespace takes more than half of the slots that the
//! others leave. Under a soft [`Limit`], tenants whose work hangs never delay another one. Under a
//! timed one, a resource that hangs holds a slot only once, for `SLOT_TIME`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use carillon_proto::backoff::Backoff;
use kube::ResourceExt;

/// Namespace and name of a resource.
pub type Key = (String, String);

/// The namespace and name of an object.
pub fn key<K: ResourceExt>(object: &K) -> Key {
    (object.namespace().unwrap_or_default(), object.name_any())
}

/// Changes within this time share one reconciliation.
const GATHER: Duration = Duration::from_millis(300);
/// Minimum and maximum delay after a failure.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 60_000);
/// A reconciliation that takes longer is *slow*. It mostly waits, so it needs no slot.
const SLOT_TIME: Duration = Duration::from_millis(500);
/// While this many slow reconciliations run, resources whose last one was slow wait.
const SLOW_MAX: usize = 256;

/// The number of reconciliations that run at a time.
#[derive(Debug, Clone, Copy)]
pub enum Limit {
    /// At most this many, apart from slow ones. For work with a short timeout.
    Timed(usize),
    /// Beyond this many, only a namespace without a slot gets one. For work that may take hours.
    Soft(usize),
}

impl Limit {
    /// The free slots for slow or for other reconciliations, while this many of them run.
    fn free_slots(self, is_slow: bool, taken: usize) -> usize {
        match self {
            Limit::Timed(_) if is_slow => SLOW_MAX.saturating_sub(taken),
            Limit::Timed(slots) => slots.saturating_sub(taken),
            Limit::Soft(slots) => slots.saturating_sub(taken).max(1),
        }
    }
}

struct Entry {
    due: Instant,
    failures: u32,
    /// The start of the running reconciliation.
    started: Option<Instant>,
    /// The last reconciliation was slow.
    was_slow: bool,
    /// The resource has changed during its running reconciliation.
    touched: bool,
}

impl Entry {
    fn has_overrun(&self, now: Instant) -> bool {
        self.started.is_some_and(|at| now >= at + SLOT_TIME)
    }

    /// Whether the running or the next reconciliation counts as slow.
    fn is_slow(&self, now: Instant, limit: Limit) -> bool {
        matches!(limit, Limit::Timed(_)) && (self.was_slow || self.has_overrun(now))
    }
}

#[derive(Default)]
pub struct Queue {
    entries: BTreeMap<Key, Entry>,
}

impl Queue {
    /// Records a change of a resource.
    pub fn touch(&mut self, key: Key, now: Instant) {
        let due = now + GATHER;
        let entry = self.entries.entry(key).or_insert(Entry {
            due,
            failures: 0,
            started: None,
            was_slow: false,
            touched: false,
        });
        entry.touched |= entry.started.is_some();
        // A change after a failure is tried after `GATHER`, without the back-off. Further changes
        // never postpone a reconciliation.
        entry.due = entry.due.min(due);
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.entries.contains_key(key)
    }

    /// Returns the resources that may take one of the free slots, each with the slots that its
    /// namespace has and the time at which it is due.
    fn waiting(&self, now: Instant, limit: Limit) -> impl Iterator<Item = (usize, Instant, &Key)> {
        // Slow reconciliations have slots of their own, which namespaces share in the same way.
        let (mut all, mut slots) = ([0, 0], BTreeMap::<(bool, &str), usize>::new());
        for (key, entry) in self.entries.iter().filter(|(_, one)| one.started.is_some()) {
            let is_slow = entry.is_slow(now, limit);
            all[usize::from(is_slow)] += 1;
            *slots.entry((is_slow, key.0.as_str())).or_default() += 1;
        }
        self.entries.iter().filter_map(move |(key, entry)| {
            let is_slow = entry.is_slow(now, limit);
            let taken = slots.get(&(is_slow, key.0.as_str())).copied().unwrap_or(0);
            let free_slots = limit.free_slots(is_slow, all[usize::from(is_slow)]);
            // A namespace gets a slot only while it has fewer than are free. Alone, it so gets 4 of
            // 8. With the one free slot of a soft limit, only a namespace without any passes.
            (entry.started.is_none() && taken < free_slots).then_some((taken, entry.due, key))
        })
    }

    /// Returns a resource that is due, and marks it as running. The namespace with the fewest slots
    /// comes first.
    pub fn take(&mut self, now: Instant, limit: Limit) -> Option<Key> {
        let due = self.waiting(now, limit).filter(|(_, due, _)| *due <= now);
        // The tuples compare by slots, then by due time, then by key.
        let key = due.min().map(|(_, _, key)| key.clone())?;
        let entry = self.entries.get_mut(&key)?;
        (entry.started, entry.touched) = (Some(now), false);
        Some(key)
    }

    /// Returns the time at which a resource that may take a free slot is due, or at which a
    /// reconciliation becomes slow and frees its slot.
    pub fn next_due(&self, now: Instant, limit: Limit) -> Option<Instant> {
        let prompt = self.entries.values().filter(|one| !one.is_slow(now, limit));
        let freed = prompt.filter_map(|entry| Some(entry.started? + SLOT_TIME));
        let due = self.waiting(now, limit).map(|(_, due, _)| due);
        due.chain(freed.filter(|at| *at > now)).min()
    }

    /// Records the end of a reconciliation. `result` is the time until the next one, or `None`
    /// after a failure. `jitter` is from 0 to 1.
    pub fn done(&mut self, key: &Key, result: Option<Duration>, now: Instant, jitter: f64) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        (entry.was_slow, entry.started) = (entry.has_overrun(now), None);
        let after = match result {
            Some(after) => {
                entry.failures = 0;
                after
            }
            None => {
                entry.failures += 1;
                BACKOFF.wait(entry.failures - 1)
            }
        };
        // Vary the time by up to a tenth, so that reconciliations do not synchronize.
        let after = after.mul_f64(0.9 + 0.2 * jitter.clamp(0.0, 1.0));
        // A failure backs off despite a change: its own write of the status may be that change.
        entry.due = if entry.touched && result.is_some() {
            now + GATHER
        } else {
            now + after
        };
    }

    /// Removes a resource. No reconciliation of it may run: its slot would count as free, and a
    /// later `touch` could start a second one.
    pub fn remove(&mut self, key: &Key) {
        self.entries.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOTS: Limit = Limit::Timed(8);

    fn key(name: &str) -> Key {
        ("prod".to_owned(), name.to_owned())
    }

    #[test]
    fn change_during_reconciliation_triggers_another_one() {
        let start = Instant::now();
        let mut queue = Queue::default();
        queue.touch(key("chat"), start);
        assert_eq!(
            queue.take(start, SLOTS),
            None,
            "changes are collected first"
        );
        let later = start + GATHER;
        assert_eq!(queue.take(later, SLOTS), Some(key("chat")));
        queue.touch(key("chat"), later);
        assert_eq!(
            queue.take(later + BACKOFF.max(), SLOTS),
            None,
            "a reconciliation is running"
        );
        queue.done(&key("chat"), Some(Duration::from_secs(30)), later, 0.5);
        assert_eq!(
            queue.take(later + GATHER, SLOTS),
            Some(key("chat")),
            "it changed during the reconciliation"
        );
        queue.done(&key("chat"), Some(Duration::from_secs(30)), later, 0.5);
        assert_eq!(
            queue.next_due(later, SLOTS),
            Some(later + Duration::from_secs(30))
        );
    }

    #[test]
    fn namespace_whose_work_hangs_leaves_slots_to_others() {
        let start = Instant::now();
        let (mut queue, mut taken) = (Queue::default(), 0);
        for number in 0..100 {
            queue.touch(key(&number.to_string()), start);
        }
        let now = start + GATHER;
        while queue.take(now, SLOTS).is_some() {
            taken += 1;
        }
        assert_eq!(
            (taken, queue.next_due(now, SLOTS)),
            (4, Some(now + SLOT_TIME))
        );
        let other = ("other".to_owned(), "chat".to_owned());
        queue.touch(other.clone(), now);
        assert_eq!(queue.take(now + GATHER, SLOTS), Some(other));
    }

    #[test]
    fn each_namespace_gets_a_slot_under_a_soft_limit() {
        let (mut now, mut queue, mut taken) = (Instant::now(), Queue::default(), 0);
        let mut slots = Vec::new();
        for namespace in 0..7 {
            for number in 0..100 {
                queue.touch((namespace.to_string(), number.to_string()), now);
            }
            now += GATHER;
            let before = taken;
            while queue.take(now, Limit::Soft(8)).is_some() {
                taken += 1;
            }
            slots.push(taken - before);
        }
        assert_eq!(slots, [4, 2, 1, 1, 1, 1, 1]);
    }

    #[test]
    fn failures_back_off_independently() {
        let start = Instant::now();
        let mut queue = Queue::default();
        queue.touch(key("bad"), start);
        queue.touch(key("good"), start);
        let mut waits = Vec::new();
        let mut now = start + GATHER;
        for _ in 0..9 {
            while let Some(taken) = queue.take(now, SLOTS) {
                if taken == key("bad") {
                    queue.done(&taken, None, now, 0.5);
                } else {
                    queue.done(&taken, Some(Duration::from_secs(3_600)), now, 0.5);
                }
            }
            let due = queue
                .next_due(now, SLOTS)
                .expect("both clusters are queued");
            waits.push((due - now).as_secs());
            now = due;
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        queue.touch(key("bad"), now - Duration::from_secs(59));
        assert!(
            queue.next_due(now, SLOTS) < Some(now),
            "a change is tried at once"
        );
    }
}
