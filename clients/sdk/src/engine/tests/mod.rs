//! A model test of spans, windows, diffs, rows and the outbox. A seed decides what both users do,
//! when calls and events arrive, and when the app dies. `CARILLON_TEST_SEED` repeats one run.

mod cluster;
mod device;
mod drafts;
mod everyday;
mod feeds;
mod incoming;
mod live;
mod partials;
mod pictures;

use std::collections::HashMap;

use carillon_proto::v1;
use carillon_proto::v1::message::Body;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use self::cluster::{Cluster, RETRY_AGE_MAX_MS, TEAM};
use self::device::{Device, TIMELINE};
use super::Scroll;
use crate::model::Delivery;
use crate::options::Options;

const SEEDS: u64 = 40;
const STEPS: usize = 400;
/// Steps after which a device without new work must be idle.
const SETTLING_STEPS_MAX: usize = 5_000;

struct Run {
    random: StdRng,
    options: Options,
    cluster: Cluster,
    device: Option<Device>,
    /// The ids of the messages that the outbox has accepted, and whether the cluster will.
    written: Vec<(String, bool)>,
    seqs: HashMap<String, u64>,
    texts: u32,
}

impl Run {
    fn new(seed: u64, directory: &std::path::Path) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut options = Options::new(["http://127.0.0.1:1"], "alice", directory);
        options.limits.window_items_max = random.random_range(5..70);
        options.limits.sync_entries_max = random.random_range(1..40);
        if random.random_bool(0.3) {
            (
                options.limits.database_bytes_max,
                options.limits.kept_messages_min,
            ) = (1, 3);
        }
        let cluster = Cluster {
            is_large: random.random_bool(0.3),
            now_ms: 1,
            ..Cluster::default()
        };
        let device = Some(Device::start(&options, cluster.now_ms, &mut random));
        Self {
            random,
            options,
            cluster,
            device,
            written: Vec::new(),
            seqs: HashMap::new(),
            texts: 0,
        }
    }

    fn device(&mut self) -> &mut Device {
        self.device.as_mut().expect("running")
    }

    fn content(&mut self, prefix: &str) -> v1::Content {
        self.texts += 1;
        v1::Content::plain(format!("{prefix} {}", self.texts))
    }

    fn step(&mut self) {
        let content = self.content("text");
        let of_bob = self
            .cluster
            .visible()
            .filter(|message| message.sender_id == "bob")
            .map(|message| message.seq);
        let of_bob = of_bob.rev().take(10).choose(&mut self.random);
        let (random, cluster) = (&mut self.random, &mut self.cluster);
        let device = self.device.as_mut().expect("running");
        match (random.random_range(0..100), of_bob) {
            (0..30, _) => drop(device.advance_call(cluster, random.random_bool(0.05), random)),
            (30..60, _) => drop(device.advance_stream(cluster, random.random_range(0..3))),
            (60..68, _) => device.wait(random.random_range(0..300)),
            (68..71, Some(seq)) => cluster.edit(seq, content),
            (71..74, Some(seq)) => cluster.react(seq),
            (74, Some(seq)) => cluster.hide(seq),
            (75, Some(seq)) if seq.is_multiple_of(2) => device.send_away(),
            (75, _) => device.cut(),
            (76, _) => self.restart(),
            (77, _) => cluster.oldest_revision = cluster.revisions.len() as u64,
            (78, _) => device
                .turn(|engine| engine.mark_read(TIMELINE))
                .expect("accepted"),
            (79..84, _) => {
                let around = Scroll::Around(random.random_range(1..cluster.last_seq() + 5));
                let scrolls = [Scroll::Older, Scroll::Newer, Scroll::Newest, around];
                let scroll = scrolls[random.random_range(0..scrolls.len())];
                device
                    .turn(|engine| engine.scroll(TIMELINE, scroll))
                    .expect("accepted");
            }
            (84..89, _) => {
                let is_allowed = random.random_bool(0.9);
                let message = if is_allowed {
                    content
                } else {
                    self.content("forbidden")
                };
                let sent = self
                    .device()
                    .turn(|engine| engine.send(TIMELINE, message.into(), Vec::new()));
                self.written.push((sent.expect("accepted"), is_allowed));
            }
            // bob repeats his id, which the cluster allows after some days.
            _ => drop(cluster.append("bob", "m-1", Body::Content(content))),
        }
        self.check();
        // Live messages are usually ahead of the inbox, but may be late or missing.
        if self.random.random_bool(0.4) {
            let device = self.device.as_mut().expect("running");
            device.advance_live(&self.cluster, self.random.random_bool(0.3));
            self.check();
        }
    }

    /// Kills the app, and starts it again, sometimes so late that the cluster recognises no retry.
    fn restart(&mut self) {
        self.device = None;
        self.cluster.now_ms += if self.random.random_bool(0.3) {
            2 * RETRY_AGE_MAX_MS
        } else {
            1
        };
        self.device = Some(Device::start(
            &self.options,
            self.cluster.now_ms,
            &mut self.random,
        ));
    }

    fn check(&mut self) {
        let device = self.device.as_ref().expect("running");
        device.check(
            &self.cluster,
            self.options.limits.window_items_max as usize,
            &mut self.seqs,
        );
    }

    /// Delivers everything, until the device asks for nothing more.
    fn settle(&mut self) {
        for _ in 0..SETTLING_STEPS_MAX {
            let device = self.device.as_mut().expect("running");
            let is_busy = device.advance_call(&mut self.cluster, false, &mut self.random)
                || (0..3).any(|source| device.advance_stream(&self.cluster, source));
            if !is_busy && !device.has_timer() {
                return;
            }
            device.wait(if is_busy { 5 } else { 5_000 });
            self.check();
        }
        panic!("the device never becomes idle");
    }

    fn scroll(&mut self, scroll: Scroll) {
        self.device()
            .turn(|engine| engine.scroll(TIMELINE, scroll))
            .expect("accepted");
        self.settle();
    }

    fn check_outcome(&mut self) {
        self.settle();
        self.scroll(Scroll::Newest);
        let ids = |is_allowed| {
            let written = self
                .written
                .iter()
                .filter(move |(_, other)| *other == is_allowed);
            written.map(|(id, _)| id.as_str()).collect::<Vec<_>>()
        };
        let stored = self
            .cluster
            .entries
            .iter()
            .filter(|message| message.sender_id == "alice");
        let stored: Vec<_> = stored.map(|message| &message.client_message_id).collect();
        assert_eq!(stored, ids(true), "each message is stored once, in order");
        let device = self.device.as_ref().expect("running");
        let unsent = device.items.iter().filter(|item| item.seq.is_none());
        assert!(
            unsent
                .clone()
                .all(|item| matches!(item.delivery, Delivery::Rejected { .. }))
        );
        assert_eq!(unsent.map(|item| &item.id).collect::<Vec<_>>(), ids(false));

        let list = device.list.borrow().clone();
        let newest = self
            .cluster
            .visible()
            .next_back()
            .and_then(v1::Message::content);
        assert_eq!(list.values[0].preview, newest.expect("a message").text);
        assert_eq!(list.values[0].unread, self.cluster.state().unread);
        assert_eq!(list.state.unread_total, u64::from(list.values[0].unread));

        let mut shown = std::collections::BTreeMap::new();
        for _ in 0..SETTLING_STEPS_MAX {
            let sent = self.device().items.iter().filter(|item| item.seq.is_some());
            shown.extend(sent.map(|item| (item.seq, (item.text.clone(), item.reactions.len()))));
            if !self.device().state.has_older {
                break;
            }
            self.scroll(Scroll::Older);
        }
        let expected = self.cluster.visible().map(|message| {
            let text = message.content().expect("a content").text.clone();
            (Some(message.seq), (text, message.reactions().len()))
        });
        assert_eq!(
            shown,
            expected.collect(),
            "scrolling shows each message as the cluster has it"
        );
    }
}

#[test]
fn device_converges_with_cluster_despite_delays_losses_and_kills() {
    let given = std::env::var("CARILLON_TEST_SEED").ok();
    let seeds = match given.map(|seed| seed.parse().expect("a number")) {
        Some(seed) => seed..seed + 1,
        None => 0..SEEDS,
    };
    for seed in seeds {
        println!("seed {seed}");
        let directory = tempfile::tempdir().expect("a directory");
        let mut run = Run::new(seed, directory.path());
        (0..STEPS).for_each(|_| run.step());
        run.check_outcome();
    }
}

#[test]
fn messages_expire_by_the_clock_of_the_cluster() {
    const HOUR_MS: i64 = 3_600_000;
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::new(0, directory.path());
    let content = v1::message::Body::Content(v1::Content::plain("for an hour"));
    run.cluster.append("bob", "m", content);
    run.cluster.entries[0].expires_at_ms = HOUR_MS;
    run.cluster.clock_offset_ms = -24 * HOUR_MS;
    let start_at = |run: &mut Run, device_hours: i64| {
        run.device = None;
        let device = Device::start(&run.options, device_hours * HOUR_MS, &mut run.random);
        run.device = Some(device);
    };
    start_at(&mut run, 24);
    // `settle` would wait for the expiry.
    let device = run.device.as_mut().expect("running");
    for source in (0..3).cycle().take(100) {
        device.advance_call(&mut run.cluster, false, &mut run.random);
        device.advance_stream(&run.cluster, source);
        device.wait(5);
    }
    assert_eq!(run.device().items[0].text, "for an hour");
    // Also without a network.
    start_at(&mut run, 24);
    assert_eq!(run.device().items[0].text, "for an hour");
    start_at(&mut run, 26);
    assert_eq!(run.device().items[0].text, "");
}

#[test]
fn device_reads_again_and_keeps_unsent_messages_when_history_changes() {
    // The store learns its generation from the list, or later from the stream.
    for (seed, at_login) in [(0, "old"), (1, "")] {
        let directory = tempfile::tempdir().expect("a directory");
        let mut run = Run::new(seed, directory.path());
        let say = |run: &mut Run, prefix: &str, count: usize| {
            for _ in 0..count {
                let content = run.content(prefix);
                run.cluster.append("bob", "m", Body::Content(content));
            }
        };
        run.cluster.history_generation = at_login.to_owned();
        say(&mut run, "lost", 3);
        run.settle();
        run.cluster.history_generation = "old".to_owned();
        run.restart();
        run.settle();
        assert_eq!(
            run.device().items.len(),
            3,
            "a first generation is no change"
        );

        run.device().cut();
        let reply = v1::Content {
            reply_to_seq: 2,
            ..run.content("unsent")
        };
        let sent = run.device().turn(|engine| {
            engine.mark_read(TIMELINE).expect("accepted");
            engine.send(TIMELINE, reply.into(), Vec::new())
        });
        run.written.push((sent.expect("accepted"), true));
        run.cluster = Cluster {
            history_generation: "new".to_owned(),
            now_ms: run.cluster.now_ms,
            ..Cluster::default()
        };
        say(&mut run, "new", 10);
        // The app is killed after it has dropped the old history, and before it has read the new one.
        let device = run.device.as_mut().expect("running");
        device.advance_stream(&run.cluster, 0);
        assert_eq!(run.device().items.len(), 1, "only the outbox is left");
        run.restart();
        run.check_outcome();
        assert_eq!(
            run.cluster.read_seq, 0,
            "the read position was of lost messages"
        );
        let stored = run.cluster.entries[10].content().expect("a content");
        assert_eq!(stored.reply_to_seq, 0);
    }
}

#[test]
fn change_is_dropped_without_error_when_cluster_has_another_history() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::new(0, directory.path());
    let content = run.content("lost");
    run.cluster.append("bob", "m", Body::Content(content));
    run.settle();
    run.cluster.is_restored = true;
    run.device()
        .turn(|engine| engine.mark_read(TIMELINE))
        .expect("accepted");
    run.settle();
    assert_eq!(run.device().state.read_seq, 0);
    assert_eq!(run.device().state.error, None);
}

#[test]
fn messages_show_when_hidden_position_moves_back() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run::new(0, directory.path());
    let content = run.content("kept");
    run.cluster.append("bob", "m", Body::Content(content));
    run.settle();
    run.device()
        .turn(|engine| engine.hide_through(TEAM, 5))
        .expect("stored");
    let content = run.content("new");
    run.cluster.append("bob", "m", Body::Content(content));
    run.check_outcome();
}
