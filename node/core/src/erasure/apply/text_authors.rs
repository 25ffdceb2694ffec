//! The texts that users write outside of messages: their authors, and their erasure.
//!
//! These are the name, avatar, announcement and attributes in a conversation's *info*, the comment
//! of a support rating, and the texts in system messages. The info does not say who wrote a text,
//! so each change records its author for a later erasure. An entry that is not `countable` is a
//! system message.
//!
//! Invariants: only a text that is not empty has an author record; after [`EraseTexts`],
//! [`read::messages_by_sender`] no longer finds its texts, so that the erasure ends.

use crate::apply::{Apply, ApplyContext};
use crate::command::EraseTexts;
use crate::error::CommandError;
use crate::files::Holder;
use crate::files::apply::uses as file_uses;
use crate::groups::settings::{GroupText, SettingsChange};
use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::ConversationKeys;
use crate::names::{apply as names, public_group_terms};
use crate::read;
use crate::records::{AuthorRecord, ConversationInfo, MessageRecord};
use crate::text::Text;
use crate::tiers::apply as offloading;
use crate::timeline::apply::entries::append;
use crate::timeline::apply::writer::Writer;
use crate::timeline::system_message;
use crate::view::View;

/// Records `actor` as the author of the texts of a change. A text without a record is the creator's.
pub(crate) fn record_author(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (keys, info): (&ConversationKeys<'_>, &ConversationInfo),
    actor: &UserId,
    change: &SettingsChange,
) {
    for (text, is_empty) in change.texts() {
        let key = keys.authors().key(text);
        if !is_empty && info.creator.as_ref() != Some(actor) {
            let user = actor.clone();
            cx.save(view, &key, &AuthorRecord { user });
        } else if view.get(&key).is_some() {
            view.delete(&key);
        }
    }
}

/// Gives the name of a new support conversation the author of its team's name, of which it is a
/// copy.
pub(crate) fn copy_author_of_name(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    team: &ConversationId,
    keys: &ConversationKeys<'_>,
) {
    let team = ConversationKeys::new(team);
    let info = team.info().get(view);
    let info = info.filter(|info| !info.name.as_str().is_empty());
    let author = info.and_then(|info| read::author(view, &team, &info, &GroupText::Name));
    if let Some(user) = author {
        let key = keys.authors().key(GroupText::Name);
        cx.save(view, &key, &AuthorRecord { user });
    }
}

impl Apply for EraseTexts {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let (conversation, user) = (&self.conversation, &self.user);
        let keys = ConversationKeys::new(conversation);
        // Without a position, the command is about the conversation's rating and info.
        let Some(seq) = self.seq else {
            if let Some(mut support) = read::commented_support(view, conversation, user) {
                if let Some(rating) = &mut support.rating {
                    rating.comment = Text::default();
                }
                cx.save(view, &keys.support(), &support);
            }
            erase_from_info(view, cx, conversation, user);
            return Ok(());
        };
        // An entry in the cold tier cannot change. After this error the node fetches it, and
        // retries.
        offloading::check_not_offloaded(view, &keys, seq)?;
        let key = keys.messages().key(seq);
        if let Some(mut message) = key.get(view)
            && !message.countable
            && message.sender == *user
            && let Some(content) = system_message::without_texts(&message.content)
        {
            message.content = content;
            cx.save(view, &key, &message);
        }
        Ok(())
    }
}

/// Clears the text of a contact request or a join request for a moderator.
pub(crate) fn clear_request(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    (seq, mut message): (Seq, MessageRecord),
) -> Result<(), CommandError> {
    let content = system_message::without_request_text(&message.content);
    message.content = content.ok_or(CommandError::MessageNotFound)?;
    cx.save(view, &keys.messages().key(seq), &message);
    // The list of join requests has a copy of the text, unless a later request has replaced it.
    let key = keys.join_requests().key(&message.sender);
    if let Some(mut request) = key.get(view).filter(|request| request.at <= message.at) {
        request.request_message = Text::default();
        cx.save(view, &key, &request);
    }
    Ok(())
}

/// Clears the user's texts in the info, with the name index and the file use that depend on them.
fn erase_from_info(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    user: &UserId,
) {
    let keys = ConversationKeys::new(conversation);
    let (Some(mut info), Some(mut head)) = (keys.info().get(view), keys.head().get(view)) else {
        return;
    };
    let Some(mut change) = read::removal_of_texts(view, &keys, &info, user) else {
        return;
    };

    let old_avatar = info.profile.avatar_url.clone();

    // The terms are the words by which the name index finds a public group.
    let old_terms = public_group_terms(&info, &head);

    // The change has only texts, so the rules stay the same. Only a new entry requires saving the
    // head.
    change.apply_to(&mut info.name, &mut info.profile, &mut head.rules);
    let terms = public_group_terms(&info, &head);
    names::group_changed(view, cx, conversation, &old_terms, &terms);
    // All texts of the change are empty, so this deletes their author records.
    record_author(view, cx, (&keys, &info), user, &change);
    let holder = Holder::Conversation(conversation.clone());
    file_uses::replace_avatar(view, cx, &holder, &old_avatar, &info.profile.avatar_url);
    cx.save(view, &keys.info(), &info);

    // A system message tells the members' devices. A group without members is deleted, and no entry
    // may follow its deletion.
    if conversation.is_group() && head.member_count > 0 {
        // The names of the attributes are texts of the user, too, so the entry omits them.
        change.attributes.clear();
        let entry = Writer::harmless(user).entry(|user| system_message::updated(user, &change));
        let message = append(view, cx, &keys, &mut head, entry);
        cx.save(view, &keys.head(), &head);
        cx.report_stored(conversation.clone(), head.last_seq, message);
    }
}
