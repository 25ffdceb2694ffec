import json
from datetime import timedelta

from carillon_backend import Client, v1
from livekit.api import AccessToken, VideoGrants


def token(client: Client, user: str, conversation_id: str) -> str:
    """Reads LIVEKIT_API_KEY and LIVEKIT_API_SECRET. Fails unless the user sees the messages."""
    chat = client.as_user(user)
    page = chat.list_messages(v1.ListMessagesRequest(conversation_id=conversation_id, page_size=1))
    # The full id is the same for all members. `@bob` is not.
    grants = VideoGrants(room_join=True, room=page.messages[0].conversation_id)
    access = AccessToken().with_identity(user).with_grants(grants)
    return access.with_ttl(timedelta(minutes=1)).to_jwt()


def ring(client: Client, caller: str, callee: str) -> None:
    content = {"attachments": [{"custom": {"type": "acme.call"}, "fallback": "Call"}]}
    client.as_user(caller).send_message(
        v1.SendMessageRequest(conversation_id=f"@{callee}", content=content)
    )
    client.backend.send_notification(
        v1.SendNotificationRequest(
            user_ids=[callee],
            notification_id="call",
            title=f"{caller} is calling",
            data=json.dumps({"conversation_id": f"@{caller}"}),
            urgent=True,
        )
    )
