"""User tokens, and the keys that verify them."""

import base64
import hashlib
import hmac
import json
import pathlib
import secrets

from certificates import openssl

SECRET_BYTES = 32


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Signers:
    """Signs tokens with a key of each type, and publishes the keys that verify them."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.rsa, self.ed25519 = directory / "rsa.pem", directory / "ed25519.pem"
        openssl("genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048",
                "-out", str(self.rsa))
        openssl("genpkey", "-algorithm", "ED25519", "-out", str(self.ed25519))
        self.scratch = directory / "message"
        self.rotate()

    def rotate(self) -> None:
        """Replaces the secret of HS256."""
        self.secret = secrets.token_bytes(SECRET_BYTES)

    def jwks(self) -> str:
        modulus = openssl("rsa", "-in", str(self.rsa), "-modulus", "-noout")
        modulus = bytes.fromhex(modulus.decode().strip().removeprefix("Modulus="))
        public = openssl("pkey", "-in", str(self.ed25519), "-pubout", "-outform", "DER")
        keys = [
            {"kty": "oct", "kid": "HS256", "k": base64url(self.secret)},
            {"kty": "RSA", "kid": "RS256", "n": base64url(modulus), "e": "AQAB"},
            {"kty": "OKP", "crv": "Ed25519", "kid": "EdDSA", "x": base64url(public[-32:])},
        ]
        return json.dumps({"keys": keys})

    def token(self, kind: str, **claims: object) -> str:
        header = {"alg": kind, "kid": kind, "typ": "JWT"}
        parts = (base64url(json.dumps(part).encode()) for part in (header, claims))
        message = ".".join(parts).encode()
        match kind:
            case "HS256":
                signature = hmac.digest(self.secret, message, hashlib.sha256)
            case "RS256":
                signature = openssl("dgst", "-sha256", "-sign", str(self.rsa), data=message)
            case "EdDSA":
                self.scratch.write_bytes(message)
                signature = openssl("pkeyutl", "-sign", "-rawin", "-inkey", str(self.ed25519),
                                    "-in", str(self.scratch))
            case _:
                raise AssertionError(kind)
        return f"{message.decode()}.{base64url(signature)}"
