"""Tests that a removal does not outlive its caller."""

import asyncio
import os
from pathlib import Path

import pytest

from tests.harness.wait import eventually
from worker.images.layout import remove_tree


async def test_canceled_removal_finishes_before_its_caller_continues(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tree = tmp_path / "tree"
    tree.mkdir()
    started = tmp_path / "started"
    released = tmp_path / "released"
    slow_rm = tmp_path / "rm"
    slow_rm.write_text(f'#!/bin/sh\ntouch {started}\nuntil [ -e {released} ]; do sleep 0.01; done\nexec /bin/rm "$@"\n')
    slow_rm.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    removal = asyncio.create_task(remove_tree(tree))
    await eventually(started.exists)
    removal.cancel()
    await asyncio.wait([removal], timeout=0.05)
    was_waiting = not removal.done()
    released.touch()

    with pytest.raises(asyncio.CancelledError):
        await removal
    assert was_waiting
    assert not tree.exists()
