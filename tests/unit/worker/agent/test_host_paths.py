"""Tests a node's report about the host paths that services mount read-only."""

import asyncio
import os
from pathlib import Path
from threading import Event

import pytest

from common.model import NodeDescription
from common.model.slot_pin import PATH_EMPTY, PATH_MISSING, PATH_NON_EMPTY
from common.protocol.wire import Assignments
from worker.agent.volumes import host_paths
from worker.agent.volumes.host_paths import HostPathReporter
from worker.host.bind_sources import create_bind_source, inspect_host_path


def test_states_of_files_and_directories(tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    (tmp_path / "blank").touch()
    (tmp_path / "file").write_text("text")
    (tmp_path / "dangling").symlink_to("absent")
    expected = {
        ".": PATH_NON_EMPTY,
        "file": PATH_NON_EMPTY,
        "empty": PATH_EMPTY,
        "blank": PATH_EMPTY,
        "dangling": PATH_MISSING,
        "file/below": PATH_MISSING,
    }
    assert {name: inspect_host_path(str(tmp_path / name)) for name in expected} == expected


def test_directory_that_shoal_created_is_missing_until_it_has_a_file(tmp_path: Path) -> None:
    path = tmp_path / "etc/site"
    create_bind_source(path, (os.getuid(), os.getgid()))
    assert inspect_host_path(str(path)) == PATH_MISSING

    (path / "index.html").touch()
    assert inspect_host_path(str(path)) == PATH_NON_EMPTY


async def test_hung_path_is_left_out_and_holds_one_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_paths, "CHECK_TIMEOUT", 0.01)
    responds = Event()
    checked = []

    def inspect(path: str) -> str:
        checked.append(path)
        if path == "/nfs":
            responds.wait()
        return PATH_NON_EMPTY

    reporter = HostPathReporter(inspect)
    reporter.set_desired(Assignments(host_paths={"/nfs": True, "/srv": True}), confirmed=True)

    async def check_until(*paths: str) -> None:
        for _ in range(3000):
            await reporter.check_paths()
            if reporter.describe(NodeDescription()).host_paths == dict.fromkeys(paths, PATH_NON_EMPTY):
                return
            await asyncio.sleep(0.01)
        pytest.fail(f"the report never listed {paths}")

    try:
        await check_until("/srv")
        await check_until("/srv")
        assert checked.count("/srv") >= 2
        assert checked.count("/nfs") <= 1
    finally:
        responds.set()
    await check_until("/nfs", "/srv")


async def test_report_covers_images_and_failed_checks_and_is_sent_when_it_changes() -> None:
    changes = []
    reporter = HostPathReporter(lambda path: "", "app:1".__eq__, lambda: changes.append(True))
    keys = dict.fromkeys(("/unreadable", "image:app:1", "image:app:2"), False)
    reporter.set_desired(Assignments(host_paths=keys), confirmed=True)

    await reporter.check_paths()
    await reporter.check_paths()

    description = reporter.describe(NodeDescription())
    assert description.host_paths == {"image:app:1": PATH_NON_EMPTY, "image:app:2": PATH_MISSING}
    assert description.unchecked_host_paths == ["/unreadable"]
    assert len(changes) == 1


async def test_read_only_paths_come_first_in_a_full_report(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_paths, "MAX_REPORT_SIZE", 30)
    reporter = HostPathReporter(lambda path: PATH_NON_EMPTY)
    reporter.set_desired(Assignments(host_paths={"/data": False, "/site": True}), confirmed=True)
    await reporter.check_paths()
    description = reporter.describe(NodeDescription())
    assert [*description.host_paths, *description.unchecked_host_paths] == ["/site"]
