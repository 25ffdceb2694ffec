from os import environ

from carillon_backend import WebhookError, WebhookVerifier
from flask import Flask, request

app = Flask(__name__)
verifier = WebhookVerifier(environ["CARILLON_WEBHOOK_SECRET"])
app.register_error_handler(WebhookError, lambda error: (str(error), 401))


@app.post("/chat-events")
def receive() -> str:
    for event in verifier.events(request.get_data(), request.headers):
        if event.HasField("message_created"):
            print(event.message_created.content.text, flush=True)
    return ""


app.run(port=int(environ["PORT"]))
