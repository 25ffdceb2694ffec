//! The keys of a device, and the decryption of its payloads by RFC 8291.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::agreement::{self, ECDH_P256, PrivateKey, UnparsedPublicKey};
use aws_lc_rs::encoding::{AsBigEndian, EcPrivateKeyBin};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hmac;
use bytes::Bytes;
use carillon_proto::json;
use carillon_proto::v1::{self, set_push_target_request::Transport};

/// Maximum size of a notification's JSON.
const JSON_BYTES_MAX: usize = 2_500;
/// Size of the salt, the record size, the length of the key, and the key.
const HEADER_BYTES: usize = 16 + 4 + 1 + 65;

/// The keys with which a device decrypts its notifications.
#[derive(Debug, Clone)]
pub struct DeviceKeys {
    private_key: Arc<PrivateKey>,
    /// The uncompressed point.
    pub public_key: Bytes,
    /// The secret of 16 bytes.
    pub auth_secret: Bytes,
}

fn mac(key: &[u8], data: &[u8]) -> Vec<u8> {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), data);
    tag.as_ref().to_vec()
}

impl DeviceKeys {
    /// Generates keys.
    pub fn new() -> Result<Self> {
        let private_key = PrivateKey::generate(&ECDH_P256)?;
        let public_key = Bytes::copy_from_slice(private_key.compute_public_key()?.as_ref());
        Ok(Self {
            private_key: Arc::new(private_key),
            public_key,
            auth_secret: Bytes::copy_from_slice(&rand::random::<[u8; 16]>()),
        })
    }

    /// Returns the private key as a big-endian number.
    pub fn private_key(&self) -> Result<Vec<u8>> {
        let number: EcPrivateKeyBin<'static> = AsBigEndian::as_be_bytes(&*self.private_key)?;
        Ok(number.as_ref().to_vec())
    }

    /// Returns the request that sets a target with these keys.
    pub fn request(&self, device_id: &str, transport: Transport) -> v1::SetPushTargetRequest {
        v1::SetPushTargetRequest {
            device_id: device_id.to_owned(),
            app_id: super::APP_ID.to_owned(),
            transport: Some(transport),
            public_key: self.public_key.clone(),
            auth_secret: self.auth_secret.clone(),
            unencrypted: false,
        }
    }

    /// Decrypts a payload, and checks its size.
    pub fn decrypt(&self, payload: &[u8]) -> Result<v1::Notification> {
        let parts = payload.split_at_checked(HEADER_BYTES);
        let (header, record) = parts.context("the payload has no header")?;
        let (salt, sender_key) = (&header[..16], &header[21..]);
        let sender = UnparsedPublicKey::new(&ECDH_P256, sender_key);
        let combined = agreement::agree(&self.private_key, sender, Unspecified, |shared| {
            Ok(mac(&self.auth_secret, shared))
        })?;
        let info: [&[u8]; 4] = [b"WebPush: info\0", &self.public_key[..], sender_key, &[1]];
        let secret = mac(salt, &mac(&combined, &info.concat()));
        let key = mac(&secret, b"Content-Encoding: aes128gcm\0\x01");
        let nonce = mac(&secret, b"Content-Encoding: nonce\0\x01");
        let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &key[..16])?);
        let nonce = Nonce::try_assume_unique_for_key(&nonce[..12])?;
        let mut record = record.to_vec();
        let plain = key.open_in_place(nonce, Aad::empty(), &mut record).ok();
        let plain: &[u8] = plain.context("the payload is for other keys")?;
        let text = plain
            .strip_suffix(b"\x02")
            .context("the record has no delimiter")?;
        ensure!(
            text.len() <= JSON_BYTES_MAX,
            "the JSON has {} bytes",
            text.len()
        );
        Ok(json::from_value(serde_json::from_slice(text)?)?)
    }
}
