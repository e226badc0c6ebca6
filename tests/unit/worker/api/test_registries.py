"""Tests errors that occur after the response headers have been sent."""

import errno
import json
from collections.abc import AsyncIterator

import pytest

from common.errors import NotFound
from worker.api.images.registries import stream_with_json_error


@pytest.mark.parametrize(
    ("error", "expected"),
    [(NotFound("no such layer"), "no such layer"), (OSError(errno.ENOSPC, "full", "/x"), "no space left on device")],
)
async def test_late_error_is_appended_to_stream_as_json(error: Exception, expected: str) -> None:
    async def steps() -> AsyncIterator[bytes]:
        yield b"one\n"
        raise error

    first, last = [text async for text in stream_with_json_error(b"", steps())]
    assert first == b"one\n"
    assert expected in json.loads(last)["error"]
