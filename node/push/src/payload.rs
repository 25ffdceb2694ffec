//! The JSON of a notification, and its encryption by RFC 8291.
//!
//! A device that has registered keys gets the JSON encrypted, so that the provider cannot read it. For a
//! device without keys, the provider gets the texts, and the system shows them.

use std::sync::LazyLock;

use anyhow::{Context as _, bail};
use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::agreement::{self, ECDH_P256, PrivateKey, UnparsedPublicKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use carillon_clock as clock;
use carillon_core::notifications::push::Destination;
use carillon_proto::json;
use carillon_proto::v1::{self, notification::Kind};
use prost_reflect::{DynamicMessage, MessageDescriptor};

/// Time for which a provider keeps a notification for a device that is offline, in seconds.
const TIME_TO_LIVE_S: i64 = 24 * 60 * 60;
/// Maximum size of the JSON. Encrypted and in base64 it fits the 4,096 bytes of APNs and FCM.
const JSON_BYTES_MAX: usize = 2_500;
/// Size in the JSON up to which a name takes precedence over the text.
const NAME_BYTES: usize = 256;
/// The record size in the header. The payload is always one record.
const RECORD_BYTES: u32 = 4_096;
/// The byte after the content of the last record.
const LAST_RECORD: u8 = 2;
/// In base64, this gives the 32 characters that the header `Topic` of Web Push allows.
const COLLAPSE_ID_BYTES: usize = 24;

static NOTIFICATION: LazyLock<MessageDescriptor> =
    LazyLock::new(|| json::descriptor("Notification"));

/// What a provider passes to the device.
enum Content {
    /// The encrypted JSON.
    Encrypted(Bytes),
    /// For a target without keys.
    Readable {
        notification: Box<v1::Notification>,
        /// Its JSON without the texts of its [`alert`], which would not fit twice.
        json: String,
    },
}

impl Content {
    fn readable(notification: v1::Notification) -> anyhow::Result<Self> {
        let mut rest = notification.clone();
        (rest.conversation_name, rest.sender_name, rest.text) = Default::default();
        Ok(Self::Readable {
            notification: Box::new(notification),
            json: String::from_utf8(to_json(&mut rest)?)?,
        })
    }
}

/// The title and the body that the system shows, in the form of APNs and FCM.
pub fn alert(notification: &v1::Notification) -> serde_json::Value {
    let (name, sender) = (&notification.conversation_name, &notification.sender_name);
    let is_direct = notification.conversation_kind() == v1::ConversationKind::Direct;
    let text = match (notification.kind(), notification.text.as_str()) {
        (Kind::Request, _) if is_direct => "Wants to add you as a contact",
        (Kind::Request, _) => "Invites you",
        (Kind::JoinRequest, _) => "Asks to join",
        (Kind::Message | Kind::Mention | Kind::Support, "") => "New message",
        (_, text) => text,
    };
    match (name.as_str(), sender.as_str()) {
        (title, "") | ("", title) => serde_json::json!({"title": title, "body": text}),
        _ => serde_json::json!({"title": name, "body": format!("{sender}: {text}")}),
    }
}

/// A notification for one target, and all that a provider may know about it.
pub struct Payload {
    content: Content,
    /// Equal for notifications that replace each other. It hides the conversation.
    pub collapse_id: String,
    /// Whether the kind is `CLEAR`, which shows nothing and removes an earlier notification.
    pub is_clear: bool,
    /// Whether the user has quiet hours.
    pub is_quiet: bool,
    /// When an urgent notification expires; 0 for all others.
    pub expires_at_ms: i64,
}

impl Payload {
    /// Cuts the notification to its maximum size, and encrypts it if the target has keys.
    pub fn new(target: &Destination, notification: &v1::Notification) -> anyhow::Result<Self> {
        let mut cut = notification.clone();

        // A target without keys needs this call, too: it cuts the texts of `cut`.
        let json = to_json(&mut cut)?;
        let (content, secret) = match &target.keys {
            Some(keys) => {
                let encrypted = PrivateKey::generate(&ECDH_P256).and_then(|own| {
                    let mut salt = [0; 16];
                    aws_lc_rs::rand::fill(&mut salt)?;
                    encrypt(&json, &keys.public_key, &keys.auth_secret, &own, &salt)
                });
                let encrypted = encrypted.ok().context("the target has invalid keys")?;
                (Content::Encrypted(encrypted.into()), &keys.auth_secret[..])
            }
            None => (Content::readable(cut)?, "unencrypted".as_bytes()),
        };

        // A provider replaces a waiting notification by a later one with the same collapse id. The
        // id is keyed with the device's secret, so that the provider cannot test guesses of the
        // conversation. Without keys the provider reads everything anyway, so a constant will do.
        let (conversation, id) = (&notification.conversation_id, &notification.notification_id);
        let subject = format!("collapse\0{conversation}\0{id}");
        let digest = mac(secret, &[subject.as_bytes()]);
        Ok(Self {
            content,
            collapse_id: URL_SAFE_NO_PAD.encode(&digest.as_ref()[..COLLAPSE_ID_BYTES]),
            is_clear: notification.kind() == Kind::Clear,
            is_quiet: notification.quiet,
            expires_at_ms: notification.expires_at_ms,
        })
    }

    /// The field in which APNs and FCM pass it to the app, and its value.
    pub fn data(&self) -> (&'static str, String) {
        match &self.content {
            Content::Encrypted(bytes) => ("carillon", STANDARD.encode(bytes)),
            Content::Readable { json, .. } => ("carillon_json", json.clone()),
        }
    }

    /// The encrypted JSON; empty for a target without keys.
    pub fn encrypted(&self) -> Bytes {
        match &self.content {
            Content::Encrypted(bytes) => bytes.clone(),
            Content::Readable { .. } => Bytes::new(),
        }
    }

    /// The notification, if the provider may read it.
    pub fn readable(&self) -> Option<&v1::Notification> {
        match &self.content {
            Content::Encrypted(_) => None,
            Content::Readable { notification, .. } => Some(notification.as_ref()),
        }
    }

    /// The badge and the sound, for the dictionary `aps` of Apple's devices.
    pub fn aps(&self) -> serde_json::Value {
        let mut aps = serde_json::json!({});

        // The badge of an encrypted notification is only in its JSON, so the provider does not see
        // it.
        if let Some(badge) = self.readable().and_then(|readable| readable.badge) {
            aps["badge"] = badge.into();
        }
        if !self.is_clear && !self.is_quiet {
            aps["sound"] = "default".into();
        }
        aps
    }

    /// The time from now for which a provider may keep it, in seconds.
    pub fn time_to_live_s(&self) -> i64 {
        match self.expires_at_ms {
            0 => TIME_TO_LIVE_S,
            at_ms => (at_ms - clock::now().0).max(0) / 1_000,
        }
    }
}

/// Selects a field that may be cut.
type Field = fn(&mut v1::Notification) -> &mut String;

/// Encodes a notification. While it is too large, cuts long names, then the text, then the names.
fn to_json(notification: &mut v1::Notification) -> anyhow::Result<Vec<u8>> {
    let sender: Field = |notification| &mut notification.sender_name;
    let conversation: Field = |notification| &mut notification.conversation_name;
    let text: Field = |notification| &mut notification.text;

    // Each step is a field and the size below which that step does not cut it.
    let mut cuts = [
        (sender, NAME_BYTES),
        (conversation, NAME_BYTES),
        (text, 0),
        (conversation, 0),
        (sender, 0),
    ]
    .into_iter();
    loop {
        let mut message = DynamicMessage::new(NOTIFICATION.clone());
        message.transcode_from(&*notification)?;
        let json = json::write(&message)?;
        let excess_bytes = json.len().saturating_sub(JSON_BYTES_MAX);
        if excess_bytes == 0 {
            return Ok(json);
        }
        let Some((field, bytes_min)) = cuts.next() else {
            bail!("its ids and data have more than {JSON_BYTES_MAX} bytes");
        };
        let field = field(notification);
        let mut bytes: usize = field.chars().map(json_bytes).sum();
        let bytes_max = bytes.saturating_sub(excess_bytes).max(bytes_min);
        while bytes > bytes_max
            && let Some(last) = field.pop()
        {
            bytes -= json_bytes(last);
        }
    }
}

/// The size of a character in a JSON string.
fn json_bytes(character: char) -> usize {
    match character {
        '"' | '\\' | '\u{8}' | '\u{c}' | '\n' | '\r' | '\t' => 2,
        '\0'..='\u{1f}' => 6,
        _ => character.len_utf8(),
    }
}

/// HMAC-SHA-256. It is both steps of HKDF, since no key here is longer than one block.
fn mac(key: &[u8], parts: &[&[u8]]) -> hmac::Tag {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    for part in parts {
        context.update(part);
    }
    context.sign()
}

/// Encrypts as section 3.4 of RFC 8291 describes. `own` and `salt` must be new for each call.
fn encrypt(
    plain: &[u8],
    device_key: &[u8],
    auth_secret: &[u8],
    own: &PrivateKey,
    salt: &[u8; 16],
) -> Result<Vec<u8>, Unspecified> {
    let own_key = own.compute_public_key()?;
    let own_key: &[u8] = own_key.as_ref();
    let device = UnparsedPublicKey::new(&ECDH_P256, device_key);
    let combined = agreement::agree(own, device, Unspecified, |shared| {
        Ok(mac(auth_secret, &[shared]))
    })?;

    // Derive the key (16 bytes) and the nonce (12 bytes) of the content. The last byte of each
    // input, 1, is HKDF's number of the first block.
    let info: [&[u8]; 4] = [b"WebPush: info\0", device_key, own_key, &[1]];
    let material = mac(combined.as_ref(), &info);
    let secret = mac(salt, &[material.as_ref()]);
    let key = mac(secret.as_ref(), &[b"Content-Encoding: aes128gcm\0\x01"]);
    let nonce = mac(secret.as_ref(), &[b"Content-Encoding: nonce\0\x01"]);
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &key.as_ref()[..16])?);
    let nonce = Nonce::try_assume_unique_for_key(&nonce.as_ref()[..12])?;

    let mut record = plain.to_vec();
    record.push(LAST_RECORD);
    key.seal_in_place_append_tag(nonce, Aad::empty(), &mut record)?;

    // The header of RFC 8188 precedes the record: the salt, the record size, and the sender's public key.
    let mut body = salt.to_vec();
    body.extend(RECORD_BYTES.to_be_bytes());
    body.push(u8::try_from(own_key.len()).map_err(|_| Unspecified)?);
    body.extend_from_slice(own_key);
    body.extend(record);
    Ok(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Section 5 of RFC 8291.
    #[test]
    fn encryption_matches_the_example_of_the_rfc() {
        let decode = |text: &str| URL_SAFE_NO_PAD.decode(text).expect("base64url");
        let own = decode("yfWPiYE-n46HLnH0KqZOF1fJJU3MYrct3AELtAQ-oRw");
        let own = PrivateKey::from_private_key(&ECDH_P256, &own).expect("a key");
        let device_key = decode(
            "BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4",
        );
        let auth_secret = decode("BTBZMqHH6r4Tts7J_aSIgg");
        let salt: [u8; 16] = decode("DGv6ra1nlYgDCS1FRnbzlw").try_into().expect("a salt");
        let plain = b"When I grow up, I want to be a watermelon";
        let body = encrypt(plain, &device_key, &auth_secret, &own, &salt).expect("encrypted");
        assert_eq!(
            URL_SAFE_NO_PAD.encode(body),
            "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMoZIIgDll6e3vCYLocIn\
             mYWAmS6TlzAC8wEqKK6PBru3jl7A_yl95bQpu6cVPTpK4Mqgkf1CXztLVBSt2Ks3oZwbuwXPXLWyouBWLVWGNW\
             QexSgSxsj_Qulcy4a-fN"
        );
    }

    #[test]
    fn json_fills_its_limit_with_any_characters() {
        for piece in [
            "a",
            "\"",
            "\n",
            "\u{1}",
            "\u{7f}",
            "é",
            "界",
            "😀",
            "a\u{0}😀",
        ] {
            let long = piece.repeat(3_000);
            let notification = v1::Notification {
                conversation_id: "c".repeat(264),
                user_id: "u".repeat(128),
                sender_id: "s".repeat(128),
                seq: u64::MAX,
                sender_name: long.clone(),
                conversation_name: long.clone(),
                text: long.clone(),
                ..Default::default()
            };
            let bytes = to_json(&mut notification.clone()).expect("JSON");
            let size = bytes.len();
            let sizes = JSON_BYTES_MAX - 5..=JSON_BYTES_MAX;
            assert!(sizes.contains(&size), "{piece:?}: {size}");
            let value = serde_json::from_slice(&bytes).expect("JSON");
            let cut: v1::Notification = json::from_value(value).expect("a notification");
            for field in [&cut.sender_name, &cut.conversation_name, &cut.text] {
                assert!(
                    !field.is_empty() && long.starts_with(field.as_str()),
                    "{cut:?}"
                );
            }
            assert_eq!(cut.conversation_id, notification.conversation_id);
        }
    }

    #[test]
    fn data_is_never_cut() {
        let mut notification = v1::Notification {
            data: "d".repeat(JSON_BYTES_MAX),
            ..Default::default()
        };
        assert!(to_json(&mut notification).is_err());
    }
}
