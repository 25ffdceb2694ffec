//! Groups equal calls into one audit record, and decides when each record is stored.
//!
//! Time is divided into windows. In a window, all equal calls count in one open record. When the
//! window ends, its records are closed and stored for the last time. A [`Limit`] bounds the number
//! of records: further calls share one record with the target `Many`.
//!
//! A record's *version* grows whenever a call begins or ends, so it tells whether the stored or
//! logged copy is current. The pause grows after each write, also a successful one. So a busy
//! record costs few writes in a window.
//!
//! Owner of the state: [`Window`], and each [`Entry`]. Both get the time from their callers.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use carillon_core::TimestampMs;
use carillon_core::moderation::audit::{AuditId, AuditName, AuditTarget, AuditText, AuditedCall};
use carillon_core::records::AuditRecord;
use carillon_proto::backoff::Backoff;
use carillon_proto::json::JAVASCRIPT_INTEGER_MAX;
use carillon_proto::policy::AuditClass;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Maximum number of records that count calls. With more, all are closed before the window ends.
const OPEN_MAX: usize = 10_000;
/// Maximum number of closed records that wait to be stored for the last time.
const CLOSED_MAX: usize = 4 * OPEN_MAX;
/// Maximum number of records in a window for the rejected calls of one API key or certificate, of
/// all users, and of all unauthenticated callers.
const REJECTIONS_MAX: u32 = 100;
/// The pauses between the writes of a record.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 300_000);
/// Maximum number of failed writes of a closed record.
/// After that the node drops the record from its memory.
const FAILURES_AFTER_CLOSE_MAX: u32 = 4;

/// The limit of records that a call counts against.
#[derive(Debug, Clone, Copy)]
pub(super) enum Limit {
    /// Each different call gets a record.
    None,
    /// This number of records for each actor and method.
    OfMethod(u32),
    /// [`REJECTIONS_MAX`].
    OfRejections,
}

impl Limit {
    /// The limit for the authorized calls of a class.
    pub fn of_class(class: AuditClass, records_max: u32) -> Self {
        match class {
            // A viewer must not fill the disks with status calls whose reasons differ.
            AuditClass::Frequent | AuditClass::Status => Limit::OfMethod(records_max),
            AuditClass::Strict | AuditClass::Repair => Limit::None,
        }
    }

    /// The number of records, and the call that stands for all further ones.
    fn of(self, call: &AuditedCall) -> Option<(u32, AuditedCall)> {
        let (max, actor, method) = match self {
            Limit::None => return None,
            Limit::OfMethod(max) => (max, call.actor.clone(), call.method.clone()),
            // Strangers may be able to register any number of users.
            Limit::OfRejections if call.actor.as_str().starts_with("user/") => (
                REJECTIONS_MAX,
                AuditName::cut("user/*"),
                AuditName::cut("*"),
            ),
            Limit::OfRejections => (REJECTIONS_MAX, call.actor.clone(), AuditName::cut("*")),
        };
        let overflow = AuditedCall {
            actor,
            on_behalf_of: AuditName::default(),
            method,
            target: AuditTarget::Many,
            arguments: AuditText::default(),
            reason: AuditText::default(),
            address: AuditName::default(),
        };
        Some((max, overflow))
    }
}

/// The records of the present window, and the closed ones of earlier windows.
pub(super) struct Window {
    length: Duration,
    /// `None` until the window has a call.
    ends_at: Option<Instant>,
    open: HashMap<AuditedCall, Arc<Entry>>,
    /// The number of records that count against each limit. The key is the limit's overflow call.
    used: HashMap<AuditedCall, u32>,
    closed: Vec<Arc<Entry>>,
    /// The number of records that were dropped at [`CLOSED_MAX`] before their first write.
    dropped: u64,
}

impl Window {
    pub fn new(length: Duration) -> Self {
        Self {
            length,
            ends_at: None,
            open: HashMap::new(),
            used: HashMap::new(),
            closed: Vec::new(),
            dropped: 0,
        }
    }

    /// The record that a call counts in. `at` is the cluster time.
    pub fn entry(
        &mut self,
        mut call: AuditedCall,
        limit: Limit,
        now: Instant,
        at: TimestampMs,
    ) -> Arc<Entry> {
        self.advance(now);
        self.ends_at.get_or_insert(now + self.length);
        if let Some(entry) = self.open.get(&call) {
            return entry.clone();
        }

        if let Some((max, overflow)) = limit.of(&call) {
            let used = self.used.entry(overflow.clone()).or_default();
            if *used < max {
                *used += 1;
            } else {
                call = overflow;
            }
        }

        // `used` stays, so closing early gives no caller a new allowance.
        if self.open.len() >= OPEN_MAX {
            self.close(now);
        }
        let entry = self.open.entry(call);
        let entry = entry.or_insert_with_key(|call| Arc::new(Entry::new(call.clone(), at)));
        entry.clone()
    }

    fn advance(&mut self, now: Instant) {
        if self.ends_at.is_some_and(|ends_at| ends_at <= now) {
            self.close(now);
            self.used.clear();
            self.ends_at = None;
        }
    }

    /// Closes all records, so that they are stored and later calls get new ones.
    pub fn close(&mut self, now: Instant) {
        for entry in std::mem::take(&mut self.open).into_values() {
            // Beyond the limit, the record's unstored counts are dropped, which bounds the memory.
            if self.closed.len() < CLOSED_MAX {
                entry.close(now);
                self.closed.push(entry);
            } else if entry.stored_calls() == 0 {
                self.dropped += 1;
            }
        }
    }

    /// Returns the number of unstored records that were dropped since the last call.
    pub fn take_dropped(&mut self) -> u64 {
        std::mem::take(&mut self.dropped)
    }

    /// The closed records that this node still has.
    pub fn closed(&self) -> Vec<Arc<Entry>> {
        self.closed.clone()
    }

    /// The records that must be written now.
    pub fn due(&mut self, now: Instant) -> Vec<Arc<Entry>> {
        self.advance(now);
        let all = self.closed.iter().chain(self.open.values());
        all.filter(|entry| entry.is_due(now)).cloned().collect()
    }

    /// Removes the closed records that have no running call and need no further write.
    pub fn take_finished(&mut self) -> Vec<Arc<Entry>> {
        let finished = self.closed.extract_if(.., |entry| {
            // Each running call holds a reference, and will still add its result.
            Arc::strong_count(entry) == 1 && entry.state.lock().is_finished()
        });
        finished.collect()
    }
}

/// A record in a node's memory.
pub(super) struct Entry {
    pub id: AuditId,
    /// The call that writes the record holds it. So calls that arrive together share a write.
    pub writer: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

struct State {
    record: AuditRecord,
    /// The number of calls and the version of the stored record; 0 if there is none.
    stored_calls: u64,
    stored_version: u64,
    logged_version: u64,
    /// When changes are written next; `None`: when the record is closed.
    due_at: Option<Instant>,
    backoff: Backoff,
    /// `None` while the record is open.
    failures_after_close: Option<u32>,
}

impl State {
    /// Whether no write is needed: the stored record is current, or the last writes have failed too
    /// often. An open record has `None` failures, which is less than any number.
    fn is_finished(&self) -> bool {
        self.stored_version == self.record.version()
            || self.failures_after_close >= Some(FAILURES_AFTER_CLOSE_MAX)
    }
}

impl Entry {
    fn new(call: AuditedCall, at: TimestampMs) -> Self {
        Self {
            // The random part tells records of the same time apart. It is a number in JSON, so it
            // must fit a JavaScript integer.
            id: (at, rand::random::<u64>() & JAVASCRIPT_INTEGER_MAX),
            writer: tokio::sync::Mutex::new(()),
            state: Mutex::new(State {
                record: AuditRecord {
                    call,
                    last_at: at,
                    calls: 0,
                    results: Vec::new(),
                },
                stored_calls: 0,
                stored_version: 0,
                logged_version: 0,
                due_at: None,
                backoff: BACKOFF,
                failures_after_close: None,
            }),
        }
    }

    /// Counts a call that begins, and returns its number, from 1.
    pub fn begin(&self, at: TimestampMs) -> u64 {
        let record = &mut self.state.lock().record;
        record.last_at = record.last_at.max(at);
        record.calls += 1;
        record.calls
    }

    /// Makes the node write changes of the record before it is closed.
    pub fn keep_current(&self, now: Instant) {
        self.state.lock().due_at.get_or_insert(now);
    }

    /// Counts a call that has ended. Returns whether it is the first one with this result.
    pub fn end(&self, result: &str, now: Instant) -> bool {
        let mut state = self.state.lock();
        let results = &mut state.record.results;
        if let Some((_, calls)) = results.iter_mut().find(|known| known.0.as_str() == result) {
            *calls += 1;
            return false;
        }
        // The contract has a limited number of reasons.
        results.push((AuditName::cut(result), 1));
        // A new kind of result is written at once, unless the record waits for the window's end.
        state.due_at = state.due_at.map(|due_at| due_at.min(now));
        true
    }

    /// The record as it is now.
    pub fn record(&self) -> AuditRecord {
        self.state.lock().record.clone()
    }

    /// The number of calls that the stored record has.
    pub fn stored_calls(&self) -> u64 {
        self.state.lock().stored_calls
    }

    /// Notes that a write has ended: with the record that is stored now, or with a failure.
    pub fn written(&self, stored: Option<&AuditRecord>, now: Instant) {
        let mut state = self.state.lock();
        if let Some(stored) = stored {
            state.stored_calls = state.stored_calls.max(stored.calls);
            state.stored_version = state.stored_version.max(stored.version());
        } else if let Some(failures) = &mut state.failures_after_close {
            *failures += 1;
        }
        state.due_at = Some(now + state.backoff.next_wait());
    }

    fn is_due(&self, now: Instant) -> bool {
        let state = self.state.lock();
        state.due_at.is_some_and(|due_at| due_at <= now) && !state.is_finished()
    }

    fn close(&self, now: Instant) {
        let mut state = self.state.lock();
        state.due_at = Some(now);
        state.backoff.reset();
        state.failures_after_close = Some(0);
    }

    /// Writes the record to the node's log, unless the last line about it is current.
    pub fn log(&self) {
        let record = {
            let mut state = self.state.lock();
            let version = state.record.version();
            if std::mem::replace(&mut state.logged_version, version) == version {
                return;
            }
            state.record.clone()
        };
        let results = record.results.iter();
        let results = results.map(|(result, calls)| format!("{}={calls}", result.as_str()));
        let results = results.collect::<Vec<_>>().join(" ");
        let call = &record.call;
        // A field named `target` would be taken for the target of the log line.
        tracing::info!(
            target: "audit",
            id = self.id.1,
            actor = call.actor.as_str(),
            on_behalf_of = call.on_behalf_of.as_str(),
            method = call.method.as_str(),
            audit_target = call.target.to_string().as_str(),
            arguments = call.arguments.as_str(),
            reason = call.reason.as_str(),
            address = call.address.as_str(),
            calls = record.calls,
            results = results.as_str(),
            "audit record"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);
    const SECOND: Duration = Duration::from_secs(1);
    const AT: TimestampMs = TimestampMs(7);

    fn call(actor: &str, target: usize) -> AuditedCall {
        AuditedCall {
            actor: AuditName::cut(actor),
            on_behalf_of: AuditName::default(),
            method: AuditName::cut("Chat.SendMessage"),
            target: AuditTarget::parse(&format!("user/u{target}")).expect("a target"),
            arguments: AuditText::default(),
            reason: AuditText::default(),
            address: AuditName::default(),
        }
    }

    /// Makes 10 calls a second for an hour. Returns the stored records, and the number of writes.
    fn hour(limit: Limit, call: fn(usize) -> AuditedCall) -> (Vec<AuditRecord>, usize) {
        let (mut window, start) = (Window::new(HOUR), Instant::now());
        let (mut stored, mut writes) = (BTreeMap::new(), 0);
        for second in 0..=3_600_u32 {
            let now = start + SECOND * second;
            for number in (0..10).filter(|_| second < 3_600) {
                let entry = window.entry(call(second as usize * 10 + number), limit, now, AT);
                entry.begin(AT);
                entry.keep_current(now);
                entry.end("OK", now);
            }
            for entry in window.due(now) {
                let record = entry.record();
                entry.written(Some(&record), now);
                stored.insert(entry.id, record);
                writes += 1;
            }
        }
        assert_eq!(window.take_finished().len(), stored.len());
        let stored: Vec<AuditRecord> = stored.into_values().collect();
        let calls: u64 = stored.iter().map(|record| record.calls).sum();
        assert_eq!(calls, 36_000);
        (stored, writes)
    }

    #[test]
    fn equal_calls_share_a_record_and_few_writes() {
        let (records, writes) = hour(Limit::None, |_| call("api-key/bot", 0));
        assert_eq!(records.len(), 1);
        assert_eq!(records[0].results, [(AuditName::cut("OK"), 36_000)]);
        assert!(writes < 25, "{writes}");
    }

    #[test]
    fn calls_beyond_a_limit_share_a_record() {
        let (records, _) = hour(Limit::OfMethod(5), |number| call("api-key/bot", number));
        assert_eq!(records.len(), 6);
        let of_user = |number: usize| call(&format!("user/u{number}"), 0);
        let (records, _) = hour(Limit::OfRejections, of_user);
        assert_eq!(records.len(), REJECTIONS_MAX as usize + 1);
    }

    #[test]
    fn status_calls_whose_reasons_differ_are_limited() {
        let with_reason = |number: usize| AuditedCall {
            reason: AuditText::cut(&number.to_string()),
            ..call("viewer/vera", 0)
        };
        let (records, _) = hour(Limit::of_class(AuditClass::Status, 5), with_reason);
        assert_eq!(records.len(), 6);
    }

    #[test]
    fn closed_record_waits_for_its_calls_and_for_few_failures() {
        let (mut window, mut now) = (Window::new(HOUR), Instant::now());
        let entry = window.entry(call("admin/olga", 0), Limit::None, now, AT);
        entry.begin(AT);
        assert!(window.due(now + HOUR / 2).is_empty());
        for _ in 0..FAILURES_AFTER_CLOSE_MAX {
            now += HOUR;
            assert_eq!(window.due(now).len(), 1);
            entry.written(None, now);
        }
        assert!(window.due(now + HOUR).is_empty() && window.take_finished().is_empty());
        drop(entry);
        assert_eq!(window.take_finished().len(), 1);
    }

    #[test]
    fn records_in_memory_are_limited() {
        let (mut window, now) = (Window::new(HOUR), Instant::now());
        for target in 0..=CLOSED_MAX + OPEN_MAX {
            window.entry(call("api-key/bot", target), Limit::None, now, AT);
        }
        assert_eq!((window.open.len(), window.closed.len()), (1, CLOSED_MAX));
        assert_eq!(window.take_dropped(), OPEN_MAX as u64);
        assert_eq!(window.take_dropped(), 0);
    }
}
