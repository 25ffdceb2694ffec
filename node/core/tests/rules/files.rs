//! The life of uploaded files.

mod sequences;

use bytes::Bytes;
use carillon_core::command::{
    ChangeAccount, ChangeFile, ChangeGroup, ChangeMessage, ChangeProfile, ChangeSchedule,
    CreateReport, EraseFromReport, ResolveReport, RunTimer, SendMessage,
};
use carillon_core::files::{
    FIRST_CHECK_MS, FileChange, FileInfo, FileName, FileTimer, Holder, MediaId, SECOND_PURGE_MS,
};
use carillon_core::groups::settings::{AvatarUrl, GroupChange, SettingsChange};
use carillon_core::jobs::timers::{Expiry, Timer};
use carillon_core::keys::{FILE, FILE_AUDIENCE, kind_of};
use carillon_core::moderation::reports::{
    ProfileCopy, RESOLVED_RETENTION_MS, ReportDecision, ReportReason, ReportState, ReportSubject,
    Statement,
};
use carillon_core::records::FileState;
use carillon_core::schedule::{ScheduleChange, ScheduledMessage};
use carillon_core::text::Text;
use carillon_core::users::credential::Credential;
use carillon_core::users::{AccountChange, ProfileChange};
use carillon_core::*;

use crate::due::due_timers;
use crate::rules::chat::{Chat, conversation, hello, rejected, user};

const PHOTO: MediaId = MediaId(1);
const DIRECT: &str = "direct:al,bo";
const NOTES: &str = "direct:bo,bo";
const DELAY_MS: u64 = 600_000;
const DAY_MS: u64 = 86_400_000;

/// An encoded content with the address of a file as the value of an attribute.
fn content(file: MediaId) -> Bytes {
    let attribute: &[u8] = b"\x3a\x28\x12\x26";
    [attribute, file.to_string().as_bytes()].concat().into()
}

fn in_conversation(id: &str) -> Holder {
    Holder::Conversation(conversation(id))
}

/// A chat in which `al` has uploaded [`PHOTO`].
fn uploaded() -> Chat {
    let mut chat = Chat::new();
    chat.upload_file(PHOTO);
    chat
}

impl Chat {
    fn change_file(&mut self, file: MediaId, change: FileChange) -> Reply {
        self.apply(ChangeFile { file, change }).reply
    }

    fn upload_file(&mut self, file: MediaId) {
        let info = FileInfo {
            uploader: user("al"),
            name: FileName::default(),
            mime_type: "image/png".to_owned(),
        };
        let change = FileChange::Create {
            info: Box::new(info),
            cluster_id: "c1".to_owned(),
            unused_ms: DELAY_MS,
        };
        assert_eq!(self.change_file(file, change), Reply::Done);
    }

    /// Adds a reference, and proposes the user's id as the name.
    fn refer_to_file(&mut self, file: MediaId, holder: Holder, by: &str) -> Reply {
        let (by, name) = (user(by), FileName::cut(by));
        self.change_file(file, FileChange::Refer { holder, by, name })
    }

    fn store_file_message(&mut self, file: MediaId, to: &str, sender: &str, id: &str) -> Seq {
        let command = SendMessage {
            content: content(file),
            ..hello(to, sender, id)
        };
        match self.apply(command).reply {
            Reply::Sent(sent) => sent.seq,
            other => panic!("the message was not sent: {other:?}"),
        }
    }

    /// Sends a file as a gateway does.
    fn send_file(&mut self, file: MediaId, to: &str, sender: &str, id: &str) -> Seq {
        let referred = self.refer_to_file(file, in_conversation(to), sender);
        assert_eq!(referred, Reply::Done);
        self.store_file_message(file, to, sender, id)
    }

    fn set_file_message(&mut self, of: &str, actor: &str, seq: Seq, content: Option<Bytes>) {
        let command = ChangeMessage {
            conversation: conversation(of),
            actor: user(actor),
            seq,
            content,
            window_ms: u64::MAX,
        };
        let reply = self.apply(command).reply;
        assert!(matches!(reply, Reply::MessageChanged(_)), "{reply:?}");
    }

    /// The commands with which a leader would end the due timers, from the present state.
    fn file_steps(&self) -> Vec<Command> {
        let due = due_timers(&self.view, self.now, 10_000);
        let mut steps: Vec<Command> = Vec::new();
        for (at, timer) in due.timers {
            let step = match timer.clone() {
                Timer::File(FileTimer::ReportUse(_, file, holder)) => {
                    Some((file, FileChange::Recheck(holder)))
                }
                Timer::File(FileTimer::CheckReference(check, file, holder)) => {
                    let change = FileChange::Checked {
                        audience: read::file_audience(&self.view, &holder, file),
                        holder,
                        check,
                        delay_ms: DELAY_MS,
                    };
                    Some((file, change))
                }
                Timer::File(FileTimer::Delete(file)) => {
                    match read::file(&self.view, file).expect("a record").state {
                        FileState::Stored(_) => None,
                        FileState::Deleted(_) => Some((file, FileChange::Purged)),
                        FileState::Purged => Some((file, FileChange::Remove)),
                    }
                }
                _ => None,
            };
            steps.extend(step.map(|(file, change)| Command::from(ChangeFile { file, change })));
            steps.push(RunTimer { at, timer }.into());
        }
        steps
    }

    /// Lets time pass, and runs timers until none is due.
    fn settle_files(&mut self, after_ms: u64) {
        self.now = TimestampMs(self.now.0 + after_ms as i64);
        for _ in 0..20 {
            for step in self.file_steps() {
                self.apply(step);
            }
        }
        assert!(self.file_steps().is_empty(), "{:?}", self.file_steps());
    }

    fn file_is_readable(&self, file: MediaId) -> bool {
        read::file(&self.view, file).is_some_and(|record| record.readable().is_some())
    }

    /// Checks that the file cannot be read, and that it leaves no key after the delays.
    #[track_caller]
    fn assert_file_goes(&mut self, file: MediaId) {
        self.settle_files(0);
        assert!(!self.file_is_readable(file), "it can still be read");
        self.settle_files(DELAY_MS);
        self.settle_files(SECOND_PURGE_MS);
        let keys = self.view.iter().map(|(key, _)| key);
        let is_about_files = |kind| (FILE..=FILE_AUDIENCE).contains(&kind);
        let left = keys.filter(|key| kind_of(key).is_some_and(is_about_files));
        assert_eq!(left.count(), 0, "keys about files are left");
    }

    #[track_caller]
    fn assert_file_stays(&mut self, file: MediaId) {
        for after_ms in [0, FIRST_CHECK_MS, DELAY_MS, DELAY_MS] {
            self.settle_files(after_ms);
            assert!(self.file_is_readable(file), "lost after {after_ms} ms");
        }
    }
}

#[test]
fn file_stays_until_its_last_message_is_deleted() {
    let mut chat = uploaded();
    let first = chat.send_file(PHOTO, DIRECT, "al", "m1");
    let second = chat.send_file(PHOTO, DIRECT, "bo", "m2");
    let forwarded = chat.send_file(PHOTO, NOTES, "bo", "m3");
    let record = read::file(&chat.view, PHOTO).expect("a record");
    assert_eq!(record.readable().expect("readable").name.as_str(), "al");
    for (of, sender, seq) in [(NOTES, "bo", forwarded), (DIRECT, "al", first)] {
        chat.set_file_message(of, sender, seq, None);
        chat.assert_file_stays(PHOTO);
    }
    // The history of edits still has the file.
    chat.set_file_message(DIRECT, "bo", second, Some(Bytes::from_static(b"text")));
    chat.assert_file_stays(PHOTO);
    chat.set_file_message(DIRECT, "bo", second, None);
    chat.assert_file_goes(PHOTO);
}

#[test]
fn file_of_expired_message_goes_and_only_its_uploader_can_send_it_again() {
    let mut chat = uploaded();
    chat.refer_to_file(PHOTO, in_conversation(DIRECT), "al");
    chat.apply(SendMessage {
        content: content(PHOTO),
        expiry: Some(Expiry {
            after_s: 1,
            starts_on_read: false,
        }),
        ..hello(DIRECT, "al", "m1")
    });
    chat.settle_files(1_000);
    assert!(!chat.file_is_readable(PHOTO));
    let forwarded = chat.refer_to_file(PHOTO, in_conversation(NOTES), "bo");
    assert_eq!(
        forwarded,
        rejected(CommandError::FileNotFound { file: PHOTO })
    );
    let again = chat.send_file(PHOTO, DIRECT, "al", "m2");
    chat.assert_file_stays(PHOTO);
    chat.set_file_message(DIRECT, "al", again, None);
    chat.assert_file_goes(PHOTO);
}

#[test]
fn unsent_file_and_file_of_rejected_message_go() {
    uploaded().assert_file_goes(PHOTO);
    let mut chat = uploaded();
    chat.refer_to_file(PHOTO, in_conversation(DIRECT), "al");
    assert!(chat.file_is_readable(PHOTO), "the review must read it");
    chat.settle_files(FIRST_CHECK_MS);
    chat.assert_file_goes(PHOTO);
}

#[test]
fn send_that_races_with_the_last_check_keeps_the_file_or_is_rejected() {
    for is_send_first in [true, false] {
        let mut chat = uploaded();
        let seq = chat.send_file(PHOTO, DIRECT, "al", "m1");
        chat.set_file_message(DIRECT, "al", seq, None);
        chat.settle_files(0);
        chat.now = TimestampMs(chat.now.0 + DELAY_MS as i64);
        let answers = chat.file_steps();
        assert!(!answers.is_empty());
        if is_send_first {
            chat.send_file(PHOTO, DIRECT, "al", "m2");
        }
        for answer in answers {
            chat.apply(answer);
        }
        if is_send_first {
            chat.assert_file_stays(PHOTO);
        } else {
            chat.settle_files(0);
            let late = chat.refer_to_file(PHOTO, in_conversation(DIRECT), "al");
            assert_eq!(late, rejected(CommandError::FileNotFound { file: PHOTO }));
        }
    }
}

#[test]
fn message_that_is_stored_after_the_release_of_its_reference_keeps_the_file() {
    let mut chat = uploaded();
    let seq = chat.send_file(PHOTO, DIRECT, "al", "m1");
    chat.refer_to_file(PHOTO, in_conversation(DIRECT), "bo");
    chat.set_file_message(DIRECT, "al", seq, None);
    chat.settle_files(0);
    // A repeated report does not shorten the delay.
    chat.change_file(PHOTO, FileChange::Recheck(in_conversation(DIRECT)));
    chat.settle_files(DELAY_MS - 1);
    chat.store_file_message(PHOTO, DIRECT, "bo", "m2");
    chat.assert_file_stays(PHOTO);
}

#[test]
fn message_whose_reference_was_lost_keeps_the_file() {
    let mut chat = uploaded();
    let seq = chat.store_file_message(PHOTO, DIRECT, "al", "m1");
    chat.assert_file_stays(PHOTO);
    chat.set_file_message(DIRECT, "al", seq, None);
    chat.assert_file_goes(PHOTO);
}

#[test]
fn postponed_deletion_leaves_time_to_restore_a_lost_reference() {
    let mut chat = uploaded();
    let postpone = || FileChange::Postpone { delay_ms: DAY_MS };
    chat.change_file(PHOTO, postpone());
    chat.settle_files(DELAY_MS);
    chat.store_file_message(PHOTO, DIRECT, "al", "m1");
    chat.assert_file_stays(PHOTO);
    // A late command gives a used file no timer.
    chat.change_file(PHOTO, postpone());
    chat.settle_files(DAY_MS);
    chat.assert_file_stays(PHOTO);
}

#[test]
fn deleted_group_releases_all_its_files() {
    let mut chat = uploaded();
    chat.create("team", "al", &["bo"]);
    chat.refer_to_file(PHOTO, in_conversation("team"), "al");
    let avatar = SettingsChange {
        avatar_url: Some(AvatarUrl::cut(&PHOTO.to_string())),
        ..SettingsChange::default()
    };
    chat.change_settings("team", avatar);
    chat.assert_file_stays(PHOTO);
    // More than one command releases.
    for number in 0..300 {
        chat.store_file_message(PHOTO, "team", "al", &format!("m{number}"));
    }
    chat.apply(ChangeGroup {
        conversation: conversation("team"),
        actor: user("al"),
        change: GroupChange::Delete,
    });
    chat.assert_file_goes(PHOTO);
}

#[test]
fn retention_releases_files() {
    let mut chat = uploaded();
    chat.create("team", "al", &["bo"]);
    let retention = SettingsChange {
        retention_days: Some(1),
        ..SettingsChange::default()
    };
    chat.change_settings("team", retention);
    chat.send_file(PHOTO, "team", "al", "m1");
    chat.deliver_all("team");
    chat.assert_file_stays(PHOTO);
    chat.settle_files(2 * DAY_MS);
    chat.assert_file_goes(PHOTO);
}

#[test]
fn retention_releases_files_of_offloaded_messages() {
    let mut chat = uploaded();
    chat.create("team", "al", &["bo"]);
    let seq = chat.send_file(PHOTO, "team", "al", "m1");
    chat.write("team", 20);
    chat.settle_files(8 * DAY_MS);
    let range = chat.next_offloadable("team", 0).expect("old messages");
    assert!(chat.offload("team", &range, 1) && chat.is_cold("team", seq.0));
    let retention = SettingsChange {
        retention_days: Some(1),
        ..SettingsChange::default()
    };
    chat.assert_file_stays(PHOTO);
    chat.change_settings("team", retention);
    chat.deliver_all("team");
    chat.now = TimestampMs(chat.now.0 + 2 * DAY_MS as i64);
    let mut steps = chat.file_steps().into_iter();
    let needs_range = steps.any(|step| {
        matches!(
            chat.apply(step).reply,
            Reply::Rejected(CommandError::Offloaded { .. })
        )
    });
    assert!(needs_range && chat.file_is_readable(PHOTO));
    chat.come_back("team", range.last, &range);
    chat.assert_file_goes(PHOTO);
}

#[test]
fn abandoned_range_releases_only_its_own_files() {
    let (mut chat, newer) = (uploaded(), MediaId(2));
    chat.upload_file(newer);
    chat.create("team", "al", &["bo"]);
    let seq = chat.send_file(PHOTO, "team", "al", "m1");
    chat.write("team", 20);
    chat.send_file(newer, "team", "al", "m2");
    chat.settle_files(8 * DAY_MS);
    let mut range = chat.next_offloadable("team", 0).expect("old messages");
    assert!(chat.offload("team", &range, 1));
    let lost = read::offloaded_range_at(&chat.view, &conversation("team"), seq).expect("cold");
    range.values = read::tombstones(&chat.view, &lost, chat.now);
    chat.come_back("team", range.last, &range);
    chat.assert_file_stays(newer);
    assert!(!chat.file_is_readable(PHOTO));
}

#[test]
fn report_keeps_its_files_until_it_is_deleted_or_their_sender_is_erased() {
    for is_erased in [false, true] {
        let (mut chat, avatar) = (uploaded(), MediaId(2));
        chat.upload_file(avatar);
        chat.create("team", "al", &["bo"]);
        let seq = chat.send_file(PHOTO, "team", "bo", "m1");
        chat.set_file_message("team", "bo", seq, Some(Bytes::from_static(b"text")));
        chat.refer_to_file(avatar, in_conversation("team"), "bo");
        let avatar_field: &[u8] = b"\x1a\x26";
        chat.apply(CreateReport {
            subject: Box::new(ReportSubject::Messages {
                conversation: conversation("team"),
                user: user("bo"),
                seqs: vec![seq],
            }),
            reporter: None,
            statement: Box::new(Statement {
                reason: ReportReason::Filter,
                comment: Text::default(),
                unverified_texts: Vec::new(),
            }),
            profile: Some(Box::new(ProfileCopy {
                changed_at: TimestampMs(1),
                encoded: [avatar_field, avatar.to_string().as_bytes()]
                    .concat()
                    .into(),
            })),
            has_webhook: false,
            originals: Vec::new(),
        });
        chat.set_file_message("team", "bo", seq, None);
        chat.apply(ChangeGroup {
            conversation: conversation("team"),
            actor: user("al"),
            change: GroupChange::Delete,
        });
        chat.assert_file_stays(PHOTO);
        chat.assert_file_stays(avatar);
        let open = ReportState::Open;
        let report = read::report_ids(&chat.view, SlotRange::ALL, open, MessageId(0), 1)[0];
        if is_erased {
            let user = user("bo");
            chat.apply(EraseFromReport { report, user });
        } else {
            let decision = Box::new(ReportDecision {
                is_upheld: true,
                moderator: Text::default(),
                comment: Text::default(),
                api_key_name: Text::default(),
            });
            chat.apply(ResolveReport { report, decision });
            chat.assert_file_stays(PHOTO);
            chat.now = TimestampMs(chat.now.0 + RESOLVED_RETENTION_MS);
        }
        chat.assert_file_goes(PHOTO);
    }
}

#[test]
fn erasure_releases_the_avatar_and_scheduled_messages() {
    let (mut chat, later) = (uploaded(), MediaId(2));
    chat.upload_file(later);
    for file in [PHOTO, later] {
        chat.refer_to_file(file, Holder::User(user("bo")), "bo");
    }
    let change = ProfileChange {
        avatar_url: Some(AvatarUrl::cut(&PHOTO.to_string())),
        ..ProfileChange::default()
    };
    chat.apply(ChangeProfile {
        user: user("bo"),
        change: Box::new(change),
    });
    let scheduled = ScheduledMessage {
        credential: Credential::Anonymous,
        conversation: conversation(DIRECT),
        at: TimestampMs(chat.now.0 + DAY_MS as i64),
        content: content(later),
        expiry: None,
        needs_consent: false,
    };
    chat.apply(ChangeSchedule {
        user: user("bo"),
        id: ClientMessageId::copied("m1").expect("a valid id"),
        change: ScheduleChange::Set(Box::new(scheduled)),
    });
    chat.assert_file_stays(PHOTO);
    chat.assert_file_stays(later);
    chat.apply(ChangeAccount {
        user: user("bo"),
        change: AccountChange::Erase,
    });
    chat.assert_file_goes(later);
}

#[test]
fn file_is_among_the_uploads_of_its_uploader_until_its_object_is_gone() {
    let mut chat = uploaded();
    chat.send_file(PHOTO, NOTES, "bo", "m1");
    let of = |chat: &Chat, id: &str| read::uploads(&chat.view, SlotRange::ALL, &user(id), 10);
    assert!(of(&chat, "bo").is_empty(), "a forward is no upload");
    chat.change_file(PHOTO, FileChange::Delete);
    assert!(!chat.file_is_readable(PHOTO));
    assert_eq!(of(&chat, "al"), [PHOTO]);
    chat.settle_files(0);
    assert!(of(&chat, "al").is_empty());
    let again = chat.refer_to_file(PHOTO, in_conversation(DIRECT), "al");
    assert_eq!(again, rejected(CommandError::FileNotFound { file: PHOTO }));
}

#[test]
fn references_of_other_users_displace_no_first_holder() {
    let mut chat = uploaded();
    let first = |chat: &Chat| read::file(&chat.view, PHOTO).expect("a file").first_holders;
    chat.send_file(PHOTO, DIRECT, "al", "m1");
    for number in 0..20 {
        chat.refer_to_file(PHOTO, in_conversation(&format!("a{number}")), "bo");
    }
    chat.refer_to_file(PHOTO, in_conversation("room"), "al");
    assert_eq!(first(&chat), [DIRECT, "room"].map(in_conversation));
    chat.assert_file_stays(PHOTO);
    assert_eq!(first(&chat), [in_conversation(DIRECT)]);
}

#[test]
fn file_is_seen_while_a_visible_message_uses_it() {
    let mut chat = uploaded();
    let used = (PHOTO, in_conversation(DIRECT));
    let sees = |chat: &Chat, id: &str| read::sees_file(&chat.view, &user(id), &used, chat.now);
    chat.store_file_message(MediaId(2), DIRECT, "al", "other");
    // A rejected send leaves such a reference.
    chat.refer_to_file(PHOTO, in_conversation(DIRECT), "al");
    assert!(!sees(&chat, "bo"));
    for seq in ["m1", "m2"].map(|id| chat.send_file(PHOTO, DIRECT, "al", id)) {
        assert!(sees(&chat, "bo") && !sees(&chat, "cy"));
        chat.set_file_message(DIRECT, "al", seq, None);
    }
    assert!(!sees(&chat, "bo"));
}

#[test]
fn rejected_and_private_sends_displace_no_likely_holder() {
    let mut chat = uploaded();
    for to in [DIRECT, NOTES, "posts:bo", "broadcast:news"] {
        chat.send_file(PHOTO, to, "bo", "m1");
    }
    chat.settle_files(0);
    for number in 0..10_000 {
        chat.refer_to_file(PHOTO, in_conversation(&format!("a{number}")), "cy");
    }
    chat.refer_to_file(PHOTO, in_conversation("posts:bo"), "cy");
    let own = ["other", NOTES].map(in_conversation);
    let expected = [NOTES, "broadcast:news", "posts:bo"].map(in_conversation);
    assert_eq!(read::likely_holders(&chat.view, PHOTO, &own, 2), expected);
}
