//! Turns a payload into a notification, unless it is outdated or for another user.
//!
//! A payload is the encrypted body that a push provider delivers. Payloads can arrive late, twice
//! or out of order, and each may start a new process. So a small file keeps the time of the newest
//! notification of each conversation. The badge, the number on the app's icon, counts all
//! conversations, so it has a time of its own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::Path;

use carillon_proto::v1;
use carillon_proto::v1::notification::Kind;
use serde_json::Value;

use super::key::Key;
use super::{KEY_FILE, TIMES_FILE};
use crate::error::{Error, Result};
use crate::lock::{IfLocked, lock_file};

/// The number of times that the file keeps. Beyond it, the oldest one is dropped.
const TIMES_MAX: usize = 256;
/// The name of the time of the newest badge. All other names have a space.
const BADGE: &str = "badge";

/// Decrypts the payload of a notification for the chat in `directory`. It does not open the store,
/// so another process may have the chat open. It blocks for a few small file operations.
///
/// Returns `None` if the app must show nothing: the payload is for another user or an earlier key,
/// is older than the last one of its conversation, or has an unknown kind. An outdated `badge` is
/// left out. A message that is not after the last one of its conversation is `quiet`: the node has
/// repeated it, or it replaces a deleted one.
///
/// # Errors
/// `FILE_FAILED` if the key cannot be read.
pub fn decrypt_notification(
    directory: impl AsRef<Path>,
    payload: &[u8],
) -> Result<Option<v1::Notification>> {
    let path = directory.as_ref().join(KEY_FILE);
    let failed = |error| Error::file("read", &path, error);
    let mut file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
    };

    // The lock protects the times against other threads and processes.
    lock_file(&file, IfLocked::Wait).map_err(failed)?;
    let mut stored = Vec::new();
    file.read_to_end(&mut stored).map_err(failed)?;
    let notification = Key::parse(&stored).and_then(|(key, user)| {
        parse(&key.decrypt(payload)?).filter(|parsed| parsed.user_id.as_bytes() == user)
    });
    let Some(mut notification) = notification else {
        return Ok(None);
    };

    let path = directory.as_ref().join(TIMES_FILE);
    // Without the times the app may show an outdated notification, which is better than none.
    let bytes = fs::read(&path).unwrap_or_default();
    let mut times = Times(serde_json::from_slice(&bytes).unwrap_or_default());
    let name = format!(
        "{} {}",
        notification.conversation_id, notification.notification_id
    );
    let (at_ms, seq) = (notification.created_at_ms, notification.seq);
    let Some(last_seq) = times.advance(name, at_ms, seq) else {
        return Ok(None);
    };
    // The user has had an alert for this message or a later one. A `seq` of 0 names no message.
    notification.quiet |= (1..=last_seq).contains(&seq);
    if notification.badge.is_some() && times.advance(BADGE.to_owned(), at_ms, 0).is_none() {
        notification.badge = None;
    }

    if let Err(error) = fs::write(&path, serde_json::to_vec(&times.0).unwrap_or_default()) {
        tracing::warn!(%error, "cannot store the time of a notification");
    }
    Ok(Some(notification))
}

/// The time and the `seq` of the newest notification of each conversation and each custom id.
struct Times(BTreeMap<String, (i64, u64)>);

impl Times {
    /// Records a notification. Returns the previous `seq` or 0; none if the name has a later time.
    fn advance(&mut self, name: String, at_ms: i64, seq: u64) -> Option<u64> {
        let (last_ms, last_seq) = self.0.get(&name).copied().unwrap_or_default();
        // An equal time passes. The caller recognizes a repeated message by its `seq`.
        if last_ms > at_ms {
            return None;
        }
        self.0.insert(name, (at_ms, seq));
        if self.0.len() > TIMES_MAX
            && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, last)| last.0)
        {
            let oldest = oldest.clone();
            self.0.remove(&oldest);
        }
        Some(last_seq)
    }
}

/// Reads the JSON form. The parser of the contract would reject the fields of newer nodes.
fn parse(json: &[u8]) -> Option<v1::Notification> {
    let fields: Value = serde_json::from_slice(json).ok()?;
    let text = |name: &str| fields[name].as_str().unwrap_or_default().to_owned();
    // The JSON form of protobuf may have a 64-bit number as a string.
    let number = |name: &str| fields[name].as_u64().or_else(|| text(name).parse().ok());
    let kind = Kind::from_str_name(&text("kind")).filter(|kind| *kind != Kind::Unspecified)?;
    let conversation_kind = v1::ConversationKind::from_str_name(&text("conversation_kind"));
    Some(v1::Notification {
        kind: kind.into(),
        conversation_id: text("conversation_id"),
        seq: number("seq").unwrap_or(0),
        conversation_name: text("conversation_name"),
        sender_name: text("sender_name"),
        text: text("text"),
        badge: number("badge"),
        quiet: fields["quiet"].as_bool().unwrap_or(false),
        created_at_ms: number("created_at_ms").unwrap_or(0).cast_signed(),
        user_id: text("user_id"),
        sender_id: text("sender_id"),
        conversation_kind: conversation_kind.unwrap_or_default().into(),
        attachment_kind: text("attachment_kind"),
        notification_id: text("notification_id"),
        data: text("data"),
        expires_at_ms: number("expires_at_ms").unwrap_or(0).cast_signed(),
    })
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use carillon_proto::json;

    use super::*;
    use crate::model::{PushTarget, PushTransport};
    use crate::push::PushFiles;

    /// A test of `clients/typescript` checks that it writes the file of this example.
    #[test]
    fn key_that_react_native_shares_decrypts() {
        let example = include_str!("../../../conformance/push-key.json");
        let example: Value = serde_json::from_str(example).expect("JSON");
        let bytes = |name: &str| {
            let text = example[name].as_str().expect("a text");
            STANDARD.decode(text).expect("base64")
        };
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join("push-key"), bytes("file")).expect("written");
        let found = decrypt_notification(directory.path(), &bytes("payload")).expect("read");
        assert_eq!(found.expect("decrypted").text, "Lunch?");
    }

    #[test]
    fn unencrypted_target_has_no_keys() {
        let directory = tempfile::tempdir().expect("a directory");
        let files = PushFiles::new(directory.path(), "ann", "phone");
        let target = |transport| PushTarget {
            transport,
            address: "token".to_owned(),
            app_id: String::new(),
            unencrypted: true,
        };
        assert!(files.set(target(PushTransport::WebPush)).is_err());
        files.set(target(PushTransport::Webhook)).expect("stored");
        let request = files.request().expect("read").expect("a request");
        assert!(
            request.unencrypted && request.public_key.is_empty() && request.auth_secret.is_empty()
        );
    }

    #[test]
    fn only_current_payloads_of_the_user_become_notifications() {
        let directory = tempfile::tempdir().expect("a directory");
        let files = PushFiles::new(directory.path(), "ann", "phone");
        let target = PushTarget {
            transport: PushTransport::Webhook,
            address: "token".to_owned(),
            app_id: String::new(),
            unencrypted: false,
        };
        files.set(target.clone()).expect("stored");
        let stored = fs::read(directory.path().join(KEY_FILE)).expect("read");
        let (key, _) = Key::parse(&stored).expect("a key");
        let first = v1::Notification {
            kind: Kind::Mention.into(),
            conversation_id: "team".to_owned(),
            seq: 7,
            conversation_name: "Team".to_owned(),
            sender_name: "Bob".to_owned(),
            text: "héllo".to_owned(),
            badge: Some(0),
            quiet: true,
            created_at_ms: 100,
            user_id: "ann".to_owned(),
            sender_id: "bob".to_owned(),
            conversation_kind: v1::ConversationKind::Group.into(),
            attachment_kind: "image".to_owned(),
            notification_id: "id".to_owned(),
            data: "data".to_owned(),
            expires_at_ms: 60_100,
        };
        let receive = |changes: Value| {
            let mut fields = json::to_value(&first);
            for (name, value) in changes.as_object().expect("an object") {
                fields[name.as_str()] = value.clone();
            }
            let payload = key.encrypt(fields.to_string().as_bytes());
            decrypt_notification(directory.path(), &payload).expect("read")
        };
        files.set(target.clone()).expect("stored with the same key");
        let whole = receive(serde_json::json!({"newer_field": 1}));
        assert_eq!(whole.as_ref(), Some(&first));
        for ignored in [
            serde_json::json!({"created_at_ms": 99}),
            serde_json::json!({"user_id": "bob"}),
            serde_json::json!({"kind": "NEWER_KIND"}),
        ] {
            assert_eq!(receive(ignored.clone()), None, "{ignored}");
        }
        let other = receive(serde_json::json!({"conversation_id": "zoo", "created_at_ms": 99}));
        assert_eq!(other.expect("of another conversation").badge, None);
        // A new message, its repetition, the one before it, a new one, and two without a message.
        for (seq, is_quiet) in [
            (8, false),
            (8, true),
            (7, true),
            (9, false),
            (0, false),
            (0, false),
        ] {
            let found = receive(serde_json::json!({"seq": seq, "quiet": false}));
            assert_eq!(found.expect("current").quiet, is_quiet, "seq {seq}");
        }
        files.delete().expect("deleted");
        assert_eq!(receive(serde_json::json!({})), None);
        files.set(target).expect("stored with a new key");
        assert_eq!(receive(serde_json::json!({})), None);
    }
}
