import sys

from carillon_backend import Client, v1

with Client(sys.argv[1:]) as client:
    hello = v1.SendMessageRequest(conversation_id="@alice", content={"text": "Hello from Python!"})
    print(client.as_user("acme").send_message(hello).seq)
