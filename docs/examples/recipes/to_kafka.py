from carillon_backend import WebhookError, WebhookVerifier
from confluent_kafka import Producer
from flask import Flask, request


def create_app(secret: str, brokers: str) -> Flask:
    app, verifier = Flask(__name__), WebhookVerifier(secret)
    app.register_error_handler(WebhookError, lambda error: (str(error), 401))
    producer = Producer({"bootstrap.servers": brokers, "enable.idempotence": True})

    @app.post("/chat-events")
    def receive() -> tuple[str, int]:
        events, results = verifier.events(request.get_data(), request.headers), []
        events = [event for event in events if event.HasField("message_created")]
        for event in events:
            producer.produce(
                "chat",
                key=event.message_created.conversation_id,
                value=event.SerializeToString(),
                on_delivery=lambda error, _: results.append(error is None),
            )
        producer.flush(timeout=4)
        return "", 200 if sum(results) == len(events) else 503

    return app
