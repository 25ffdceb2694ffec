//! Explains to an administrator what has become of a message for one user.
//!
//! An [`Explanation`] is a list of steps. The conversation's shard begins it here: whether the message is
//! stored, and whether the user is a recipient. The user's shard adds the rest: [`explain_for_user`].
//!
//! Nothing traces a message, so each step is derived from the stored records. A step with
//! `.today()` follows from the present settings, which may differ from those at the send. A *dedup
//! record* maps a sender's own id of a message to its position, and is pruned after some time. The
//! *head* is the conversation's summary record.
//!
//! A *countable* entry is a user's message, and the others are system messages. A small group
//! delivers entries to *inboxes*, each user's list of news. Members of a *large group* read its
//! timeline instead. A *shadow block* hides a sender's messages without telling the sender.

mod user;

pub use self::user::explain_for_user;
use crate::apply::check_sender;
use crate::error::CommandError;
use crate::explanation::{
    Cause, Explanation, MessageKey, Outcome, Question, SendAttempt, Stage, Step, StoredMessage, Way,
};
use crate::ids::{ConversationId, Seq};
use crate::keys::ConversationKeys;
use crate::kinds;
use crate::read::{Reader, may_mention_all, message, offer, outbox_marker, recipients};
use crate::records::{ConversationHead, MessageRecord};
use crate::timeline::delivery::{DeliveryInfo, Mentions};
use crate::view::ReadView;

/// Explains whether a message is stored, and whether the user is among its recipients.
pub fn explain_in_conversation(view: &impl ReadView, question: &Question) -> Explanation {
    let (conversation, user) = (&question.conversation, &question.user);
    let keys = ConversationKeys::new(conversation);
    let sent = match &question.message {
        MessageKey::Seq(seq) => Ok(*seq),
        MessageKey::Send(send) => {
            let dedup = keys.dedups(&send.sender).get(view, &send.id);
            dedup.map(|dedup| dedup.seq).ok_or(send)
        }
    };
    // It is read second, so that it includes the message that was found.
    let head = keys.head().get(view).unwrap_or_default();

    let mut explanation = Explanation::default();
    let steps = &mut explanation.steps;
    let seq = match sent {
        Ok(seq) => seq,
        Err(send) => {
            steps.push(not_stored(&head, question, send));
            steps.extend(rejection(view, question, send));
            return explanation;
        }
    };
    if seq > head.last_seq {
        let text = match head.last_seq {
            Seq(0) => format!("The conversation {conversation} does not exist."),
            last => format!("There is no entry {seq}: {conversation} ends at {last}."),
        };
        steps.push(Step::no(Stage::Stored, Cause::NotStored, text));
        return explanation;
    }
    let Some(record) = message(view, conversation, seq) else {
        let text = format!("Entry {seq} has left {conversation}, because of its retention.");
        steps.push(Step::unknown(Stage::Stored, Cause::NoRecord, text));
        return explanation;
    };

    explanation.seq = seq;
    let sender = &record.sender;
    steps.extend(stored_steps(conversation, seq, &record));

    if !record.is_seen_by(user) {
        let text = format!("Only {sender} has the message: {user} had a shadow block on {sender}.");
        steps.push(Step::no(Stage::Recipient, Cause::Blocked, text));
        return explanation;
    }
    // Posts reach no inbox, so the user's shard has no further steps.
    if !kinds::fills_inboxes_while_small(conversation) {
        if record.countable && record.changes().deleted.is_none() {
            steps.push(post(view, question));
        }
        return explanation;
    }

    let (way, step) = way_to_user(view, question, &head, seq);
    steps.push(step);
    if Reader::new(view, conversation, user, question.now).has_hidden(seq) {
        let text = format!("The message was hidden by {user}, so no device of {user} shows it.");
        steps.push(Step::no(Stage::Recipient, Cause::Hidden, text));
    }

    // The user's shard continues only with these facts.
    explanation.message = Some(StoredMessage {
        sender: sender.clone(),
        at: record.at,
        way,
        countable: record.countable,
        is_mention: is_mention(view, question, &record, way),
        is_channel: head.is_channel,
        // The marker is the last entry that all inboxes have. It exists only while entries wait.
        is_in_outbox: outbox_marker(view, conversation).is_some_and(|through| through < seq),
        // The group has become large or small since the entry, so `way` may be wrong.
        was_resized: head.resized_seq > seq,
    });
    explanation
}

/// The step that a message is stored, and one more if it is deleted.
fn stored_steps(conversation: &ConversationId, seq: Seq, record: &MessageRecord) -> Vec<Step> {
    let sender = &record.sender;
    let text = if record.countable {
        format!("The message of {sender} is entry {seq} of {conversation}.")
    } else {
        format!("Entry {seq} of {conversation} is a system message.")
    };
    let mut steps = vec![Step::yes(Stage::Stored, text).with_time(record.at)];

    if let Some(deletion) = &record.changes().deleted {
        let text = match &deletion.by {
            _ if deletion.is_moderated => "A moderator has deleted the message.".to_owned(),
            Some(by) => format!("The message was deleted by {by}."),
            None => "The message has expired, or was erased.".to_owned(),
        };
        steps.push(Step::no(Stage::Stored, Cause::Deleted, text).with_time(deletion.at));
    }
    steps
}

/// The step for a send without a dedup record. That proves nothing once such records were pruned.
fn not_stored(head: &ConversationHead, question: &Question, send: &SendAttempt) -> Step {
    let (conversation, sender, id) = (&question.conversation, &send.sender, &send.id);
    // Nothing was pruned or imported, so each message of the conversation has a dedup record.
    if head.dedup_pruned_seq.max(head.imported_through) == Seq(0) {
        let text = format!(
            "The message {id} of {sender} is not in {conversation}: it has not arrived, was \
             rejected, or is scheduled. Run `carillon errors --user {sender}`."
        );
        return Step::no(Stage::Stored, Cause::NotStored, text);
    }
    let text = format!(
        "No recent message of {sender} in {conversation} has the id {id}. Ask for an old or \
         imported one by its seq, or run `carillon errors --user {sender}`."
    );
    Step::unknown(Stage::Stored, Cause::NoRecord, text).with_time(head.dedup_pruned_at)
}

/// Why the send would be rejected now.
fn rejection(view: &impl ReadView, question: &Question, send: &SendAttempt) -> Option<Step> {
    let (conversation, sender) = (&question.conversation, &send.sender);
    let check = |can_message| check_sender(view, question.now, conversation, sender, can_message);
    // Check as a real send does: it gets the recipient's setting only after `NeedsLookup`.
    let checked = match check(None) {
        Err(CommandError::NeedsLookup) => check(send.can_message),
        checked => checked,
    };
    let (cause, why) = match checked {
        _ if send.is_restricted => (Cause::Restricted, "the sender is banned or deleted"),
        // Without the recipient's setting, no rejection is known.
        Ok(()) | Err(CommandError::NeedsLookup) => return None,
        Err(CommandError::BlockedByRecipient) => (Cause::Blocked, "the recipient blocks them"),
        Err(CommandError::RecipientBlocked) => (Cause::Blocked, "the sender blocks the recipient"),
        Err(CommandError::NotAContact) => (
            Cause::Rejected,
            "the recipient's can_message allows no first message from them",
        ),
        Err(CommandError::NotAMember) => (Cause::Rejected, "the sender is no member"),
        Err(CommandError::Muted { .. }) => (Cause::Rejected, "the sender is muted"),
        Err(CommandError::InsufficientRole) => (Cause::Rejected, "only admins may write"),
        Err(CommandError::ConversationNotFound) => (Cause::Rejected, "it does not exist"),
        Err(_) => (Cause::Rejected, "its rules forbid them"),
    };
    let text = format!("Messages of {sender} to {conversation} are rejected: {why}.");
    Some(Step::no(Stage::Stored, cause, text).today())
}

/// Whether a post is in the user's feed. Nothing records that a user has seen it.
fn post(view: &impl ReadView, question: &Question) -> Step {
    let (conversation, user) = (&question.conversation, &question.user);
    let follower = ConversationKeys::new(conversation).members();
    let follower = follower.get(view, user);
    let step = if Reader::new(view, conversation, user, question.now).is_barred_from_posts() {
        let text = format!(
            "The post is hidden from {user}: one user blocks the other, or the author is banned \
             or deleted."
        );
        Step::no(Stage::Recipient, Cause::Blocked, text)
    } else if follower.is_some_and(|follower| follower.is_current()) {
        let text = format!("The post is in the feed of {user}; posts reach no inbox.");
        let cause = Some(Cause::TimelineOnly);
        Step::new(Stage::Recipient, Outcome::Yes, cause, text)
    } else {
        let text = format!("The post is not in the feed of {user}, who is no follower.");
        Step::no(Stage::Recipient, Cause::NotAMember, text)
    };
    step.today()
}

/// How the entry reaches the user, if it does, and the step that says so.
fn way_to_user(
    view: &impl ReadView,
    question: &Question,
    head: &ConversationHead,
    seq: Seq,
) -> (Way, Step) {
    let (conversation, user, stage) = (&question.conversation, &question.user, Stage::Recipient);
    let is_recipient = || Step::yes(stage, format!("The recipients include {user}."));
    let all = recipients(view, conversation, seq);
    if all.iter().any(|(other, _)| other == user) {
        return (Way::Inbox, is_recipient());
    }

    let Ok(access) = Reader::new(view, conversation, user, question.now).access() else {
        let why = match offer(view, conversation, user) {
            _ if head.member_count == 0 => "cannot read the deleted or empty group",
            Some(_) => "has not accepted the invitation to",
            None if head.is_room => "is banned from",
            None => "is not a member of",
        };
        let text = format!("The message is not for {user}, who {why} {conversation}.");
        let step = Step::no(stage, Cause::NotAMember, text).today();
        return (Way::Outside, step);
    };
    // The user may read, but gets no inbox entry: as a visitor, in a room or broadcast,
    // as a member of a large group, or after joining later.
    let stored = ConversationKeys::new(conversation).members();
    let stored = stored.get(view, user);
    if !stored.is_some_and(|stored| stored.is_current()) {
        let text = format!("Without being a member, {user} may read {conversation}.");
        return (Way::Visit, Step::yes(stage, text).today());
    }
    if !kinds::has_member_list(head) {
        return (Way::Visit, is_recipient());
    }
    if access.member.receives(seq) {
        return (Way::Timeline, is_recipient());
    }

    let history = if access.first_seq() <= seq {
        "shows"
    } else {
        "hides"
    };
    let joined = access.member.joined_seq;
    let text = format!(
        "The message was not for {user}, who joined later, at entry {joined}; the history \
         {history} it."
    );
    (Way::Outside, Step::no(stage, Cause::JoinedLater, text))
}

/// Whether the message counts as a mention of the user. In a large group ([`Way::Timeline`]), a
/// mention of all members notifies only if an admin or the owner has sent it.
fn is_mention(view: &impl ReadView, question: &Question, record: &MessageRecord, way: Way) -> bool {
    match DeliveryInfo::of(record).mentions {
        Mentions::Everyone if way == Way::Timeline => {
            let keys = ConversationKeys::new(&question.conversation);
            may_mention_all(view, &keys, &record.sender)
        }
        mentions => mentions.include(&question.user),
    }
}
