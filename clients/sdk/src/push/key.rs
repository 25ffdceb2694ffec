//! A device's key, and the decryption of RFC 8291.
//!
//! A node encrypts each notification for the device, so that the push provider cannot read it. The
//! device registers its public key and its secret with the cluster. A payload has a salt, a record
//! size, the sender's public key with its length, and one encrypted record (RFC 8188).

use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::agreement::{ECDH_P256, PrivateKey, UnparsedPublicKey, agree};
use aws_lc_rs::hmac;

const PRIVATE_KEY_BYTES: usize = 32;
const AUTH_SECRET_BYTES: usize = 16;
const KEY_BYTES: usize = PRIVATE_KEY_BYTES + AUTH_SECRET_BYTES;
const SALT_BYTES: usize = 16;
/// The size of an uncompressed P-256 point.
const PUBLIC_KEY_BYTES: usize = 65;
/// Ends the text of the last record, before its padding.
const LAST_RECORD: u8 = 2;

pub(super) struct Key {
    /// The private key, and then the secret.
    bytes: [u8; KEY_BYTES],
    private: PrivateKey,
    pub(super) public: Vec<u8>,
}

impl Key {
    /// Returns `None` if the system has no random numbers.
    pub(super) fn generate() -> Option<Self> {
        // One of 2³² random numbers is no private key.
        const ATTEMPTS_MAX: usize = 4;
        (0..ATTEMPTS_MAX).find_map(|_| {
            let mut bytes = [0; KEY_BYTES];
            aws_lc_rs::rand::fill(&mut bytes).ok()?;
            Some(Self::parse(&bytes)?.0)
        })
    }

    /// Reads a key at the start of `bytes`. Also returns the rest: in the key file, that is the id
    /// of the key's user.
    pub(super) fn parse(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (own, rest) = bytes.split_at_checked(KEY_BYTES)?;
        let private = PrivateKey::from_private_key(&ECDH_P256, &own[..PRIVATE_KEY_BYTES]).ok()?;
        let public = private.compute_public_key().ok()?;
        let public: &[u8] = public.as_ref();
        let key = Self {
            bytes: own.try_into().ok()?,
            private,
            public: public.to_vec(),
        };
        Some((key, rest))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn auth_secret(&self) -> &[u8] {
        &self.bytes[PRIVATE_KEY_BYTES..]
    }

    /// Returns the text of a payload, or `None` if it is damaged or for another key.
    pub(super) fn decrypt(&self, payload: &[u8]) -> Option<Vec<u8>> {
        let (salt, rest) = payload.split_at_checked(SALT_BYTES)?;
        // Skips 4 bytes with the size of a record, which does not matter for one record. The fifth
        // is the length of the sender's key, which is always the same.
        let (_, rest) = rest.split_at_checked(5)?;
        let (sender, record) = rest.split_at_checked(PUBLIC_KEY_BYTES)?;
        let (cipher, nonce) = self.cipher(sender, salt)?;
        let mut record = record.to_vec();
        let text = cipher
            .open_in_place(nonce, Aad::empty(), &mut record)
            .ok()?;
        // The plain record is the text, `LAST_RECORD`, and any number of zeros as padding.
        let end = text.iter().rposition(|byte| *byte != 0)?;
        (text[end] == LAST_RECORD).then(|| text[..end].to_vec())
    }

    /// Derives the key and the nonce of one payload, as in section 3.4 of RFC 8291. The labels and
    /// the lengths are those of the RFC.
    fn cipher(&self, sender: &[u8], salt: &[u8]) -> Option<(LessSafeKey, Nonce)> {
        let peer = UnparsedPublicKey::new(&ECDH_P256, sender);
        let shared = agree(&self.private, peer, (), |secret| Ok(secret.to_vec())).ok()?;
        let info = [
            b"WebPush: info\0".as_slice(),
            self.public.as_slice(),
            sender,
        ]
        .concat();
        let material = hkdf(self.auth_secret(), &shared, &info);
        let key = hkdf(salt, &material, b"Content-Encoding: aes128gcm\0");
        let nonce = hkdf(salt, &material, b"Content-Encoding: nonce\0");
        let key = UnboundKey::new(&AES_128_GCM, &key[..16]).ok()?;
        let nonce = Nonce::try_assume_unique_for_key(&nonce[..12]).ok()?;
        Some((LessSafeKey::new(key), nonce))
    }

    /// Returns the payload that a node would send.
    #[cfg(test)]
    pub(super) fn encrypt(&self, text: &[u8]) -> Vec<u8> {
        let (sender, salt) = (Self::generate().expect("a key").public, [7; SALT_BYTES]);
        let (cipher, nonce) = self.cipher(&sender, &salt).expect("a cipher");
        let mut record = text.to_vec();
        record.extend([LAST_RECORD, 0, 0]);
        let sealed = cipher.seal_in_place_append_tag(nonce, Aad::empty(), &mut record);
        sealed.expect("encrypted");
        [salt.to_vec(), vec![0, 0, 16, 0, 65], sender, record].concat()
    }
}

/// Returns the first 32 bytes of HKDF with SHA-256, as RFC 8291 writes it.
fn hkdf(salt: &[u8], secret: &[u8], info: &[u8]) -> Vec<u8> {
    let sign = |key: &[u8], data: &[u8]| -> Vec<u8> {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), data);
        let bytes: &[u8] = tag.as_ref();
        bytes.to_vec()
    };
    let mut block = info.to_vec();
    // The number of the first output block of HKDF.
    block.push(1);
    sign(&sign(salt, secret), &block)
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;

    #[test]
    fn example_of_rfc_8291_decrypts_unless_it_is_cut() {
        let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text).expect("base64");
        let private = bytes("q1dXpw3UpT5VOmu_cf_v6ih07Aems3njxI-JWgLcM94");
        let stored = [private, bytes("BTBZMqHH6r4Tts7J_aSIgg")].concat();
        let (key, _) = Key::parse(&stored).expect("a key");
        let payload = bytes(
            "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27ml\
             mlMoZIIgDll6e3vCYLocInmYWAmS6TlzAC8wEqKK6PBru3jl7A_yl95bQpu6cVPT\
             pK4Mqgkf1CXztLVBSt2Ks3oZwbuwXPXLWyouBWLVWGNWQexSgSxsj_Qulcy4a-fN",
        );
        let text = key.decrypt(&payload).expect("decrypted");
        assert_eq!(text, b"When I grow up, I want to be a watermelon");
        for size in 0..payload.len() {
            assert!(key.decrypt(&payload[..size]).is_none(), "{size}");
        }
    }
}
