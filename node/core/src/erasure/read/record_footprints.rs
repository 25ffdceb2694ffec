//! Derives the [footprints](crate::erasure::footprints) of a record. Each write of a record asks here, and so does
//! the pass that indexes older data.

use crate::contacts::consent::RecordOwner;
use crate::erasure::footprints::Footprint;
use crate::groups::settings::{GroupText, Profile};
use crate::ids::{ConversationId, MessageId, Seq, UserId};
use crate::keys::{self, Entry, ParsePart};
use crate::moderation::reports::ReportId;
use crate::records::{
    AuthorRecord, ConversationInfo, DepartureRecord, InvitationRecord, MessageRecord, ReportRecord,
    Stored, SupportRecord,
};
use crate::slots::POSTS_PREFIX;
use crate::timeline::system_message::without_texts;

/// The kinds of records with footprints, in ascending order. Entries of timelines have theirs by
/// [`has_footprint`], because they may be in the cold tier.
pub(crate) const INDEXED_KINDS: [u8; 12] = [
    keys::CONVERSATION_INFO,
    keys::MEMBER,
    keys::REACTION,
    keys::JOIN_REQUEST,
    keys::SUPPORT,
    keys::INVITATION,
    keys::DEPARTURE,
    keys::CONTACTED,
    keys::BLOCKER,
    keys::REPORT,
    keys::REPORTER,
    keys::AUTHOR,
];

/// Whether an entry of a timeline has something of its sender that an erasure removes.
pub(crate) fn has_footprint(entry: &MessageRecord) -> bool {
    if entry.countable {
        entry.changes().deleted.is_none()
    } else {
        without_texts(&entry.content).is_some()
    }
}

/// Whether a key may have footprints. It is cheap, because each write asks.
#[inline]
pub(crate) fn may_have_footprints(key: &[u8]) -> bool {
    match keys::kind_of(key) {
        // The only members with a footprint are followers.
        Some(keys::MEMBER) => key[3..].starts_with(POSTS_PREFIX.as_bytes()),
        kind => kind.is_some_and(|kind| INDEXED_KINDS.contains(&kind)),
    }
}

/// The footprints of a record that is no entry of a timeline, each with its user.
///
/// # Panics
/// When the key or the record does not decode.
pub(crate) fn footprints_of(key: &[u8], value: &[u8]) -> Vec<(UserId, Footprint)> {
    let (Some(slot), true) = (keys::slot_of(key), may_have_footprints(key)) else {
        return Vec::new();
    };
    let record = RawRecord { key, value };
    let of_report = |number: MessageId| Footprint::Report(ReportId { number, slot });
    let (users, footprint) = match key[2] {
        keys::CONVERSATION_INFO => {
            let (conversation, ()) = record.id();
            let info: ConversationInfo = record.value();
            let has_texts = !info.name.as_str().is_empty() || info.profile != Profile::default();
            let creator = info.creator.filter(|_| has_texts);
            (Vec::from_iter(creator), Footprint::Texts(conversation))
        }
        keys::AUTHOR => {
            let (conversation, _): (_, GroupText) = record.id();
            let AuthorRecord { user } = record.value();
            (vec![user], Footprint::Texts(conversation))
        }
        keys::SUPPORT => {
            let (conversation, ()): (ConversationId, ()) = record.id();
            let is_rated = record.value::<SupportRecord>().rating.is_some();
            let pair = conversation.support_pair().filter(|_| is_rated);
            let customer = pair.map(|(_, customer)| customer);
            (Vec::from_iter(customer), Footprint::Texts(conversation))
        }
        keys::REACTION => {
            // Only the key with all reactions of a user parses, because its reaction is empty.
            let own = <(ConversationId, (Seq, ((), UserId)))>::parse(&key[3..]);
            let footprint = |(of, (seq, ((), user)))| (user, Footprint::of_entry(of, seq));
            return Vec::from_iter(own.map(footprint));
        }
        kind @ (keys::MEMBER | keys::JOIN_REQUEST | keys::INVITATION | keys::DEPARTURE) => {
            let (group, outsider): (_, UserId) = record.id();
            let inviters = match kind {
                keys::INVITATION => record.value::<InvitationRecord>().inviters,
                keys::DEPARTURE => record.value::<DepartureRecord>().inviters,
                _ => Vec::new(),
            };
            let users = inviters.into_iter().map(|inviter| inviter.user);
            let users = users.chain([outsider.clone()]).collect();
            (users, Footprint::in_group(group, outsider))
        }
        keys::CONTACTED | keys::BLOCKER => {
            let (owner, other) = record.id();
            (vec![other], Footprint::Consent(RecordOwner::User(owner)))
        }
        keys::REPORT => {
            let (_state, number): (u8, _) = record.id();
            let report: ReportRecord = record.value();
            let users = report.senders.iter().chain(report.subject.user());
            (users.cloned().collect(), of_report(number))
        }
        keys::REPORTER => {
            let (number, reporter) = record.id();
            (vec![reporter], of_report(number))
        }
        kind => unreachable!("kind {kind} is among the indexed ones"),
    };
    let with_footprint = |user| (user, footprint.clone());
    users.into_iter().map(with_footprint).collect()
}

/// A key and its value, whose types follow from the kind.
struct RawRecord<'a> {
    key: &'a [u8],
    value: &'a [u8],
}

impl RawRecord<'_> {
    /// All parts of the key after its slot and kind.
    fn id<I: ParsePart>(&self) -> I {
        Entry::<I, ()>::after_kind(self.key, self.value).id()
    }

    fn value<R: Stored>(&self) -> R {
        Entry::<(), R>::after_kind(self.key, self.value).record()
    }
}
