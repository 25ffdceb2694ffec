"""Finds the frames of the Connect stream in the bytes of a connection, and replaces some of them.

A frame is a dict as in the contract's JSON. For gRPC it has only the fields of `FIELDS`.
"""

import json
import struct
from collections.abc import Callable

# Returns the frame to forward in place of the given one, or None to forward it unchanged.
Edit = Callable[[dict], dict | None]

# The numbers of the fields that edits use, from chat.proto. A dict stands for a message, or for
# the values of an enum.
FIELDS = {
    "requests": {
        "request_id": (1, int),
        "hello": (2, {}),
        "send": (3, {"client_message_id": (2, str), "first_attempt_ms": (5, int)}),
    },
    "responses": {
        "inbox_entry": (3, {"inbox_seq": (1, int)}),
        "heartbeat_ack": (4, {"inbox_head": (3, int)}),
        "resync": (
            5,
            {"after_inbox_seq": (1, int), "to_inbox_seq": (2, int), "reason": (3, {"GAP": 2})},
        ),
    },
}
# The key of a frame's other fields, in their encoding.
REST = "rest"
# A field number that the contract does not have.
PADDING_FIELD = 2_000
HTTP2_PREFACE_BYTES = 24
HTTP2_DATA = 0
WEBSOCKET_TEXT = 0x81


def varint(number: int, length: int = 1) -> bytes:
    """Encodes a number in at least `length` bytes."""
    count = max(length, -(-number.bit_length() // 7))
    return bytes((number >> 7 * at) & 0x7F | (at < count - 1) << 7 for at in range(count))


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Returns the number at a position, and the position after it."""
    end = next(end for end in range(at, len(data)) if data[end] < 0x80) + 1
    return sum((byte & 0x7F) << 7 * place for place, byte in enumerate(data[at:end])), end


def decode(data: bytes, fields: dict) -> dict:
    names = {number: (name, kind) for name, (number, kind) in fields.items()}
    message, at = {REST: b""}, 0
    while at < len(data):
        start, (tag, at) = at, read_varint(data, at)
        value, at = read_varint(data, at)
        if tag & 7 == 2:
            value, at = data[at : at + value], at + value
        name, kind = names.get(tag >> 3, (REST, None))
        if name == REST:
            message[REST] += data[start:at]
        elif isinstance(value, int):
            message[name] = value
        else:
            message[name] = value.decode() if kind is str else decode(value, kind)
    return message


def encode(message: dict, fields: dict) -> bytes:
    data = message.get(REST, b"")
    for name, (number, kind) in fields.items():
        if name not in message:
            continue
        value = message[name]
        if isinstance(value, str) and kind is not str:
            value = kind[value]
        if isinstance(value, int):
            data += varint(number << 3) + varint(value)
        else:
            body = value.encode() if kind is str else encode(value, kind)
            data += varint(number << 3 | 2) + varint(len(body)) + body
    return data


def pad(data: bytes, length: int) -> bytes:
    """Adds an unknown field, so that HTTP/2's flow control sees as many bytes as before."""
    if len(data) == length:
        return data
    padding_bytes = length - len(data) - 4
    header = varint(PADDING_FIELD << 3 | 2) + varint(padding_bytes, 2)
    return data + header + bytes(padding_bytes)


class Grpc:
    """One direction of an HTTP/2 connection. Edits only messages that are in one DATA frame."""

    def __init__(self, direction: str, edit: Edit) -> None:
        self._fields, self._edit = FIELDS[direction], edit
        self._buffer = b""
        self._preface_bytes = HTTP2_PREFACE_BYTES if direction == "requests" else 0
        # For each stream that has had a message: the bytes of it that later DATA frames bring.
        self._remaining: dict[bytes, int] = {}

    def feed(self, chunk: bytes) -> bytes:
        """Returns the bytes to forward."""
        output, self._buffer = (
            chunk[: self._preface_bytes],
            self._buffer + chunk[self._preface_bytes :],
        )
        self._preface_bytes -= len(output)
        while len(self._buffer) >= (end := 9 + int.from_bytes(self._buffer[:3], "big")):
            header, body, self._buffer = self._buffer[:9], self._buffer[9:end], self._buffer[end:]
            output += header + (self._data(header[5:], body) if header[3] == HTTP2_DATA else body)
        return output

    def _data(self, stream: bytes, body: bytes) -> bytes:
        at = self._remaining.get(stream, 0)
        while at < len(body):
            start = at + 5
            at = start + int.from_bytes(body[at + 1 : start], "big")
            # Only Connect has a second message.
            if stream in self._remaining and at <= len(body):
                frame = self._edit(decode(body[start:at], self._fields))
                if frame is not None:
                    body = body[:start] + pad(encode(frame, self._fields), at - start) + body[at:]
            self._remaining[stream] = 0
        if stream in self._remaining:
            self._remaining[stream] = at - len(body)
        return body


class WebSocket:
    """One direction of an HTTP/1.1 connection, which is forwarded unchanged unless it upgrades."""

    def __init__(self, direction: str, edit: Edit) -> None:
        self._edit, self._buffer, self._has_upgraded = edit, b"", False
        self._upgrade = (
            b"GET /carillon.v1.Chat/Connect" if direction == "requests" else b"HTTP/1.1 101"
        )

    def feed(self, chunk: bytes) -> bytes:
        """Returns the bytes to forward."""
        output = b""
        if not self._has_upgraded:
            if not chunk.startswith(self._upgrade):
                return chunk
            head, separator, chunk = chunk.partition(b"\r\n\r\n")
            output, self._has_upgraded = head + separator, True
        self._buffer += chunk
        while len(self._buffer) >= 2 and (frame := self._take_frame()):
            output += frame
        return output

    def _take_frame(self) -> bytes:
        """Follows RFC 6455, section 5.2. Returns nothing while the frame is incomplete."""
        data = self._buffer
        length, mask_bytes = data[1] & 0x7F, (data[1] >> 7) * 4
        length_bytes = {126: 2, 127: 8}.get(length, 0)
        length = int.from_bytes(data[2 : 2 + length_bytes], "big") if length_bytes else length
        start = 2 + length_bytes + mask_bytes
        if len(data) < start + length:
            return b""
        whole, self._buffer = data[: start + length], data[start + length :]
        if data[0] != WEBSOCKET_TEXT:
            return whole
        mask = data[start - mask_bytes : start] or bytes(4)
        text = bytes(byte ^ mask[at % 4] for at, byte in enumerate(whole[start:]))
        if (frame := self._edit(json.loads(text))) is None:
            return whole
        # Clients reject a length that has a shorter form.
        text = json.dumps(frame).encode().ljust(126)
        header = struct.pack(">BBH", WEBSOCKET_TEXT, data[1] & 0x80 | 126, len(text))
        return header + bytes(mask_bytes) + text
