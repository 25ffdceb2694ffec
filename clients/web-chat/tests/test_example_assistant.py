"""The assistant of docs/start/assistant.md, with a model whose text the test writes."""

import http.server
import json
import queue
import select
import threading

import pytest

from examples import check_looks, run_example, save_picture

WAIT_S = 60
ANSWERS = ".carillon-message[data-own=false]"
FINISHED = f"{ANSWERS}:not([data-partial])"
TEXT = """Use **cooler water** for green tea:

| Tea | Water | Time |
|---|---|---|
| Green | 75 °C | 2 min |
| Black | 95 °C | 4 min |

1. Warm the pot.
2. Add `2 g` of leaves for each cup.
3. Pour the water, and"""


class Completion(http.server.BaseHTTPRequestHandler):
    """One request to the model. It stays open until the test or the assistant ends it."""

    def do_POST(self) -> None:
        self.messages = json.loads(self.rfile.read(int(self.headers["content-length"])))["messages"]
        self.ended = threading.Event()
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        self.server.requests.put(self)
        self.ended.wait(5 * WAIT_S)

    def write(self, text: str, finish_reason: str | None = None) -> None:
        event = {"choices": [{"index": 0, "delta": {"content": text}, "finish_reason": finish_reason}]}
        self.wfile.write(f"data: {json.dumps(event)}\n\n".encode())
        if finish_reason:
            self.ended.set()

    def is_cancelled(self) -> bool:
        return bool(select.select([self.connection], [], [], WAIT_S)[0])


@pytest.fixture
def model():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Completion) as server:
        server.requests = queue.SimpleQueue()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_assistant_streams_its_answer_and_stops(visit, model):
    with run_example("assistant", OPENAI_BASE_URL=f"http://127.0.0.1:{model.server_port}/v1") as app:
        page = visit(f"{app.url}?as=alice")
        page.resize(720, 520)
        page.send("How do I brew tea?")
        answer = model.requests.get(timeout=WAIT_S)
        page.sees(".carillon-partial", "Thinking…")
        for character in TEXT:
            answer.write(character)
        page.sees(f"{ANSWERS} li", "Pour the water, and")
        save_picture(page, "assistant")
        check_looks(page)

        page.load()
        page.sees("[data-partial=streaming] td", "95 °C")
        answer.write(" wait.", "stop")
        page.sees(f"{FINISHED} li", "Pour the water, and wait.")
        assert (page.count(ANSWERS), page.count(".carillon-partial")) == (1, 0)

        page.send("Tell me more.")
        answer = model.requests.get(timeout=WAIT_S)
        history = [message["content"] for message in answer.messages]
        assert history == ["How do I brew tea?", f"{TEXT} wait.", "Tell me more."]
        # The page follows an answer that outgrows it.
        for part in range(3):
            answer.write("More.\n\n" * 10 + f"Part {part}.\n\n")
            page.sees(f"{ANSWERS} p", f"Part {part}.")
        page.click(".carillon-partial button", "Stop")
        page.sees(f"{FINISHED} p", "Part 2.")
        assert answer.is_cancelled()

        page.send("Thanks.")
        model.requests.get(timeout=WAIT_S).write("You are welcome.", "stop")
        page.sees(f"{FINISHED} p", "You are welcome.")

        # The assistant would not answer in a thread.
        page.act("You are welcome.", "More actions")
        page.sees("[role=menuitem]", "Reply")
        assert page.count("[aria-label='Reply in thread']") == 0
