"""Tests what the `-v` options of `shoal compose run` refer to, and how files are copied back."""

import io
import tarfile
from pathlib import Path

import pytest

from cli.api.errors import CliError
from cli.compose.find import ComposeProjectOptions, load_compose_project
from cli.copy.paths import CopyDestination
from cli.copy.unpack import extract_tar
from cli.stack.run.files import CopiedPath
from cli.stack.run.mounts import RunMounts

COMPOSE = """
name: shop
services:
  web: {image: app, volumes: [./media:/media, ./static:/static:ro, cache:/app/cache]}
  db: {image: db, volumes: [./postgres:/data]}
volumes: {cache: {}}
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    monkeypatch.chdir(tmp_path)


def resolve(*options: str, runs_here: bool = False) -> RunMounts:
    mounts = RunMounts(load_compose_project(ComposeProjectOptions()), "web", runs_here=runs_here)
    mounts.add_all(options)
    return mounts


def sources(mounts: RunMounts) -> dict[str, str | None]:
    return {mount["target"]: mount.get("source") for mount in mounts.mounts}


@pytest.mark.parametrize("name", ["backups", "static", "../elsewhere"])
def test_directory_is_copied_into_an_anonymous_volume(name: str, tmp_path: Path) -> None:
    mounts = resolve(f"./{name}:/backup")
    assert sources(mounts)["/backup"] is None
    assert mounts.copies == [CopiedPath(str((tmp_path / name).resolve()), "/backup", True, True)]


def test_directory_is_mounted_if_the_command_runs_on_this_machine(tmp_path: Path) -> None:
    mounts = resolve("./backups:/backup", runs_here=True)
    assert sources(mounts)["/backup"] == str(tmp_path / "backups")
    assert not mounts.copies


@pytest.mark.parametrize("relative", ["postgres", "postgres/wal"])
def test_path_that_the_file_mounts_refers_to_the_same_data(relative: str, tmp_path: Path) -> None:
    mounts = resolve(f"{tmp_path}/{relative}:/source")
    assert sources(mounts)["/source"] == f"./{relative}"
    assert not mounts.copies
    assert "data of service db in the cluster" in mounts.notes[0]


def test_copy_leaves_out_data_and_nested_mounts() -> None:
    mounts = resolve(".:/app")
    assert mounts.copies[0].excluded == {"media", "postgres", "cache"}
    assert sources(mounts)["/app/media"] == "./media"
    assert "/app/postgres is left out" in mounts.notes[0]


@pytest.mark.parametrize("source", ["/", "/etc", "/var/run/docker.sock", "/mnt/only-on-the-server"])
def test_system_or_missing_path_is_mounted_from_the_node(source: str) -> None:
    mounts = resolve(f"{source}:/host")
    assert sources(mounts)["/host"] == source
    assert not mounts.copies
    assert "mounted from the node" in mounts.notes[0]


def test_undeclared_volume_has_its_literal_name() -> None:
    mounts = resolve("spare:/media", "shop_cache:/full", "cache:/short")
    assert mounts.volumes["spare"] == {"name": "spare", "x-shoal": {"replaces": "/media"}}
    assert [mount["source"] for mount in mounts.mounts if mount["target"] == "/media"] == ["spare"]
    assert sources(mounts)["/full"] == sources(mounts)["/short"] == "cache"


def test_file_is_never_copied_into_the_data_of_the_service() -> None:
    with pytest.raises(CliError, match="inside the mount /app/cache"):
        resolve("./compose.yaml:/app/cache/file")


def test_interrupted_download_keeps_the_existing_file(tmp_path: Path) -> None:
    (backups := tmp_path / "backups").mkdir()
    (backups / "dump").write_text("old")
    member = tarfile.TarInfo("backup/dump")
    member.size = 100_000
    truncated = io.BytesIO(member.tobuf() + bytes(50_000))

    with pytest.raises(CliError, match="invalid archive"):
        extract_tar(iter(truncated), CopyDestination(str(backups), ""))
    assert {path.name: path.read_text() for path in backups.iterdir()} == {"dump": "old"}
