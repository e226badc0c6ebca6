"""Tests the delivery of a node's accesses to the cluster's audit log."""

from pathlib import Path
from typing import Any

import pytest

from common.errors import Unavailable
from common.protocol.access_audit import Access, AccessReport
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from worker.api.access import access_reporter
from worker.api.access.access_reporter import AccessReporter

EXEC = Access(action="exec", kind="container", name="web")
READ = Access(action="read", kind="variables", name="shop")


class FakeManager:
    def __init__(self, *, has_quorum: bool) -> None:
        self.has_quorum = has_quorum
        self.accesses: list[Access] = []

    async def call_any(self, _method: str, _path: str, report: AccessReport) -> bytes:
        if not self.has_quorum:
            raise Unavailable("no quorum")
        self.accesses += [each.access for each in report.accesses]
        return b""


def create_reporter(manager: Any, file: Path) -> AccessReporter:
    return AccessReporter(manager, file)


async def test_access_during_an_outage_is_delivered_after_a_restart(tmp_path: Path) -> None:
    file = tmp_path / "undelivered"
    reporter = create_reporter(FakeManager(has_quorum=False), file)
    async with background_tasks(reporter.run()):
        reporter.record(EXEC, "POST /containers/web/exec")
        await eventually(file.exists)

    manager = FakeManager(has_quorum=True)
    async with background_tasks(create_reporter(manager, file).run()):
        await eventually(lambda: not file.exists())
    assert manager.accesses == [EXEC]


async def test_polling_is_recorded_once_per_interval(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    manager = FakeManager(has_quorum=True)
    reporter = create_reporter(manager, tmp_path / "undelivered")
    for _ in range(100):
        reporter.record_unless_repeated(READ, "GET /values")
    monkeypatch.setattr(access_reporter, "REPEAT_INTERVAL", 0.0)
    reporter.record_unless_repeated(READ, "GET /values")
    reporter.record(EXEC, "POST /containers/web/exec")

    async with background_tasks(reporter.run()):
        await eventually(lambda: EXEC in manager.accesses)
    assert manager.accesses == [READ, READ, EXEC]
