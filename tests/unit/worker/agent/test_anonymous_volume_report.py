"""Tests what a node reports about the anonymous volumes of its tasks."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec

from common.model import NodeDescription
from worker.agent.volumes.anonymous_volume_report import MAX_REPORT_SIZE, AnonymousVolumeReporter
from worker.agent.volumes.anonymous_volumes import SLOT_LABEL, VERSION_LABEL
from worker.engine.container.container import SERVICE_NAME_LABEL
from worker.engine.spec.mounts import MOUNT_PATH_LABEL


class FakeVolumes:
    def __init__(self) -> None:
        self.volumes: tuple[Any, ...] = ()
        self.populated: set[str] = set()
        self.directory = Path(__file__).parent  # of every populated volume

    def add(self, name: str, slot: str | None) -> None:
        labels = {SLOT_LABEL: f"id.{slot}", VERSION_LABEL: "3", SERVICE_NAME_LABEL: "db", MOUNT_PATH_LABEL: "/data"}
        self.volumes += (SimpleNamespace(name=name, created_at=name, labels=labels if slot else None),)

    def list(self) -> tuple[Any, ...]:
        return self.volumes

    def get(self, name: str) -> Any:
        return SimpleNamespace(options=None, mountpoint=str(self.directory))

    def is_empty(self, name: str) -> bool:
        return name not in self.populated


def report(volumes: Any) -> Any:
    return AnonymousVolumeReporter(volumes, lambda name: ()).describe(NodeDescription()).anonymous_volumes


def test_only_volumes_of_numbered_slots_are_reported() -> None:
    volumes = FakeVolumes()
    for name, slot in (("a", "1"), ("b", "2"), ("named", None), ("global", "node1"), ("forged", "9" * 30)):
        volumes.add(name, slot)
    volumes.populated.add("a")
    assert msgspec.to_builtins(report(volumes)) == [
        ["id", "db", 1, 3, "/data", True],
        ["id", "db", 2, 3, "/data", False],
    ]


def test_volumes_with_data_are_kept_in_a_full_report() -> None:
    volumes = FakeVolumes()
    for number in range(1, 3000):
        volumes.add(f"{number:04}", str(number))
    volumes.populated.add("0001")
    reported = report(volumes)
    assert (reported[0].slot, reported[0].has_data) == (1, True)
    assert len(msgspec.msgpack.encode(reported)) <= MAX_REPORT_SIZE


def test_refresh_reports_only_changes_of_anonymous_volumes() -> None:
    volumes: Any = FakeVolumes()
    reporter = AnonymousVolumeReporter(volumes, lambda name: ())
    volumes.add("named", None)
    assert not reporter.refresh()
    volumes.add("a", "1")
    assert (reporter.refresh(), reporter.refresh()) == (True, False)


def test_volume_in_use_is_named_instead_of_a_newer_one() -> None:
    volumes: Any = FakeVolumes()
    volumes.add("a", "1")
    volumes.add("b", "1")  # left by a failed update
    running: Any = SimpleNamespace(running=True, state=SimpleNamespace(finished_at=None))
    reporter = AnonymousVolumeReporter(volumes, lambda name: [running] if name == "a" else [])
    assert [*reporter.describe(NodeDescription()).current_anonymous_volumes] == ["a"]


def test_directories_alone_are_not_data(tmp_path: Path) -> None:
    volumes = FakeVolumes()
    volumes.add("a", "1")
    volumes.populated.add("a")
    volumes.directory = tmp_path
    (tmp_path / "18/docker").mkdir(parents=True)
    assert not report(volumes)[0].has_data

    (tmp_path / "18/docker/table").touch()
    assert report(volumes)[0].has_data
