use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const USERS: usize = 5;

fn user(number: usize) -> UserId {
    UserId::copied(&format!("user-{number}")).expect("an id")
}

fn watcher(number: usize) -> Watcher<()> {
    Watcher {
        stream: number as u64,
        reader: user(number),
        session: (),
    }
}

/// A user as the shard stores them.
#[derive(Clone, Default)]
struct Stored {
    is_online: bool,
    status: &'static str,
    hides_presence: bool,
    blocked: Vec<UserId>,
}

impl Stored {
    fn random(rng: &mut StdRng) -> Self {
        Self {
            is_online: rng.random(),
            status: if rng.random() { "away" } else { "" },
            hides_presence: rng.random_bool(0.3),
            blocked: (0..USERS)
                .filter(|_| rng.random_bool(0.2))
                .map(user)
                .collect(),
        }
    }

    fn read(&self, id: &UserId, expires_at: Option<Instant>) -> KnownPresence {
        let own = v1::Presence {
            user_id: id.to_string(),
            online: self.is_online,
            status: self.status.to_owned(),
            ..Default::default()
        };
        KnownPresence {
            shared: Some(SharedPresence::new(own, self.hides_presence, &self.blocked)),
            locations: Vec::new(),
            expires_at,
        }
    }

    /// The promise: whether the reader sees the user online, and the status.
    fn seen(&self, id: &UserId, reader: &UserId) -> (bool, String) {
        if self.blocked.contains(reader) {
            return (false, String::new());
        }
        let is_hidden = self.hides_presence && id != reader;
        (self.is_online && !is_hidden, self.status.to_owned())
    }
}

#[test]
fn each_stream_ends_with_what_its_reader_may_see_and_gets_nothing_twice() {
    let seed = rand::random();
    println!("seed {seed}");
    let (mut rng, mut now) = (StdRng::seed_from_u64(seed), Instant::now());
    let mut table = PresenceTable::<()>::default();
    let mut stored = BTreeMap::from_iter((0..USERS).map(|at| (user(at), Stored::default())));
    // The stream with a number belongs to the user with that number.
    let mut screens = vec![BTreeMap::<UserId, Option<(bool, String)>>::new(); USERS];

    for _ in 0..2_000 {
        let number = rng.random_range(0..USERS);
        let stale = if rng.random() {
            stored.insert(user(number), Stored::random(&mut rng));
            vec![user(number)]
        } else {
            let count = rng.random_range(0..USERS);
            let users = BTreeSet::from_iter((0..USERS).map(user).sample(&mut rng, count));
            screens[number].retain(|id, _| users.contains(id));
            for id in &users {
                screens[number].entry(id.clone()).or_default();
            }
            table.watch(watcher(number), users, now)
        };
        for id in stale.iter().chain(&table.take_expired(now, usize::MAX)) {
            let expires_at = rng.random_bool(0.5).then(|| now + REPORT_INTERVAL * 3);
            table.store(id, stored[id].read(id, expires_at), now);
        }
        if rng.random_bool(0.7) {
            continue;
        }

        now += REPORT_INTERVAL;
        for report in table.take_reports(now, usize::MAX) {
            for (id, presence) in report.news {
                let shown = screens[report.watcher.stream as usize].get_mut(&id);
                let seen = Some((presence.online, presence.status));
                assert_ne!(
                    std::mem::replace(shown.expect("watched"), seen.clone()),
                    seen
                );
            }
        }
        for (number, screen) in screens.iter().enumerate() {
            for (id, shown) in screen {
                assert_eq!(*shown, Some(stored[id].seen(id, &user(number))));
            }
        }
    }

    for number in 0..USERS {
        table.watch(watcher(number), BTreeSet::new(), now);
    }
    assert!(table.users_in(SlotRange::ALL).is_empty() && table.streams.is_empty());
    assert_eq!(table.due_at(), None, "nothing outlives the streams");
}

#[test]
fn changes_within_a_second_share_a_report() {
    let (mut table, began) = (PresenceTable::<()>::default(), Instant::now());
    let bob = user(1);
    table.watch(watcher(0), [bob.clone()].into(), began);
    let mut report_after = |status, at: Instant| {
        let stored = Stored {
            status,
            ..Stored::default()
        };
        table.store(&bob, stored.read(&bob, None), at);
        let reports = table.take_reports(at + FIRST_REPORT_DELAY, 1).into_iter();
        Vec::from_iter(
            reports
                .flat_map(|report| report.news)
                .map(|(_, seen)| seen.status),
        )
    };
    assert_eq!(report_after("one", began), ["one"]);
    assert!(report_after("two", began + REPORT_INTERVAL / 2).is_empty());
    assert_eq!(report_after("three", began + REPORT_INTERVAL), ["three"]);
}

#[test]
fn stream_has_one_read_of_its_own_at_a_time_and_repeats_a_failed_one() {
    let (mut table, mut now) = (PresenceTable::<()>::default(), Instant::now());
    let bob = user(1);
    table.watch(watcher(0), [bob.clone()].into(), now);
    let unshared = || KnownPresence {
        shared: None,
        locations: Vec::new(),
        expires_at: None,
    };
    let reads = |table: &mut PresenceTable<()>, now: &mut Instant| {
        *now += REPORT_INTERVAL;
        let reports = table.take_reports(*now, 1).into_iter();
        reports.flat_map(|report| report.unshared).count()
    };
    table.store(&bob, unshared(), now);
    assert_eq!(reads(&mut table, &mut now), 1);
    table.store(&bob, unshared(), now);
    assert_eq!(reads(&mut table, &mut now), 0, "the first read still runs");

    let read = || Some(vec![v1::Presence::default()]);
    assert_eq!(
        table.finish_read(0, vec![bob.clone()], read(), now).len(),
        1
    );
    assert_eq!(reads(&mut table, &mut now), 1, "the change during it");
    assert!(
        table
            .finish_read(0, vec![bob.clone()], None, now)
            .is_empty()
    );
    assert_eq!(reads(&mut table, &mut now), 1, "the failed read");
}
