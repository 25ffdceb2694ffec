import json

from carillon_backend import Chat, v1


def start(chat: Chat, conversation_id: str, question: str, options: dict[str, str]) -> int:
    """`options` has a text for each emoji."""
    poll = {"type": "acme.poll", "data": json.dumps(options).encode()}
    fallback = ", ".join(f"{emoji} {text}" for emoji, text in options.items())
    content = {"text": question, "attachments": [{"custom": poll, "fallback": fallback}]}
    request = v1.SendMessageRequest(conversation_id=conversation_id, content=content)
    return chat.send_message(request).seq


def count(message: v1.Message) -> dict[str, int]:
    options = json.loads(message.content.attachments[0].custom.data)
    votes = {one.reaction: one.count for one in message.annotations.reactions}
    return {text: votes.get(emoji, 0) for emoji, text in options.items()}
