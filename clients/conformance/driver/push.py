"""Configures APNs, and encrypts a notification by RFC 8291 for a runner without a push target."""

import base64
import json
import os
import pathlib

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

# The device's key and secret, as the native SDKs store them before the user's id.
PRIVATE_KEY, AUTH_SECRET = bytes(range(32)), bytes(range(16))
# The size of a record, and that of the sender's key.
SIZES = bytes([0, 0, 16, 0, 65])
LAST_RECORD = b"\x02"


def section(directory: pathlib.Path) -> str:
    """Returns the configuration of an app with a new key. No scenario notifies its targets."""
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    key, path = ec.generate_private_key(ec.SECP256R1()), directory / "apns.p8"
    path.write_bytes(key.private_bytes(*form, serialization.NoEncryption()))
    return (
        '[[push.apps]]\nid = "com.example.chat"\n'
        f'[push.apps.apns]\nkey_file = "{path}"\nkey_id = "ABC123DEFG"\nteam_id = "DEF123GHIJ"\n'
    )


def write_key(directory: pathlib.Path, user: str) -> None:
    (directory / "push-key").write_bytes(PRIVATE_KEY + AUTH_SECRET + user.encode())


def payload(notification: dict) -> str:
    """Returns the Base64 that APNs would carry."""
    device = ec.derive_private_key(int.from_bytes(PRIVATE_KEY, "big"), ec.SECP256R1())
    sender, salt = ec.generate_private_key(ec.SECP256R1()), os.urandom(16)
    form = serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint
    device_point, sender_point = (key.public_key().public_bytes(*form) for key in (device, sender))
    shared = sender.exchange(ec.ECDH(), device.public_key())
    info = b"WebPush: info\0" + device_point + sender_point
    secret = HKDF(hashes.SHA256(), 32, AUTH_SECRET, info).derive(shared)
    key = HKDF(hashes.SHA256(), 16, salt, b"Content-Encoding: aes128gcm\0").derive(secret)
    nonce = HKDF(hashes.SHA256(), 12, salt, b"Content-Encoding: nonce\0").derive(secret)
    record = AESGCM(key).encrypt(nonce, json.dumps(notification).encode() + LAST_RECORD, None)
    return base64.b64encode(salt + SIZES + sender_point + record).decode()
