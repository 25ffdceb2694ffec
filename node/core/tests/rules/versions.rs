//! The cluster version of a batch selects the rules of `apply`.

use carillon_core::batch_context::BatchContext;
use carillon_core::records::ShardClock;
use carillon_core::version::ClusterVersion;
use carillon_core::*;

use crate::rules::chat::{Chat, START, user};
use crate::rules::counting::CountingView;

const NEXT: ClusterVersion = ClusterVersion::MAX.next();

/// The version whose rules apply to a batch with this version.
fn rules_of(clock: &mut ShardClock, cluster_version: ClusterVersion) -> ClusterVersion {
    let batch = BatchContext {
        cluster_version,
        ..BatchContext::default()
    };
    let cx = ApplyContext::new(ShardId(1), SlotRange::ALL, START, clock);
    cx.with_batch_context(batch).cluster_version()
}

#[test]
fn shard_keeps_its_version_when_a_new_leader_has_missed_the_upgrade() {
    let mut clock = ShardClock::default();
    assert_eq!(rules_of(&mut clock, ClusterVersion::V1), ClusterVersion::V1);
    assert_eq!(rules_of(&mut clock, NEXT), NEXT);
    assert_eq!(rules_of(&mut clock, ClusterVersion::V1), NEXT);
}

#[test]
fn merged_shard_has_the_newer_version_of_its_halves() {
    let (mut upgraded, mut other) = (ShardClock::default(), ShardClock::default());
    rules_of(&mut upgraded, NEXT);
    other.stamp(ShardId(2), START);
    for mut merged in [upgraded.after(other), other.after(upgraded)] {
        assert_eq!(rules_of(&mut merged, ClusterVersion::V1), NEXT);
    }
}

/// The upgrade comes within a page of the inbox, at its end, and at the start of the next one.
#[test]
fn inbox_continues_across_the_upgrade_and_then_has_its_end_in_the_head() {
    for sends_before in [1, 30, 62, 63, 64, 65] {
        let mut chat = Chat::new();
        chat.cluster_version = ClusterVersion::V1;
        chat.create("team", "alice", &["bob"]);
        chat.deliver_all("team");
        for send in 1..=sends_before + 70 {
            if send > sends_before {
                chat.cluster_version = ClusterVersion::V2;
            }
            let (seq, _) = chat.sent("team", "alice", &send.to_string());
            chat.deliver_all("team");

            let view = CountingView::new(&mut chat.view);
            assert_eq!(read::inbox_head(&view, &user("bob")), InboxSeq(seq));
            let reads_page = chat.cluster_version == ClusterVersion::V1;
            assert_eq!(view.cost().reads, 1 + usize::from(reads_page));
            assert_eq!(chat.delivered("team", "bob"), Vec::from_iter(1..=seq));
        }
    }
}
