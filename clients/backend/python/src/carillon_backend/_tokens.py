"""User tokens, as in docs/backend/tokens.md.

The application backend signs a JWT for a user, and the nodes verify it with the public key or the
shared secret.
"""

import time

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from ._ids import check_user_id

LIFETIME_S = 3_600
SECRET_BYTES_MIN = 32
RSA_BITS_MIN = 2_048

Key = bytes | rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey


def choose_algorithm(private_key: bytes | None, secret: bytes | None) -> tuple[str, Key]:
    if (private_key is None) == (secret is None):
        raise ValueError("cannot sign tokens; set either `private_key` or `secret`")
    match secret if private_key is None else load_pem_private_key(private_key, password=None):
        case bytes() as key if len(key) >= SECRET_BYTES_MIN:
            return "HS256", key
        case rsa.RSAPrivateKey() as key if key.key_size >= RSA_BITS_MIN:
            return "RS256", key
        case ec.EllipticCurvePrivateKey() as key if isinstance(key.curve, ec.SECP256R1):
            return "ES256", key
        case ed25519.Ed25519PrivateKey() as key:
            return "EdDSA", key
    raise ValueError(
        "the signer cannot use this key; "
        "use Ed25519, P-256, RSA of at least 2048 bits, or a secret of at least 32 bytes"
    )


class TokenSigner:
    """Mints the tokens with which the apps of your users connect."""

    def __init__(
        self,
        *,
        private_key: bytes | None = None,
        secret: bytes | None = None,
        key_id: str | None = None,
        issuer: str | None = None,
        audience: str | None = None,
    ) -> None:
        """Creates a signer. The type of the key decides the algorithm.

        Args:
            private_key: An Ed25519, P-256 or RSA key in PEM.
            secret: Instead of `private_key`, at least 32 bytes that the nodes have, too.
            key_id: The key's `kid`. Required if `auth.jwks` has several keys.
            issuer: The value of `auth.issuer`, if the nodes set it.
            audience: The value of `auth.audience`, if the nodes set it.

        Raises:
            ValueError: The key is malformed, or its type or size is not supported.
        """
        self._algorithm, self._key = choose_algorithm(private_key, secret)
        self._headers = {"kid": key_id} if key_id else None
        self._claims = {"iss": issuer, "aud": audience}

    def mint(
        self, user_id: str, *, lifetime_s: int = LIFETIME_S, device_id: str | None = None
    ) -> str:
        """Returns a token of a user. With `device_id`, it opens streams of that device only.

        Raises:
            ValueError: The user id is invalid, or the lifetime is not positive.
        """
        if lifetime_s <= 0:
            raise ValueError(f"the token's lifetime is {lifetime_s} s; it must be positive")
        now_s = int(time.time())
        claims = {"sub": check_user_id(user_id), "iat": now_s, "exp": now_s + lifetime_s}
        optional = {**self._claims, "device_id": device_id}
        claims |= {name: value for name, value in optional.items() if value}
        return jwt.encode(claims, self._key, self._algorithm, self._headers)
