//! The queue of due reconciliations. Pure: the caller passes the time.
//!
//! Invariants: a resource has at most one reconciliation at a time. If it changes during the
//! reconciliation, another one follows.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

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
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

struct Entry {
    due: Instant,
    failures: u32,
    running: bool,
    touched: bool,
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
            running: false,
            touched: false,
        });
        entry.touched |= entry.running;
        // A change after a failure is tried at once, without the back-off.
        entry.due = entry.due.min(due);
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.entries.contains_key(key)
    }

    /// Returns a resource that is due, and marks it as running.
    pub fn take(&mut self, now: Instant) -> Option<Key> {
        let due = self.entries.iter_mut().filter(|(_, entry)| !entry.running);
        let (key, entry) = due.min_by_key(|(_, entry)| entry.due)?;
        (entry.due <= now).then(|| {
            entry.running = true;
            entry.touched = false;
            key.clone()
        })
    }

    /// Returns the time at which the next one is due.
    pub fn next_due(&self) -> Option<Instant> {
        let waiting = self.entries.values().filter(|entry| !entry.running);
        waiting.map(|entry| entry.due).min()
    }

    /// Records the end of a reconciliation. `result` is the time until the next one, or `None`
    /// after a failure. `jitter` is from 0 to 1.
    pub fn done(&mut self, key: &Key, result: Option<Duration>, now: Instant, jitter: f64) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        entry.running = false;
        let after = match result {
            Some(after) => {
                entry.failures = 0;
                after
            }
            None => {
                let after = BACKOFF_MIN * 2_u32.saturating_pow(entry.failures.min(16));
                entry.failures += 1;
                after.min(BACKOFF_MAX)
            }
        };
        // Vary the time by up to a tenth, so that reconciliations do not synchronize.
        let after = after.mul_f64(0.9 + 0.2 * jitter.clamp(0.0, 1.0));
        entry.due = match entry.touched && result.is_some() {
            true => now + GATHER,
            false => now + after,
        };
    }

    pub fn remove(&mut self, key: &Key) {
        self.entries.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Key {
        ("prod".to_owned(), name.to_owned())
    }

    #[test]
    fn change_during_reconciliation_triggers_another_one() {
        let start = Instant::now();
        let mut queue = Queue::default();
        queue.touch(key("chat"), start);
        assert_eq!(queue.take(start), None, "changes are collected first");
        let later = start + GATHER;
        assert_eq!(queue.take(later), Some(key("chat")));
        queue.touch(key("chat"), later);
        assert_eq!(
            queue.take(later + BACKOFF_MAX),
            None,
            "a reconciliation is running"
        );
        queue.done(&key("chat"), Some(Duration::from_secs(30)), later, 0.5);
        assert_eq!(
            queue.take(later + GATHER),
            Some(key("chat")),
            "it changed during the reconciliation"
        );
        queue.done(&key("chat"), Some(Duration::from_secs(30)), later, 0.5);
        assert_eq!(queue.next_due(), Some(later + Duration::from_secs(30)));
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
            while let Some(taken) = queue.take(now) {
                if taken == key("bad") {
                    queue.done(&taken, None, now, 0.5);
                } else {
                    queue.done(&taken, Some(Duration::from_secs(3_600)), now, 0.5);
                }
            }
            let due = queue.next_due().expect("both clusters are queued");
            waits.push((due - now).as_secs());
            now = due;
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        queue.touch(key("bad"), now - Duration::from_secs(59));
        assert!(queue.next_due() < Some(now), "a change is tried at once");
    }
}
