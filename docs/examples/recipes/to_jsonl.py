"""Usage: python to_jsonl.py <vendor.json >history.jsonl"""

import json
import sys

for channel in json.load(sys.stdin)["channels"]:
    group = {"conversation_id": channel["id"], "kind": "group", "member_ids": channel["members"]}
    print(json.dumps({"conversation": group}))
    for old in channel["messages"]:
        message = {
            "conversation_id": channel["id"],
            "id": old["id"],
            "sender_id": old["user"],
            "sent_at_ms": old["created_ms"],
            "content": {"text": old["text"]},
        }
        print(json.dumps({"message": message}))
