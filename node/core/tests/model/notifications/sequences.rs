//! Fixed sequences for the rules of notifications and push targets.

use carillon_core::command::*;
use carillon_core::contacts::consent::{Consent, RecordOwner};
use carillon_core::contacts::{
    BlockMode, ContactChange, ContactState, ContactStatus, RelationChange,
};
use carillon_core::groups::settings::{GroupChange, GroupPermission, JoinRule, SettingsChange};
use carillon_core::jobs::{Job, Priority};
use carillon_core::notifications::decision::Outgoing;
use carillon_core::notifications::push::{Outcome, PUSH_TARGETS_MAX, PushResult};
use carillon_core::notifications::{
    Announcement, CUSTOM_NOTIFICATIONS_MAX, CustomContent, EXPIRY_MS, JOIN_REQUEST_PAUSE_MS,
    PushReport, Subject,
};
use carillon_core::records::ConversationKind::{Channel, Group, Room, SupportTeam};
use carillon_core::reply::ItemsAccepted;
use carillon_core::support::SupportChange;
use carillon_core::text::Text;
use carillon_core::timeline::delivery::{DeliveryInfo, Mentions};
use carillon_core::users::AccountChange;
use carillon_core::users::credential::Credential;
use carillon_core::users::devices::{ConcurrentDevices, DeviceEvent};
use carillon_core::users::settings::NotificationLevel;
use carillon_core::{MessageId, NodeId, Reply, Seq, SlotRange, TimestampMs, UserId, keys, read};

use super::USERS;
use super::world::{ACCEPTED, BROWSER, OVERLOADED, Registration, World, id};
use crate::due::all_due_timers;

pub(super) const DIRECT: &str = "direct:al,bo";
pub(super) const NOTHING: [&str; 0] = [];
pub(super) const MINUTE_MS: i64 = 60_000;

/// A world in which `bo` has a phone with a target.
pub(super) fn world() -> World {
    let mut world = World::new();
    world.register("bo", "phone", "token");
    world
}

impl World {
    pub(super) fn say(&mut self, to: &str, sender: &str) -> Seq {
        self.mention(to, sender, &Mentions::Nobody)
    }

    pub(super) fn mention(&mut self, to: &str, sender: &str, mentions: &Mentions) -> Seq {
        let seq = self.store(to, sender, mentions).expect("a sent message");
        self.fan_out(&id(to));
        seq
    }

    pub(super) fn badge(&self) -> u64 {
        let (view, bo) = (&self.view, id::<UserId>("bo"));
        let rows = read::UnreadRows::of(view, &bo, &read::UserRows::read(view, &bo));
        let summaries = rows.summary_queries(&bo).filter_map(|query| {
            let (group, user) = (query.conversation, query.user);
            let summary = read::large_group_summary(view, &group, &user, query.read_seq)?;
            Some((group, summary))
        });
        rows.badge(&summaries.collect(), self.now)
    }

    fn targets(&self, user: &str) -> usize {
        read::push_targets(&self.view, &id(user)).len()
    }

    fn change_account(&mut self, change: AccountChange) {
        let user = id("bo");
        self.apply(ChangeAccount { user, change });
    }

    fn connect(&mut self, device: &str, concurrent_devices: ConcurrentDevices) {
        self.apply(UpdateDevice {
            user: id("bo"),
            device: id(device),
            device_event: DeviceEvent::Connected {
                platform: Text::cut("ios"),
                node: NodeId(1),
                concurrent_devices,
                client: Text::default(),
            },
        });
    }

    fn keys_of_push(&self) -> usize {
        let kinds = keys::PUSH_DEVICES..=keys::TOKEN_OWNERS;
        let timers = all_due_timers(&self.view, TimestampMs(i64::MAX), usize::MAX).timers;
        kinds.map(|kind| self.keys_of(kind)).sum::<usize>() - timers.len()
    }
}

#[test]
fn notification_waits_longer_while_another_device_is_active() {
    let mut world = world();
    world.say(DIRECT, "al");
    assert_eq!(world.pass(2_900), NOTHING);
    assert_eq!(world.pass(200), ["bo phone direct:al,bo Message 1"]);
    world.active.insert(id("bo"), vec![(id("tab"), world.now)]);
    world.say(DIRECT, "al");
    assert_eq!(world.pass(29_900), NOTHING);
    assert_eq!(world.pass(200), ["bo phone direct:al,bo Message 2"]);
}

#[test]
fn active_device_is_notified_only_if_its_stream_dies_before_its_next_frame() {
    let mut world = world();
    world.say(DIRECT, "al");
    world
        .active
        .insert(id("bo"), vec![(id("phone"), world.now)]);
    assert_eq!(world.pass(MINUTE_MS), NOTHING);
    world.say(DIRECT, "al");
    assert_eq!(world.pass(MINUTE_MS), NOTHING);
    world.active.clear();
    assert_eq!(world.pass(MINUTE_MS), ["bo phone direct:al,bo Message 2"]);
}

#[test]
fn busy_conversation_notifies_although_each_decision_is_outdated() {
    let mut world = world();
    world.say(DIRECT, "al");
    world.now.0 += 3_000;
    world.say(DIRECT, "al");
    let Job::Notify(user, subject) = world.due_jobs().remove(0).job else {
        panic!("the notification is not due");
    };
    let decision = world.decide(&user, &subject).expect("a record");
    world.say(DIRECT, "al");
    assert_eq!(world.begin(&decision).len(), 1);
}

#[test]
fn reading_clears_only_what_has_notified() {
    let mut world = world();
    world.register("bo", BROWSER, "url");
    world.create("muted", Group, false, &USERS);
    world.choose_level("muted", "bo", NotificationLevel::None);
    let (direct, muted) = (world.say(DIRECT, "al"), world.say("muted", "al"));
    assert_eq!(world.pass(MINUTE_MS).len(), 2);
    world.read(DIRECT, "bo", direct);
    world.read("muted", "bo", muted);
    assert_eq!(world.pass(MINUTE_MS), ["bo phone direct:al,bo Clear"]);
    let early = world.say(DIRECT, "al");
    world.read(DIRECT, "bo", early);
    assert_eq!(world.keys_of(keys::NOTIFICATION), 0);
    assert_eq!(world.pass(MINUTE_MS), NOTHING);
}

#[test]
fn former_owner_of_a_token_gets_nothing_wherever_a_registration_has_stopped() {
    for steps in 0..5 {
        let mut world = world();
        world.create("team", Group, false, &USERS);
        let mut stopped = Registration::new("cy", "phone", "token");
        (0..steps).for_each(|_| _ = stopped.step(&mut world));
        world.say("team", "al");
        world.register("cy", "phone", "token");
        world.say("team", "al");
        assert_eq!(world.pass(2 * MINUTE_MS), ["cy phone team Message 3"]);
    }
}

#[test]
fn newest_unread_messages_notify_after_an_hour_of_failures_and_a_new_leader() {
    let mut world = world();
    world.register("bo", BROWSER, "url");
    let groups = ["a", "b", "c"];
    for group in groups {
        world.create(group, Group, false, &USERS);
    }
    let provider = |outgoing: &Outgoing| match outgoing.device.as_str() {
        BROWSER => ACCEPTED,
        _ => OVERLOADED,
    };
    for number in 0..201 {
        world.say(groups[number % 3], "al");
        // The failing provider neither delays nor repeats the other one.
        assert_eq!(world.run(18_000, provider).len(), 1);
    }
    world.read("b", "bo", Seq(68));
    world.change_leader();
    assert_eq!(
        world.pass(10 * MINUTE_MS),
        ["bo phone a Message 68", "bo phone c Message 68"]
    );
}

#[test]
fn notification_expires_after_a_day() {
    let mut world = world();
    world.say(DIRECT, "al");
    world.run(EXPIRY_MS, |_| OVERLOADED);
    assert_eq!(world.pass(EXPIRY_MS), NOTHING);
}

#[test]
fn large_groups_notify_by_level_at_most_once_a_minute() {
    let mut world = world();
    world.create("large", Group, true, &USERS);
    world.create("channel", Channel, true, &USERS);
    world.create("room", Room, true, &USERS);
    let named = Mentions::Users(vec![id("bo")]);
    world.mention("room", "al", &named);
    world.mention("large", "cy", &Mentions::Everyone);
    world.say("channel", "al");
    assert_eq!(world.pass(4_000), ["bo phone channel Message 2"]);
    world.say("channel", "al");
    world.mention("large", "cy", &named);
    assert_eq!(world.pass(50_000), ["bo phone large Mention 3"]);
    world.mention("large", "al", &Mentions::Everyone);
    assert_eq!(
        world.pass(20_000),
        ["bo phone channel Message 3", "bo phone large Mention 4"]
    );
    assert_eq!(world.badge(), 5);
}

#[test]
fn direct_message_is_due_before_a_post() {
    let mut world = world();
    world.create("channel", Channel, true, &USERS);
    world.say("channel", "al");
    world.say(DIRECT, "al");
    world.now.0 += MINUTE_MS;
    let jobs = world.due_jobs();
    assert!(matches!(jobs[0].job, Job::Notify(..)) && matches!(jobs[1].job, Job::Members(_)));
}

#[test]
fn blocked_senders_and_edits_notify_no_user() {
    let mut world = world();
    world.create("small", Group, false, &USERS);
    world.create("large", Group, true, &USERS);
    world.apply(UpdateContact {
        user: id("bo"),
        contact: id("cy"),
        change: ContactChange::Status(ContactStatus {
            version: MessageId(1),
            state: ContactState::Stranger,
            block_mode: Some(BlockMode::Shadow),
        }),
    });
    let seq = world.say("small", "al");
    world.say("small", "cy");
    world.mention("large", "cy", &Mentions::Users(vec![id("bo")]));
    assert_eq!(world.pass(MINUTE_MS), ["bo phone small Message 2"]);
    world.apply(ChangeMessage {
        conversation: id("small"),
        actor: id("al"),
        seq,
        content: Some("edited".into()),
        window_ms: u64::MAX,
    });
    world.fan_out(&id("small"));
    assert_eq!(world.pass(MINUTE_MS), NOTHING);
}

#[test]
fn requests_notify_until_they_are_answered() {
    let mut world = world();
    world.create("team", Group, false, &["al"]);
    let request = |actor: &str| ChangeRelation {
        conversation: id(DIRECT),
        actor: id(actor),
        change: RelationChange::Request(Text::default()),
    };
    world.apply(request("al"));
    world.apply(AddMembers {
        conversation: id("team"),
        actor: id("al"),
        members: vec![id("bo")],
        consent: Some(Consent {
            invite: vec![id("bo")],
            withhold: Vec::new(),
            ..Consent::default()
        }),
    });
    let settle = |world: &mut World| {
        world.fan_out(&id(DIRECT));
        world.fan_out(&id("team"));
        world.pass(MINUTE_MS)
    };
    assert_eq!(
        settle(&mut world),
        ["bo phone direct:al,bo Request 1", "bo phone team Request 2"]
    );
    world.apply(request("bo"));
    world.apply(DeclineInvitation {
        conversation: id("team"),
        user: id("bo"),
        inviter: id("al"),
    });
    assert_eq!(
        settle(&mut world),
        ["bo phone direct:al,bo Clear", "bo phone team Clear"]
    );
}

#[test]
fn support_team_is_notified_once_while_a_customer_waits() {
    const CUSTOMER: &str = "support:desk,cy";
    let mut world = world();
    world.create("desk", SupportTeam, false, &["al", "bo"]);
    world.say(CUSTOMER, "cy");
    assert_eq!(world.pass(4_000), ["bo phone support:desk,cy Support 1"]);
    world.say(CUSTOMER, "cy");
    assert_eq!(world.pass(MINUTE_MS), NOTHING);
    world.apply(ChangeSupport {
        conversation: id(CUSTOMER),
        actor: id("al"),
        change: SupportChange::Assign(Some(id("al"))),
    });
    assert_eq!(world.pass(10_000), ["bo phone support:desk,cy Clear"]);
}

#[test]
fn custom_notifications_replace_each_other_and_are_bounded() {
    let mut world = world();
    for number in (0..=CUSTOM_NOTIFICATIONS_MAX).chain([1]) {
        for user in ["al", "bo"] {
            world.apply(SendNotification {
                user: id(user),
                id: id(&format!("n{number}")),
                content: CustomContent::default(),
            });
        }
    }
    let got = world.pass(MINUTE_MS);
    assert_eq!(got.len(), CUSTOM_NOTIFICATIONS_MAX);
    assert_eq!(got[0], "bo phone n1 Custom");
    assert_eq!(world.keys_of(keys::NOTIFICATION), 0);
}

#[test]
fn urgent_notification_rings_at_once_or_never() {
    let mut world = world();
    let call = |is_urgent| SendNotification {
        user: id("bo"),
        id: id("call"),
        content: CustomContent {
            is_urgent,
            ..CustomContent::default()
        },
    };
    for active in ["desktop", "phone"] {
        world.active.insert(id("bo"), vec![(id(active), world.now)]);
        world.apply(call(true));
        assert_eq!(world.pass(10), ["bo phone call Custom"], "{active}");
    }
    world.active.clear();

    world.apply(call(true));
    world.run(2 * MINUTE_MS, |_| OVERLOADED);
    assert_eq!(world.pass(EXPIRY_MS), NOTHING);
    assert_eq!(world.keys_of(keys::NOTIFICATION), 0);

    world.apply(call(false));
    world.run(10 * MINUTE_MS, |_| OVERLOADED);
    world.apply(call(true));
    assert_eq!(world.pass(10), ["bo phone call Custom"]);
}

#[test]
fn users_without_targets_cause_no_records_until_they_set_one() {
    let mut world = World::new();
    world.say(DIRECT, "al");
    assert_eq!(world.keys_of_push(), 0);
    world.register("bo", "phone", "token");
    world.say(DIRECT, "al");
    assert_eq!(world.pass(MINUTE_MS), ["bo phone direct:al,bo Message 2"]);
}

#[test]
fn each_removal_of_a_device_leaves_nothing_of_its_target() {
    let causes: [fn(&mut World); 7] = [
        |world| {
            let (user, device) = (id("bo"), id("phone"));
            world.apply(DeleteDevice { user, device });
        },
        |world| world.connect("tablet", ConcurrentDevices::One),
        |world| {
            for number in 0..100 {
                world.connect(&format!("tab{number}"), ConcurrentDevices::Unlimited);
            }
        },
        |world| world.change_account(AccountChange::SignOut),
        |world| {
            let issued_before = carillon_core::TimestampMs(1);
            world.change_account(AccountChange::RevokeTokens { issued_before });
        },
        |world| world.change_account(AccountChange::Delete),
        |world| world.change_account(AccountChange::Erase),
    ];
    for (number, cause) in causes.into_iter().enumerate() {
        let mut world = world();
        world.say(DIRECT, "al");
        cause(&mut world);
        assert_eq!(world.pass(MINUTE_MS), NOTHING, "cause {number}");
        assert_eq!(world.keys_of_push(), 0, "cause {number}");
    }
}

#[test]
fn ban_only_pauses_a_target() {
    let mut world = world();
    world.say(DIRECT, "al");
    world.change_account(AccountChange::Ban {
        until: None,
        reason: Text::default(),
    });
    assert_eq!(world.pass(MINUTE_MS), NOTHING);
    world.change_account(AccountChange::Reactivate);
    world.say(DIRECT, "al");
    assert_eq!(world.pass(MINUTE_MS), ["bo phone direct:al,bo Message 2"]);
}

#[test]
fn user_has_a_bounded_number_of_targets() {
    let mut world = world();
    for number in 0..PUSH_TARGETS_MAX {
        world.register("bo", &format!("tab{number}"), &format!("token{number}"));
    }
    let targets = read::push_targets(&world.view, &id("bo"));
    assert_eq!(targets.len(), PUSH_TARGETS_MAX);
    assert!(targets.iter().all(|(device, _)| device.as_str() != "phone"));
}

#[test]
fn unregistered_token_deletes_no_newer_registration() {
    let mut world = world();
    let report = |world: &mut World, since: Option<TimestampMs>, at| {
        let (device, target) = read::push_targets(&world.view, &id("bo")).remove(0);
        let reports = vec![PushReport {
            user: id("bo"),
            device,
            registration: target.registration,
            attempt: None,
            result: PushResult {
                outcome: Outcome::Unregistered { since },
                status: 410,
                message: Text::default(),
                at,
            },
        }];
        world.apply(CompleteNotifications { reports });
        world.targets("bo")
    };
    let before = world.now;
    world.now.0 += 10;
    world.register("bo", "phone", "token");
    let after = world.now;
    assert_eq!(report(&mut world, None, before), 1);
    assert_eq!(report(&mut world, Some(before), after), 1);
    assert_eq!(report(&mut world, Some(after), after), 0);
}

#[test]
fn replicas_agree_on_a_record_that_has_outlived_its_targets() {
    let mut world = world();
    world.say(DIRECT, "al");
    assert_eq!(world.pass(MINUTE_MS).len(), 1);
    world.change_account(AccountChange::SignOut);
    // This delivery tells the cache that the user has no target.
    let seq = world.say(DIRECT, "al");
    world.read(DIRECT, "bo", seq);
    assert_eq!(world.pass(MINUTE_MS), NOTHING);
}

#[test]
fn device_keeps_its_target_if_one_of_its_calls_overtakes_another() {
    let mut world = World::new();
    let mut slow = Registration::new("bo", "phone", "token");
    slow.step(&mut world);
    world.register("bo", "phone", "token");
    while slow.step(&mut world) {}
    assert_eq!(world.targets("bo"), 1);
}

#[test]
fn new_shard_repeats_an_attempt_from_before_its_split() {
    let mut world = world();
    world.say(DIRECT, "al");
    world.now.0 += 3_000;
    let bo: UserId = id("bo");
    let decision = world.decide(&bo, &Subject::Conversation(id(DIRECT)));
    let decision = decision.expect("a record");
    let sending = world.begin(&decision).remove(0);
    let reports = vec![world.transmit(sending, OVERLOADED)];

    let (old, new) = SlotRange::ALL.split(bo.slot()).expect("two shards");
    world.slots = old;
    let before = world.view.clone();
    assert!(world.begin(&decision).is_empty());
    world.apply(CompleteNotifications { reports });
    let notify = NotifyMembers {
        conversation: id("support:desk,cy"),
        announcement: Announcement {
            waiting: Some((Seq(1), world.now)),
            ..Announcement::default()
        },
        priority: Priority::Direct,
        users: vec![bo],
    };
    let accepted = vec![false];
    assert_eq!(
        world.apply(notify),
        Reply::ItemsAccepted(ItemsAccepted { accepted })
    );
    assert!(
        world.view == before,
        "the old shard has changed the new one"
    );

    world.slots = new;
    world.change_leader();
    assert_eq!(world.pass(MINUTE_MS), ["bo phone direct:al,bo Message 1"]);
}

#[test]
fn message_at_the_position_of_a_lost_one_notifies() {
    for is_noticed_by_a_read in [false, true] {
        let mut world = world();
        world.create("team", Group, false, &USERS);
        let seq = world.say("team", "al");
        assert_eq!(world.pass(MINUTE_MS), ["bo phone team Message 2"]);
        if is_noticed_by_a_read {
            let inbox_head = read::inbox_head(&world.view, &id("bo"));
            world.apply(RewindInbox {
                user: id("bo"),
                conversation: id("team"),
                end: seq.previous(),
                inbox_head,
            });
            assert_eq!(world.pass(MINUTE_MS), ["bo phone team Clear"]);
        }
        let at = world.now;
        world.apply(Deliver {
            conversation: id("team"),
            seq,
            at,
            sender: id("al"),
            countable: true,
            delivery_info: DeliveryInfo::default(),
            users: vec![id("bo")],
            leaving: Vec::new(),
        });
        assert_eq!(world.pass(MINUTE_MS), ["bo phone team Message 2"]);
    }
}

#[test]
fn revoked_token_sets_no_target_and_the_last_credential_counts() {
    let mut world = world();
    let set = super::world::Registration::new("zoe", "phone", "zoe").set;
    let issued_before = TimestampMs(500);
    world.apply(ChangeAccount {
        user: set.user.clone(),
        change: AccountChange::RevokeTokens { issued_before },
    });
    let token = |at| Credential::Token {
        issuer: 1,
        thumbprint: 2,
        key_id: 3,
        is_fetched: false,
        issued_at: TimestampMs(at),
    };
    let key = Credential::ApiKey(4);
    for (credential, expected) in [
        (token(499), None),
        (token(500), Some(token(500))),
        (key, Some(key)),
        (token(0), Some(key)),
    ] {
        world.apply(SetPushTarget {
            credential,
            ..set.clone()
        });
        let stored = keys::UserKeys::new(&set.user)
            .push_targets()
            .get(&world.view, &set.device);
        assert_eq!(stored.map(|target| target.credential), expected);
    }
}

#[test]
fn target_is_deleted_when_no_node_has_trusted_it_for_thirty_days() {
    let mut world = world();
    let report = |world: &mut World, days: i64, outcome: Outcome| {
        world.now.0 += days * 24 * 60 * 60 * 1000;
        let (device, target) = read::push_targets(&world.view, &id("bo")).remove(0);
        let reports = vec![PushReport {
            user: id("bo"),
            device,
            registration: target.registration,
            attempt: None,
            result: PushResult {
                outcome,
                status: 0,
                message: Text::default(),
                at: world.now,
            },
        }];
        world.apply(CompleteNotifications { reports });
        world.targets("bo")
    };
    assert_eq!(report(&mut world, 100, Outcome::Untrusted), 1);
    assert_eq!(report(&mut world, 1, Outcome::Accepted), 1);
    assert_eq!(report(&mut world, 30, Outcome::Untrusted), 1);
    world.register("bo", "phone", "token");
    assert_eq!(report(&mut world, 30, Outcome::Untrusted), 1);
    assert_eq!(report(&mut world, 29, Outcome::Untrusted), 1);
    assert_eq!(report(&mut world, 1, Outcome::Untrusted), 0);
}

/// A world with the group `club` of the owner `bo` and the member `al`. Both have a target.
fn club(is_large: bool, approvers: GroupPermission) -> World {
    let mut world = world();
    world.register("al", "phone", "other token");
    world.create("club", Group, is_large, &["bo", "al"]);
    world.apply(ChangeGroup {
        conversation: id("club"),
        actor: id("bo"),
        change: GroupChange::Settings(SettingsChange {
            join_rule: Some(JoinRule::OnRequest),
            add_members_permission: Some(approvers),
            ..SettingsChange::default()
        }),
    });
    world
}

fn ask_to_join(world: &mut World, user: &str) -> Seq {
    let reply = world.apply(JoinGroup {
        conversation: id("club"),
        user: id(user),
        message: Text::default(),
        invite_code: Default::default(),
    });
    assert_eq!(reply, Reply::JoinRequested);
    world.fan_out(&id("club"));
    read::timeline_end(&world.view, &id("club"))
}

#[test]
fn join_request_notifies_approvers_until_it_is_answered() {
    for (is_large, approvers, told) in [
        (false, GroupPermission::Admins, vec!["bo"]),
        (false, GroupPermission::Everyone, vec!["al", "bo"]),
        (true, GroupPermission::Everyone, vec!["bo"]),
    ] {
        let mut world = club(is_large, approvers);
        let each = |what: &str| {
            Vec::from_iter(told.iter().map(|user| format!("{user} phone club {what}")))
        };
        let rejection = Command::from(RejectJoinRequests {
            conversation: id("club"),
            actor: id("bo"),
            users: vec![id("cy")],
        });
        let approval = Command::from(AddMembers {
            conversation: id("club"),
            actor: id("bo"),
            members: vec![id("di")],
            consent: None,
        });
        let ban = Command::from(RemoveMembers {
            conversation: id("club"),
            actor: id("bo"),
            members: vec![id("ed")],
            banned_until: Some(world.now.later(EXPIRY_MS)),
        });
        let erasure = Command::from(EraseConsentRecords {
            owner: RecordOwner::Group {
                group: id("club"),
                outsider: id("flo"),
            },
            user: id("flo"),
        });
        for (user, answer) in [
            ("cy", rejection),
            ("ed", ban),
            ("flo", erasure),
            ("di", approval),
        ] {
            let seq = ask_to_join(&mut world, user);
            assert_eq!(world.pass(10_000), each(&format!("JoinRequest {seq}")));
            world.apply(answer);
            assert_eq!(world.pass(5 * MINUTE_MS), each("Clear"));
        }
        assert_eq!(world.keys_of(keys::NOTIFICATION), 0);
        assert_eq!(world.keys_of(keys::MEMBERS_MARKER), 0);
    }
}

#[test]
fn join_request_notifies_after_an_answer_while_a_message_is_unread() {
    let mut world = club(false, GroupPermission::Admins);
    world.store("club", "al", &Mentions::Nobody);
    world.fan_out(&id("club"));
    assert_eq!(world.pass(MINUTE_MS).len(), 1);
    for user in ["cy", "di"] {
        let seq = ask_to_join(&mut world, user);
        assert_eq!(
            world.pass(10_000),
            [format!("bo phone club JoinRequest {seq}")]
        );
        world.apply(RejectJoinRequests {
            conversation: id("club"),
            actor: id("bo"),
            users: vec![id(user)],
        });
        world.pass(5 * MINUTE_MS);
    }
}

#[test]
fn join_requests_of_many_strangers_notify_once_until_a_read_or_a_pause() {
    let (mut world, mut got) = (club(false, GroupPermission::Admins), Vec::new());
    for number in 0..20 {
        ask_to_join(&mut world, &format!("stranger{number}"));
        got.extend(world.pass(2 * MINUTE_MS));
    }
    assert_eq!(got.len(), 1, "{got:?}");

    world.pass(JOIN_REQUEST_PAUSE_MS);
    for user in ["cy", "di"] {
        let seq = ask_to_join(&mut world, user);
        assert_eq!(
            world.pass(2 * MINUTE_MS),
            [format!("bo phone club JoinRequest {seq}")]
        );
        world.read("club", "bo", seq);
        assert_eq!(world.pass(MINUTE_MS), ["bo phone club Clear"]);
    }
}
