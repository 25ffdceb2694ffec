import json

from carillon_backend import Chat, v1

CHOICES = ["approve", "decline"]


def ask(bot: Chat, conversation_id: str, question: str) -> int:
    buttons = {"type": "acme.buttons", "data": json.dumps(CHOICES).encode()}
    content = {"text": question, "attachments": [{"custom": buttons, "fallback": "Open the app"}]}
    request = v1.SendMessageRequest(conversation_id=conversation_id, content=content)
    return bot.send_message(request).seq


def click(conversation_id: str, seq: int, choice: str) -> v1.SendMessageRequest:
    """Returns what the app sends. The id makes a second click a repetition of the first."""
    content = {"text": choice, "reply_to_seq": seq, "attributes": {"choice": choice}}
    return v1.SendMessageRequest(
        conversation_id=conversation_id, client_message_id=f"click-{seq}", content=content
    )


def choice_of(message: v1.Message, question_seq: int, approver: str) -> str | None:
    choice = message.content.attributes.get("choice")
    is_answer = message.content.reply_to_seq == question_seq and message.sender_id == approver
    return choice if is_answer and choice in CHOICES else None
