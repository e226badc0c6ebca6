"""A transfer reports every status message, but only the latest byte count of each layer."""

import asyncio

import pytest

from common.errors import NotFound
from worker.images.distribution.progress import TransferProgressReporter, stream_progress


async def test_slow_reader_gets_latest_progress_and_all_statuses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("worker.images.distribution.progress._UPDATE_INTERVAL", 0.0)

    async def report_progress(progress: TransferProgressReporter) -> None:
        progress.report_layer_status("Pulling fs layer", "a")
        for bytes_done in range(5):
            progress.report_bytes("Downloading", "a", bytes_done, 5)
        progress.report_bytes("Downloading", "b", 1, 2)
        progress.report_layer_status("Pull complete", "b")
        progress.report_status("Digest: x")

    messages = [message async for message in stream_progress(report_progress)]
    assert [(m["status"], m.get("progressDetail", {}).get("current")) for m in messages] == [
        ("Pulling fs layer", None),
        ("Downloading", 4),
        ("Pull complete", None),
        ("Digest: x", None),
    ]


async def test_error_follows_queued_messages_and_closing_cancels_the_transfer() -> None:
    async def fails(progress: TransferProgressReporter) -> None:
        progress.report_status("one")
        raise NotFound("gone")

    messages = stream_progress(fails)
    assert (await anext(messages))["status"] == "one"
    with pytest.raises(NotFound, match="gone"):
        await anext(messages)
    finished = asyncio.Event()

    async def endless(progress: TransferProgressReporter) -> None:
        progress.report_status("begun")
        try:
            await asyncio.Event().wait()
        finally:
            finished.set()

    messages = stream_progress(endless)
    await anext(messages)
    await messages.aclose()
    assert finished.is_set()
