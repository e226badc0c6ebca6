"""Tests what becomes of a removal whose caller is canceled."""

import asyncio
import os
from pathlib import Path

import pytest

from tests.harness.wait import eventually
from worker.images.layout import remove_tree, remove_tree_for_reuse


class PausedRm:
    """Stands in for `rm`, and runs the real one when it is resumed."""

    def __init__(self, directory: Path) -> None:
        self._pid_file = directory / "pid"
        self._resumed = directory / "resumed"
        script = directory / "rm"
        script.write_text(
            f'#!/bin/sh\necho $$ > {self._pid_file}\nuntil [ -e {self._resumed} ]; do sleep 0.01; done\nexec /bin/rm "$@"\n'
        )
        script.chmod(0o755)

    def has_started(self) -> bool:
        return self._pid_file.exists() and bool(self._pid_file.read_text())

    def has_exited(self) -> bool:
        return not Path("/proc", self._pid_file.read_text().strip()).exists()

    def resume(self) -> None:
        self._resumed.touch()


@pytest.fixture
def rm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> PausedRm:
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    return PausedRm(tmp_path)


async def cancel_once_started(removal: asyncio.Task[None], rm: PausedRm) -> None:
    await eventually(rm.has_started)
    removal.cancel()
    await eventually(removal.cancelled)


async def test_removal_continues_without_delaying_its_canceled_caller(rm: PausedRm, tmp_path: Path) -> None:
    tree = tmp_path / "tree"
    tree.mkdir()
    await cancel_once_started(asyncio.create_task(remove_tree(tree)), rm)

    rm.resume()
    await eventually(rm.has_exited)
    assert not tree.exists()


async def test_removal_for_reuse_stops_before_its_canceled_caller_continues(rm: PausedRm, tmp_path: Path) -> None:
    await cancel_once_started(asyncio.create_task(remove_tree_for_reuse(tmp_path / "tree")), rm)
    assert rm.has_exited()
