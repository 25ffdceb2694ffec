"""The files that scenarios send."""

import random
import struct
import zlib

FILE_BYTES = 200_000
IMAGE_PIXELS = 64


def content(mime_type: str, seed: str) -> bytes:
    """Returns a valid picture for `image/png`, else random bytes."""
    chance = random.Random(seed)
    if mime_type != "image/png":
        return chance.randbytes(FILE_BYTES)

    def chunk(kind: bytes, data: bytes) -> bytes:
        return (
            struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))
        )

    # 8 bits for each of red, green and blue. A line starts with its filter.
    header = struct.pack(">IIBBBBB", IMAGE_PIXELS, IMAGE_PIXELS, 8, 2, 0, 0, 0)
    lines = b"".join(b"\0" + chance.randbytes(3 * IMAGE_PIXELS) for _ in range(IMAGE_PIXELS))
    chunks = chunk(b"IHDR", header) + chunk(b"IDAT", zlib.compress(lines)) + chunk(b"IEND", b"")
    return b"\x89PNG\r\n\x1a\n" + chunks
