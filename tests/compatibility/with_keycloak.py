"""Logins with Keycloak: discovery, a private CA, rotations and an outage. keycloak.sh runs this file."""

import base64
import contextlib
import dataclasses
import json
import os
import pathlib
import signal
import subprocess
from collections.abc import Iterator

import pytest
import requests
from certificates import CertificateAuthority
from client import wait_until
from cluster import Cluster, free_ports

START_SECONDS_MAX = 300.0
WAIT_SECONDS_MAX = 60.0
PASSWORD = "only-for-this-test"
# Without this mapper, an access token has no audience of ours.
AUDIENCE = {
    "name": "chat",
    "protocol": "openid-connect",
    "protocolMapper": "oidc-audience-mapper",
    "config": {"included.custom.audience": "chat", "access.token.claim": "true"},
}
CLIENT = {"publicClient": True, "directAccessGrantsEnabled": True}
REALM = {
    "id": "acme",
    "realm": "acme",
    "enabled": True,
    "accessTokenLifespan": 1_200,
    "clients": [CLIENT | {"clientId": "app", "protocolMappers": [AUDIENCE]}, CLIENT | {"clientId": "other"}],
    "users": [
        {
            "username": "ann",
            "enabled": True,
            "email": "ann@example.com",
            "firstName": "Ann",
            "lastName": "Example",
            "credentials": [{"type": "password", "value": PASSWORD}],
        }
    ],
}
# The provider of a key for each algorithm, and its settings.
KEYS = {
    "RS256": ("rsa-generated", {"algorithm": ["RS256"]}),
    "PS256": ("rsa-generated", {"algorithm": ["PS256"]}),
    "ES384": ("ecdsa-generated", {"ecdsaEllipticCurveKey": ["P-384"]}),
    "EdDSA": ("eddsa-generated", {"eddsaEllipticCurveKey": ["Ed25519"]}),
    "ES512": ("ecdsa-generated", {"ecdsaEllipticCurveKey": ["P-521"]}),
}


def part(token: str, index: int) -> dict:
    """Returns the header (0) or the claims (1) of a token."""
    return json.loads(base64.urlsafe_b64decode(token.split(".")[index] + "=="))


@dataclasses.dataclass
class Keycloak:
    url: str
    ca: CertificateAuthority
    process: subprocess.Popen

    def request(self, method: str, path: str, **options) -> requests.Response:
        verify = str(self.ca.certificate)
        answer = requests.request(method, self.url + path, verify=verify, timeout=WAIT_SECONDS_MAX, **options)
        assert answer.ok, f"{method} {path}: {answer.status_code} {answer.text}"
        return answer

    def is_up(self) -> bool:
        assert self.process.poll() is None, "Keycloak has exited"
        try:
            return bool(self.log_in("master", "admin-cli", "admin"))
        except (requests.RequestException, AssertionError) as error:
            self.last_error = error
            return False

    def log_in(self, realm: str = "acme", client: str = "app", user: str = "ann") -> str:
        form = {"grant_type": "password", "client_id": client, "username": user, "password": PASSWORD}
        return self.request("POST", f"/realms/{realm}/protocol/openid-connect/token", data=form).json()["access_token"]

    def administer(self, method: str, path: str, body: dict | None = None) -> requests.Response:
        # An admin's token lasts for a minute.
        headers = {"authorization": f"Bearer {self.log_in('master', 'admin-cli', 'admin')}"}
        return self.request(method, f"/admin/realms{path}", json=body, headers=headers)

    def add_key(self, algorithm: str) -> None:
        """Adds a key, with which Keycloak signs from now on if the realm uses this algorithm."""
        provider, config = KEYS[algorithm]
        component = {"name": algorithm, "parentId": "acme", "providerId": provider}
        component |= {"providerType": "org.keycloak.keys.KeyProvider", "config": config | {"priority": ["200"]}}
        self.administer("POST", "/acme/components", component)

    def remove_key_of(self, token: str) -> None:
        keys = self.administer("GET", "/acme/keys").json()["keys"]
        provider = next(key["providerId"] for key in keys if key["kid"] == part(token, 0)["kid"])
        self.administer("DELETE", f"/acme/components/{provider}")

    def stop(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)


@pytest.fixture
def keycloak(tmp_path: pathlib.Path) -> Iterator[Keycloak]:
    ca = CertificateAuthority(tmp_path)
    certificate, key = ca.issue("spiffe://test/provider/keycloak", "IP:127.0.0.1")
    http, https = free_ports(2)
    command = [f"{os.environ['CARILLON_KEYCLOAK']}/bin/kc.sh", "start-dev", "--db=dev-mem"]
    command += ["--http-host=127.0.0.1", f"--http-port={http}", f"--https-port={https}"]
    command += [f"--https-certificate-file={certificate}", f"--https-certificate-key-file={key}"]
    environment = {"KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD}
    environment["JAVA_OPTS_APPEND"] = "-XX:TieredStopAtLevel=1"
    with subprocess.Popen(command, env=os.environ | environment, start_new_session=True) as process:
        server = Keycloak(f"https://127.0.0.1:{https}", ca, process)
        try:
            try:
                wait_until(server.is_up, START_SECONDS_MAX)
            finally:
                print(f"the last error of the start: {getattr(server, 'last_error', None)}")
            server.administer("POST", "", REALM)
            yield server
        finally:
            server.stop()


@pytest.fixture
def cluster(keycloak: Keycloak) -> Iterator[Cluster]:
    ca = keycloak.ca.certificate
    certificate, key = keycloak.ca.issue("carillon://compatibility/node/n1", "IP:127.0.0.1")
    sections = (
        f'[tls]\nca = "{ca}"\ncertificate = "{certificate}"\nkey = "{key}"\n'
        '[auth]\nclock_skew = "1s"\n'
        f'[[auth.issuers]]\nissuer = "{keycloak.url}/realms/acme"\naudiences = ["chat"]\n'
        f'user_prefix = "acme:"\nca_file = "{ca}"\n'
    )
    with Cluster(nodes=1, shards=1, extra=sections, dev=False) as running:
        yield running


def test_logins_survive_rotations_and_an_outage(keycloak: Keycloak, cluster: Cluster) -> None:
    node = cluster.nodes[0]

    def call(token: str) -> str:
        """Returns OK or the error. Like the SDKs, it retries while the node is unavailable."""
        url = f"https://{node.web}/carillon.v1.Chat/ListConversations"
        headers = {"authorization": f"Bearer {token}", "carillon-user": f"acme:{part(token, 1)['sub']}"}

        def attempt() -> str | None:
            verify = str(keycloak.ca.certificate)
            answer = requests.post(url, json={}, headers=headers, verify=verify, timeout=WAIT_SECONDS_MAX)
            return {200: "OK", 503: None}.get(answer.status_code, answer.text)

        return wait_until(attempt, WAIT_SECONDS_MAX)

    def metric(name: str) -> int:
        series = f'carillon_{name}{{issuer="{keycloak.url}/realms/acme"}} '
        lines = node.probe("/metrics")[1].splitlines()
        return sum(int(line.removeprefix(series)) for line in lines if line.startswith(series))

    first = keycloak.log_in()
    assert call(first) == "OK"
    assert "wrong issuer or audience" in call(keycloak.log_in(client="other"))
    assert metric("token_keys_skipped") == 0, "the key for encryption is no problem"

    for algorithm in KEYS:
        keycloak.add_key(algorithm)
    tokens = []
    for algorithm in ["RS256", "PS256", "ES384", "ES512", "EdDSA"]:
        keycloak.administer("PUT", "/acme", {"defaultSignatureAlgorithm": algorithm})
        tokens.append(keycloak.log_in())
        header = part(tokens[-1], 0)
        assert header["alg"] == algorithm and header["kid"] != part(first, 0)["kid"], header
        assert call(tokens[-1]) == "OK", algorithm
    assert call(first) == "OK"
    assert metric("token_keys_skipped") == 0

    # The start fetches the keys, and need not wait for the next refresh.
    keycloak.remove_key_of(first)
    node.kill()
    node.start()
    node.wait_ready()
    wait_until(lambda: "a key that this cluster does not have" in call(first), WAIT_SECONDS_MAX)

    keycloak.stop()
    node.kill()
    node.start()
    node.wait_ready()
    wait_until(lambda: metric("token_key_fetch_failures_total"), WAIT_SECONDS_MAX)
    assert [call(token) for token in tokens] == ["OK"] * len(tokens)
