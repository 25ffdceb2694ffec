//! The commands, values and records of feeds.

use carillon_core::command::{ChangeFollowers, Command, UpdateFollow};
use carillon_core::feeds::{FeedDelivery, FollowersChange};
use carillon_core::groups::settings::JoinRule;
use carillon_core::ids::MessageId;
use carillon_core::records::{FollowCounts, FollowRecord, FollowState};

use crate::stored_forms::fixture::Forms;
use crate::stored_forms::id;

const RECORD: FollowRecord = FollowRecord {
    state: FollowState::Following,
    version: MessageId(300),
    is_popular: true,
    newest_post: MessageId(301),
};

pub fn commands() -> Vec<Command> {
    vec![
        Command::from(ChangeFollowers {
            author: id("ann"),
            change: FollowersChange::Follow(id("bob")),
        }),
        Command::from(UpdateFollow {
            user: id("bob"),
            author: id("ann"),
            record: RECORD,
        }),
    ]
}

pub fn add(forms: &mut Forms) {
    forms.add_variants(&[
        FollowState::NotFollowing,
        FollowState::Requested,
        FollowState::Following,
    ]);
    forms.add_variants(&[
        FollowersChange::Follow(id("bob")),
        FollowersChange::Unfollow(id("bob")),
        FollowersChange::Approve(vec![id("bob")]),
        FollowersChange::Add(vec![id("bob")]),
        FollowersChange::Remove(vec![id("bob")]),
        FollowersChange::Rules {
            join_rule: Some(JoinRule::OnRequest),
            large_group_threshold: Some(300),
            reply_permission: None,
        },
        FollowersChange::Account,
    ]);
    forms.add_variants(&[
        FeedDelivery::Channel,
        FeedDelivery::Post(MessageId(300)),
        FeedDelivery::PostChanged,
        FeedDelivery::Follow(RECORD),
    ]);
    forms.add(&RECORD);
    forms.add(&FollowCounts {
        following: 300,
        requested: 301,
    });
}
