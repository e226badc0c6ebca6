"""Tests that a removal does not outlive its caller."""

import asyncio
import os
from pathlib import Path

import pytest

from tests.harness.wait import eventually
from worker.images.layout import remove_tree


async def test_canceled_removal_is_stopped_before_its_caller_continues(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pid_file = tmp_path / "pid"
    endless_rm = tmp_path / "rm"
    endless_rm.write_text(f"#!/bin/sh\necho $$ > {pid_file}\nexec sleep 600\n")
    endless_rm.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    removal = asyncio.create_task(remove_tree(tmp_path / "tree"))
    await eventually(lambda: pid_file.exists() and pid_file.read_text())
    removal.cancel()
    await eventually(removal.done)

    assert removal.cancelled()
    assert not Path("/proc", pid_file.read_text().strip()).exists()
