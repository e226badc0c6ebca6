"""Tests the fallback when the next log file cannot be prepared. See also tests/integration/containers/test_logs.py."""

import errno
import os
from pathlib import Path

import pytest

from worker.runtime.log_handoff import LogRotationHandoff


def test_failed_prepare_on_a_full_disk_leaves_no_stale_symlink(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    handoff = LogRotationHandoff(tmp_path / "log", lambda: None)
    assert handoff.try_create_links()
    assert handoff.monitor_log_path.is_symlink()

    def raise_enospc(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "link", raise_enospc)
    assert not handoff.try_create_links()
    assert not handoff.monitor_log_path.is_symlink()
