//! A feed during changes, moves, lost calls and reconnects.

use rand::RngExt;
use rand::seq::IteratorRandom;

use super::{Run, SEEDS};
use crate::engine::{FeedMove, ViewId};
use crate::model::{FeedState, TimelineItem};
use crate::updates::Reader;

const FEED: ViewId = 3;
const STEPS: u64 = 200;

fn shown(feed: &Reader<TimelineItem, FeedState>) -> (Vec<u64>, FeedState) {
    let snapshot = feed.borrow();
    let seqs = snapshot.values.iter().filter_map(|item| item.seq);
    (seqs.collect(), snapshot.state.clone())
}

impl Run {
    fn move_feed(&mut self, to: FeedMove) {
        let moved = self.device().turn(|engine| engine.move_feed(FEED, to));
        drop(moved.expect("accepted"));
    }

    fn feed_step(&mut self, seq: u64) {
        let (random, cluster) = (&mut self.random, &mut self.cluster);
        let device = self.device.as_mut().expect("running");
        match random.random_range(0..100) {
            0..50 => drop(device.advance_call(cluster, random.random_bool(0.05), random)),
            50..60 => drop(device.advance_stream(cluster, 0)),
            60..70 => device.wait(random.random_range(0..300)),
            70..72 => device.cut(),
            72..78 => self.move_feed(FeedMove::Older),
            78 => self.move_feed(FeedMove::Newest),
            79..85 => {
                let deleted = cluster.posts.iter().copied().choose(random);
                cluster.posts.retain(|post| Some(*post) != deleted);
                device.receive_feed_change();
            }
            _ => {
                cluster.posts.insert(seq);
                device.receive_feed_change();
            }
        }
    }
}

#[test]
fn feed_becomes_current_and_pages_through_all_posts() {
    for seed in 0..SEEDS / 4 {
        let directory = tempfile::tempdir().expect("a directory");
        let mut run = Run::new(seed, directory.path());
        let items_max = run.options.limits.window_items_max as usize;
        run.cluster.posts.extend(1..100);
        let feed = run.device().turn(|engine| engine.open_feed(FEED));
        for step in 0..STEPS {
            run.feed_step(100 + step);
            let (seqs, _) = shown(&feed);
            let is_valid = seqs.is_sorted_by(|one, next| one > next) && seqs.len() <= items_max;
            assert!(is_valid, "seed {seed}: {seqs:?}");
        }
        run.settle();
        let all: Vec<u64> = run.cluster.posts.iter().rev().copied().collect();
        let (seqs, state) = shown(&feed);
        let newer = all.iter().take_while(|seq| Some(*seq) != seqs.first());
        let newer = if state.has_newer { newer.count() } else { 0 };
        let is_current = all[newer..].starts_with(&seqs) && (state.has_newer || !seqs.is_empty());
        assert!(is_current, "seed {seed}: {seqs:?} {state:?} of {all:?}");
        assert!(!state.is_loading && state.error.is_none(), "seed {seed}");

        let mut seen: Vec<u64> = Vec::new();
        let mut to = FeedMove::Newest;
        while seen.len() < all.len() {
            run.move_feed(std::mem::replace(&mut to, FeedMove::Older));
            run.settle();
            let (seqs, state) = shown(&feed);
            let oldest = seen.last().copied().unwrap_or(u64::MAX);
            seen.extend(seqs.iter().filter(|seq| **seq < oldest));
            assert!(seen.last() < Some(&oldest), "seed {seed}: no progress");
            assert_eq!(seen, all[..seen.len()], "seed {seed}");
            assert_eq!(state.has_older, seen.len() < all.len(), "seed {seed}");
        }
    }
}
