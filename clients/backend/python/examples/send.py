from os import environ
from pathlib import Path

from carillon_backend import Client, TokenSigner, v1

endpoints = environ["CARILLON_ENDPOINTS"].split(",")
ca = Path("ca.pem").read_bytes()
with Client(endpoints, api_key=environ["CARILLON_API_KEY"], ca=ca) as client:
    client.backend.update_users(
        v1.UpdateUsersRequest(users=[{"user_id": "acme", "update": {"name": "Acme"}}])
    )
    client.as_user("acme").send_message(
        v1.SendMessageRequest(conversation_id="@alice", content={"text": "Welcome from Python!"})
    )
signer = TokenSigner(private_key=Path("token-key.pem").read_bytes(), key_id="key-1")
print(signer.mint("alice"))  # for Alice's app
