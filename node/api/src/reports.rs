//! Converts the reports for moderators to protobuf messages.
//!
//! A report is about a user, a conversation or messages. It has a statement of each reporter, and
//! copies of the reported messages.

use std::collections::BTreeMap;

use carillon_core::moderation::reports::{
    GroupCopy, OriginalCopy, ReportId, ReportReason, Resolution,
};
use carillon_core::records::{ReportRecord, ReportedMessageRecord, StatementRecord};
use carillon_core::{ConversationId, ReadView, Seq, UserId, read};
use carillon_proto::v1::attachment::Kind;
use carillon_proto::v1::message::Body;
use carillon_proto::{twin, v1};
use prost::Message as _;

use crate::convert;

/// Converts the reason of a report.
pub fn reason(reason: ReportReason) -> v1::ReportReason {
    twin!(reason, ReportReason => v1::ReportReason {
        Spam, Harassment, Hate, SexualContent, Violence, ChildSafety, Other, Filter,
    })
}

/// The reason that a value of the protocol names; `None` if users cannot choose it. Only the
/// cluster's word filter reports with `Filter`.
pub fn chosen_reason(reason: v1::ReportReason) -> Option<ReportReason> {
    Some(twin!(reason, v1::ReportReason => ReportReason {
        Spam, Harassment, Hate, SexualContent, Violence, ChildSafety, Other;
        Unspecified | Filter => return None,
    }))
}

/// Reads the webhook event of a report. If the report is deleted, the event has only its id.
pub fn created(view: &impl ReadView, id: ReportId) -> v1::ReportCreated {
    match read::report(view, id) {
        Some(record) => summary(id, &record),
        None => v1::ReportCreated {
            report_id: id.to_string(),
            ..Default::default()
        },
    }
}

fn summary(id: ReportId, record: &ReportRecord) -> v1::ReportCreated {
    let subject = &record.subject;
    v1::ReportCreated {
        report_id: id.to_string(),
        conversation_id: subject
            .conversation()
            .map_or("", ConversationId::as_str)
            .to_owned(),
        seqs: subject.seqs().iter().map(|seq| seq.0).collect(),
        user_id: subject.user().map_or("", UserId::as_str).to_owned(),
        reason: reason(record.reason).into(),
        created_at_ms: record.created_at.0,
    }
}

/// Reads a report with its statements and copies.
pub fn report(view: &impl ReadView, id: ReportId) -> Option<v1::Report> {
    let record = read::report(view, id)?;
    let summary = summary(id, &record);
    let mut messages = Vec::new();
    if let Some(conversation) = record.subject.conversation() {
        // The copies are for moderators, so no reader's permissions apply to them.
        let mut originals = BTreeMap::from_iter(read::unrestricted::reported_originals(view, id));
        for (seq, copy) in read::unrestricted::reported_messages(view, id) {
            let mut reported = reported_message(conversation, seq, copy);
            if let Some((message, original)) = reported.message.as_mut().zip(originals.remove(&seq))
            {
                fill_original(message, original);
            }
            messages.push(reported);
        }
    }
    let statements = read::statements(view, id).into_iter();
    Some(v1::Report {
        report_id: summary.report_id,
        conversation_id: summary.conversation_id,
        user_id: summary.user_id,
        reason: summary.reason,
        created_at_ms: summary.created_at_ms,
        reporter_count: record.reporter_count,
        statements: statements.map(|(_, stored)| statement(&stored)).collect(),
        messages,
        resolution: record.resolution.as_ref().map(resolution),
        // A copy that cannot be decoded is left out, so the rest of the report still shows.
        profile: record
            .profile
            .and_then(|copy| v1::Profile::decode(copy.encoded).ok()),
        group: record.group.map(|copy| reported_group(&copy)),
    })
}

fn reported_group(GroupCopy { name, profile, .. }: &GroupCopy) -> v1::ReportedGroup {
    let attributes = profile.attributes.iter();
    v1::ReportedGroup {
        name: name.as_str().to_owned(),
        avatar_url: profile.avatar_url.as_str().to_owned(),
        announcement: profile.announcement.as_str().to_owned(),
        attributes: attributes
            .map(|(name, value)| (name.as_str().to_owned(), value.as_str().to_owned()))
            .collect(),
    }
}

/// Sets the `original` of the repost in a reported message.
fn fill_original(message: &mut v1::Message, original: OriginalCopy) {
    let Some(Body::Content(content)) = &mut message.body else {
        return;
    };
    let copied = v1::Content::decode(original.content).unwrap_or_default();
    for attachment in &mut content.attachments {
        if let Some(Kind::Repost(repost)) = &mut attachment.kind {
            repost.original = Some(Box::new(v1::Message {
                conversation_id: repost.conversation_id.clone(),
                seq: repost.seq,
                sender_id: original.sender.to_string(),
                sent_at_ms: original.at.0,
                body: Some(Body::Content(copied.clone())),
                ..Default::default()
            }));
        }
    }
}

fn reported_message(
    conversation: &ConversationId,
    seq: Seq,
    copy: ReportedMessageRecord,
) -> v1::ReportedMessage {
    // `changes.edits` counts all edits of the message, and `copy.edits` has the copied ones.
    let changes = copy.message.changes();
    // A copy may have only some of the former contents. A deleted message has none to omit.
    let omitted_edits = match changes.deleted {
        Some(_) => 0,
        None => changes.edits.saturating_sub(copy.edits.len() as u32),
    };
    let edits = copy.edits.into_iter();
    v1::ReportedMessage {
        message: Some(convert::message(conversation, seq, copy.message)),
        edits: edits
            .map(|edit| convert::edit(conversation, seq, edit))
            .collect(),
        omitted_edits,
    }
}

fn statement(stored: &StatementRecord) -> v1::ReportStatement {
    // These texts come from the reporter's device. The cluster cannot check that the messages had
    // them.
    let texts = stored.statement.unverified_texts.iter();
    let texts = texts.map(|(seq, text)| v1::UnverifiedText {
        seq: seq.0,
        text: text.as_str().to_owned(),
    });
    v1::ReportStatement {
        // Empty in the statement of a filter.
        reporter_id: stored
            .reporter
            .as_ref()
            .map_or("", UserId::as_str)
            .to_owned(),
        reason: reason(stored.statement.reason).into(),
        comment: stored.statement.comment.as_str().to_owned(),
        unverified_texts: texts.collect(),
        created_at_ms: stored.at.0,
    }
}

/// Converts the first decision on a report.
pub fn resolution(resolution: &Resolution) -> v1::ReportResolution {
    let stored = &resolution.decision;
    let decision = if stored.is_upheld {
        v1::ReportDecision::Upheld
    } else {
        v1::ReportDecision::Dismissed
    };
    v1::ReportResolution {
        decision: decision.into(),
        moderator: stored.moderator.as_str().to_owned(),
        comment: stored.comment.as_str().to_owned(),
        api_key_name: stored.api_key_name.as_str().to_owned(),
        resolved_at_ms: resolution.at.0,
    }
}
