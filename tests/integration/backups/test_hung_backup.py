"""Tests scheduled backups with restic against a REST server that leaves one upload unanswered."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Any, cast

import pytest
from aiohttp import web

from common.aio import duties
from common.model import SECOND, BackupSchedule, Target, VolumePlacement, VolumePlacementSpec
from common.settings import DaemonSettings
from tests.harness.serving import background_tasks
from tests.harness.storage import create_backup_operations
from tests.harness.wait import eventually
from worker.host.events import EventBus
from worker.storage.backups import timing
from worker.storage.backups.scheduler import BackupScheduler
from worker.volumes.local import LocalVolumeStore

STALL_LIMIT = 3.0  # seconds, in which restic prints several status lines
BACKUP_TIMEOUT = 240  # seconds; each run of restic derives the key again


class HangingRestServer:
    """Keeps a restic repository in memory. The first upload of data gets no response."""

    def __init__(self) -> None:
        self.url = ""
        self.files: dict[str, bytes] = {}
        self.is_holding = False
        self.has_held = False
        self.holds_all_data = False
        self.overlapping_runs = 0

    def list(self, directory: str) -> list[str]:
        return [path for path in self.files if path.startswith(directory)]

    async def handle(self, request: web.Request) -> web.Response:
        path = request.path
        self.overlapping_runs += self.is_holding and path == "/config"
        if request.method == "POST":
            await self._receive(path, await request.read())
        elif request.method == "DELETE":
            self.files.pop(path, None)
        elif path.endswith("/"):
            return web.json_response([name.removeprefix(path) for name in self.list(path)])
        elif path in self.files:
            return web.Response(body=self.files[path][request.http_range])
        else:
            raise web.HTTPNotFound
        return web.Response()

    async def _receive(self, path: str, body: bytes) -> None:
        if path.startswith("/data/") and (self.holds_all_data or not self.has_held):
            self.has_held = self.is_holding = True
            try:
                await asyncio.Future()
            finally:
                self.is_holding = False  # restic has closed the connection
        self.files[path] = body


@pytest.fixture
async def server() -> AsyncIterator[HangingRestServer]:
    server = HangingRestServer()
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", server.handle)
    runner = web.AppRunner(app, handler_cancellation=True)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    server.url = f"rest:http://127.0.0.1:{runner.addresses[0][1]}/"
    yield server
    await runner.cleanup()


def shorten_limit_during_hang(server: HangingRestServer, patch: pytest.MonkeyPatch) -> None:
    """Apply a short limit, but only while the upload hangs, so that a slow machine causes no other cancellation."""
    check_progress = duties._Attempt._check_progress

    def check(attempt: Any) -> None:
        attempt.has_progressed |= not server.is_holding
        check_progress(attempt)

    patch.setattr(duties._Attempt, "_check_progress", check)
    patch.setattr(duties, "CHECK_INTERVAL", 0.25)
    patch.setattr(duties.DutyLedger, "stall_limit", lambda *_: STALL_LIMIT)


async def test_backup_with_an_unanswered_upload_is_canceled_and_repeated(
    server: HangingRestServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ledger = duties.start_duty_ledger()
    shorten_limit_during_hang(server, monkeypatch)
    monkeypatch.setattr(timing, "MIN_RETRY_DELAY", 0.1)
    settings = DaemonSettings(root=tmp_path / "root", state=tmp_path / "state")
    volumes = LocalVolumeStore(settings, EventBus())
    await volumes.load_and_recover()
    await volumes.create("data")
    Path(volumes.get("data").mountpoint, "rows").write_bytes(os.urandom(100_000))

    schedule = BackupSchedule(to="offsite", every=3600 * SECOND)
    placement = VolumePlacement(id="data", spec=VolumePlacementSpec(name="data", backup=schedule), primary="a")
    volumes.record_epoch("data", placement.epoch)
    volumes.ensure_identity("data")
    backups = create_backup_operations(settings, volumes, cast(Any, None), placement.primary)
    scheduler = BackupScheduler(backups, tmp_path / "plans", lambda: placement.primary, volumes.epochs)
    target = Target(name="offsite", repository=server.url, key="k")
    scheduler.set_desired({placement.id: placement}, {"offsite": target})

    def status() -> timing.BackupStatus:
        return scheduler.active_plans()["data"].status

    async with background_tasks(scheduler.run()):
        await eventually(lambda: status().error, timeout=BACKUP_TIMEOUT)
        assert "the volume backup made no progress" in status().error
        assert [each.subject for each in ledger.list_overdue()] == ["data"]

        await eventually(lambda: status().last_success_at, timeout=BACKUP_TIMEOUT)
    assert (status().error, ledger.list_overdue()) == ("", [])
    assert len(server.list("/snapshots/")) == 1
    assert (server.list("/locks/"), server.overlapping_runs) == ([], 0)
    assert not [*volumes.replicas_dir.parent.glob(".backup-*")]
    await volumes.close()


async def test_progress_of_an_unanswered_upload_stays_low(server: HangingRestServer, tmp_path: Path) -> None:
    settings = DaemonSettings(root=tmp_path / "root", state=tmp_path / "state")
    volumes = LocalVolumeStore(settings, EventBus())
    await volumes.load_and_recover()
    Path((await volumes.create("data")).mountpoint, "rows").write_bytes(os.urandom(400_000))
    backups = create_backup_operations(settings, volumes, cast(Any, None), "a")

    server.holds_all_data = True
    percents = []
    backup = backups.back_up("data", Target(name="offsite", repository=server.url, key="k"))
    async with asyncio.timeout(BACKUP_TIMEOUT), aclosing(backup) as messages:
        async for _ in messages:
            if server.is_holding:
                percents.append(backups.in_progress["data"].percent)
            if len(percents) == 4:
                break
    assert percents[-1] == 0
    await volumes.close()
