"""The tokens that the packages mint."""

import time

import grpc
import jwt
import pytest
from runner import fails
from secured import generate_key

CLAIMS = {"issuer": "https://login.example.org", "audience": "chat", "device_id": "phone"}


@pytest.fixture
def mint(runner, user):
    defaults = {"user": user, "key_id": "", "lifetime_s": 600, **CLAIMS}
    return lambda **options: runner.run("mint", **defaults | options)


@pytest.mark.parametrize("algorithm", ["HS256", "RS256", "ES256", "EdDSA"])
def test_node_accepts_minted_token(mint, send, secured, user, algorithm):
    key = {"secret" if algorithm == "HS256" else "private_key": secured.keys[algorithm]}
    token = mint(key_id=algorithm, **key)
    send()
    assert secured.texts(f"@{user}", token) == ["hello"]

    assert jwt.get_unverified_header(token)["alg"] == algorithm
    claims = jwt.decode(token, options={"verify_signature": False})
    assert claims.pop("exp") - claims.pop("iat") == 600
    assert claims.pop("aud") in ("chat", ["chat"])
    assert claims == {"sub": user, "iss": CLAIMS["issuer"], "device_id": "phone"}


def test_minted_token_works_until_a_revocation_covers_its_time(mint, call, send, secured, user):
    def assert_revoked(token: str) -> None:
        with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
            secured.texts(f"@{user}", token)

    send()
    call("RevokeTokens", {"user_id": user, "issued_before_ms": (int(time.time()) - 60) * 1_000})
    token = mint(key_id="HS256", secret=secured.keys["HS256"])
    assert secured.texts(f"@{user}", token) == ["hello"]
    assert_revoked(secured.token(user))  # It has no `iat`.
    call("RevokeTokens", {"user_id": user})
    assert_revoked(token)


@pytest.mark.parametrize(
    "key", ["RSA -pkeyopt rsa_keygen_bits:1024", "EC -pkeyopt ec_paramgen_curve:P-384", "ED448"]
)
def test_unsupported_key_is_rejected(mint, key):
    with fails("argument"):
        mint(private_key=generate_key(key))


@pytest.mark.parametrize(
    "options", [{"secret": "x" * 31}, {"user": "a,b"}, {"lifetime_s": -1}], ids=str
)
def test_invalid_argument_mints_no_token(mint, options):
    with fails("argument"):
        mint(**{"secret": "x" * 32} | options)
