"""A bot streams its answer, and a device watches."""

import concurrent.futures
import queue
from collections.abc import Callable, Iterator

import pytest
from carillon_backend import v1
from conftest import TIMEOUT_MS
from proxy import Fault
from runner import WAIT_S, Runner, command_line, fails, start
from secured import API_KEY, Secured

ID = "answer".ljust(64, "-")


class Reader:
    """A device that watches its conversation with the bot, and joins the pieces."""

    def __init__(self, secured: Secured, user: str) -> None:
        self.text, self.piece = "", v1.PartialMessage()
        self._secured, self._token = secured, secured.token(user)
        self._id = f"direct:{user},bot"
        question = v1.SendMessageRequest(
            conversation_id="@bot", client_message_id="question", content={"text": "Why?"}
        )
        secured.call("Chat/SendMessage", question, v1.SendMessageResponse, self._token)
        self._requests = queue.SimpleQueue()
        connect = secured.channel.stream_stream(
            "/carillon.v1.Chat/Connect", v1.ClientFrame.SerializeToString, v1.ServerFrame.FromString
        )
        headers = [("authorization", f"Bearer {self._token}")]
        self._frames = connect(iter(self._requests.get, None), metadata=headers, timeout=WAIT_S)
        self._requests.put(v1.ClientFrame(hello={"user_id": user, "device_id": "phone"}))
        self._requests.put(v1.ClientFrame(request_id=1, watch={"conversation_ids": ["@bot"]}))
        next(frame for frame in self._frames if frame.HasField("messages_updated"))

    def close(self) -> None:
        self._requests.put(None)
        self._frames.cancel()

    def wait_for(self, holds: Callable[[], object]) -> None:
        """Reads at least one piece."""
        for frame in self._frames:
            if frame.ephemeral_event.HasField("partial"):
                self._requests.put(v1.ClientFrame(heartbeat={}))
                self.piece = piece = frame.ephemeral_event.partial
                before = self.text.encode("utf-16-le")
                # Only a lost piece leaves a gap.
                assert piece.offset == 0 or piece.offset * 2 >= len(before)
                if piece.offset * 2 <= len(before):
                    self.text = before[: piece.offset * 2].decode("utf-16-le") + piece.text
                if holds():
                    return
        raise AssertionError("the stream has ended")

    def stop(self) -> None:
        event = {"conversation_id": self._id, "stop_client_message_id": ID}
        self._requests.put(v1.ClientFrame(ephemeral_event=event))

    def answers(self) -> list[v1.Message]:
        request = v1.ListMessagesRequest(conversation_id="@bot", after_seq=1)
        response = v1.ListMessagesResponse
        return list(
            self._secured.call("Chat/ListMessages", request, response, self._token).messages
        )

    def texts(self) -> list[str]:
        return [message.content.text for message in self.answers()]


@pytest.fixture
def reader(secured, user) -> Iterator[Reader]:
    reader = Reader(secured, user)
    yield reader
    reader.close()


@pytest.fixture
def tool(tmp_path):
    """The step `wait` waits for this file."""
    return tmp_path / "tool"


@pytest.fixture
def stream(runner, secured, user, tool) -> Iterator[Callable[..., concurrent.futures.Future]]:
    defaults = {"endpoints": [secured.endpoint], "api_key": API_KEY, "ca": secured.ca}
    defaults |= {"timeout_ms": TIMEOUT_MS, "user": "bot", "stopper": user}
    content = {"text": "No answer.", "markdown": True, "reply_to_seq": 1}

    def begin(*steps: str, runner=runner, to=f"@{user}", **options: object):
        options["request"] = {"conversation_id": to, "client_message_id": ID, "content": content}
        options["steps"] = [f"wait:{tool}" if step == "wait" else step for step in steps]
        return pool.submit(runner.run, "stream", **defaults | options)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        yield begin
        tool.touch()


def test_answer_is_repeated_while_the_bot_waits_and_ignores_other_stops(stream, reader, tool):
    answer = stream("Bell 🔔", "status:Searching", "wait", " found", stopper="another")
    reader.wait_for(lambda: (reader.text, reader.piece.status) == ("Bell 🔔", "Searching"))
    reader.stop()
    reader.wait_for(lambda: True)
    assert reader.piece == v1.PartialMessage(
        client_message_id=ID, text="Bell 🔔", status="Searching", markdown=True
    )
    assert reader.answers() == []
    tool.touch()
    assert answer.result() == {"seqs": [2], "stopped": False}
    (message,) = reader.answers()
    assert message.client_message_id == ID
    assert message.content == v1.Content(text="Bell 🔔 found", markdown=True, reply_to_seq=1)


def test_stop_ends_the_iterator_and_keeps_the_text(stream, reader):
    answer = stream("status:Thinking", "钟🔔", "endless")
    reader.wait_for(lambda: reader.piece.offset > 3)
    reader.stop()
    assert answer.result() == {"seqs": [2], "stopped": True}
    assert reader.piece.offset + len(reader.piece.text) == len(reader.text) + 1
    assert reader.piece.status == ""
    (text,) = reader.texts()
    assert text.startswith(reader.text) and text.rstrip(".") == "钟🔔"


def test_stop_ends_a_bot_that_waits_before_its_first_text(
    stream, reader, client, secured, user, tool
):
    answer = stream("status:" + "🔔" * 100, "wait")
    reader.wait_for(lambda: reader.piece.status)
    reader.stop()
    if client == "python":
        # Python cannot interrupt a thread, but the message does not wait for it.
        secured.receiver.wait_for(f"{user},bot/2")
        tool.touch()
    assert answer.result() == {"seqs": [2], "stopped": True}
    assert reader.texts() == ["No answer."]


def test_text_is_sent_when_the_iterator_fails(stream, reader):
    with fails("argument") as error:
        stream("Half", "fail").result()
    assert "the model failed" in error["message"]
    assert reader.texts() == ["Half"]


def test_long_text_continues_in_new_messages_once(stream, reader):
    steps = ["a line of 钟\n" * 5_000, "x" + "🔔" * 20_000, "y" * 130_000]
    for _ in range(2):
        assert stream(*steps).result()["seqs"] == [2, 3, 4, 5, 6]
    texts = reader.texts()
    assert "".join(texts) == "".join(steps)
    assert texts[0].endswith("\n")


def test_restarted_bot_leaves_one_message(stream, reader, client):
    language, *variant = client.split("-")
    with start(command_line(language, "runner") + [f"--{name}" for name in variant]) as program:
        stream("First try", "wait", runner=Runner(program))
        reader.wait_for(lambda: reader.text == "First try")
    stream("Second try").result()
    assert reader.texts() == ["Second try"]


def test_answer_continues_when_a_piece_is_lost(stream, reader, proxy, tool):
    faulty = proxy(Fault.NEVER_ANSWER, Fault.NEVER_ANSWER)
    answer = stream("Still here", "wait", endpoints=[faulty.endpoint])
    reader.wait_for(lambda: reader.text == "Still here")
    tool.touch()
    assert answer.result()["seqs"] == [2]


def test_rejected_piece_ends_the_iterator(stream):
    with fails("call", reason="CONVERSATION_NOT_FOUND"):
        stream("endless", to="no-such-group").result()
