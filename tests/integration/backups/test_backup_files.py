"""Tests listing and downloading the files of a backup, with the real restic on one node."""

import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.wait import until

ODD_NAME = 'a "b" \\ <i>\x1b[31m\n*[x] é'
LONG_NAME = "n" * 200
LARGE_SIZE = 48 << 20  # bytes; more than all buffers between restic and the client
MODIFIED = 1_700_000_000


def output_of(shoald: Daemon, *arguments: str | Path) -> str:
    result = shoald.shoal("volume", *map(str, arguments))
    assert result.returncode == 0, result.stderr
    return result.stdout


def error_of(shoald: Daemon, *arguments: str | Path) -> str:
    result = shoald.shoal("volume", *map(str, arguments))
    assert (result.returncode, result.stdout) == (1, ""), result.stderr
    assert "Traceback" not in result.stderr
    return result.stderr


def create_volume(shoald: Daemon, name: str) -> Path:
    return Path(shoald.call_api("/volumes/create", method="POST", body={"Name": name})["Mountpoint"])


def start_download(shoald: Daemon, *arguments: str | Path) -> subprocess.Popen[bytes]:
    shoal = Path(sys.executable).with_name("shoal")
    command = [shoal, "-H", f"unix://{shoald.socket}", "volume", "download", "--from", "spare", *arguments]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def describe_tree(root: Path) -> dict[Path, object]:
    def describe(path: Path) -> object:
        if path.is_symlink():
            return path.readlink()
        return path.stat().st_mode, path.is_file() and path.read_bytes()

    return {path.relative_to(root): describe(path) for path in [root, *root.rglob("*")]}


def find_dumps(volume: str) -> list[str]:
    search = ["pgrep", "-f", f"^restic dump .* /volumes/{volume}/"]
    return subprocess.run(search, capture_output=True, text=True, check=False).stdout.split()


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with daemon() as node:
        output_of(node, "target", "add", "spare", node.directory / "spare")
        yield node


@pytest.fixture(scope="module")
def data(shoald: Daemon) -> Path:
    """Return the directory of a volume with two backups, which differ in the file `note`."""
    root = create_volume(shoald, "data")
    (root / "tree/empty").mkdir(parents=True)
    (root / "tree" / LONG_NAME).mkdir(mode=0o2750)
    (root / "tree" / LONG_NAME / LONG_NAME).write_bytes(os.urandom(200_001))
    (root / "tree" / os.fsdecode(b"not-utf8-\xff")).touch()
    (root / "tree/link").symlink_to(f"/etc/{LONG_NAME}")
    (root / "tree").chmod(0o750)
    (root / ODD_NAME).write_text("odd")
    for text in ("old", "newer"):
        (root / "note").write_text(text)
        (root / "note").chmod(0o640)
        os.utime(root / "note", (MODIFIED, MODIFIED))
        output_of(shoald, "backup", "data", "--to", "spare")
    return root


def test_listing_shows_one_directory_and_escapes_names(shoald: Daemon, data: Path) -> None:
    table = output_of(shoald, "files", "data", "--from", "spare").splitlines()
    assert table[1].endswith('a "b" \\ <i>\\x1b[31m\\n*[x] é')
    assert table[2].split() == ["-rw-r-----", "0:0", "5B", "2023-11-14T22:13:20Z", "note"]
    assert len(table) == 4

    lines = output_of(shoald, "files", "data", "/tree/", "-r", "--format", "json", "--from", "spare").splitlines()
    types = {file["Path"]: file["Type"] for file in map(json.loads, lines)}
    assert types[f"tree/{LONG_NAME}/{LONG_NAME}"] == "file"
    assert (types["tree/link"], len(types)) == ("symlink", 5)
    assert output_of(shoald, "files", "-q", "data", "note", "--from", "spare") == "note\n"


def test_file_comes_from_the_selected_backup(shoald: Daemon, data: Path, tmp_path: Path) -> None:
    note = tmp_path / "note"
    output_of(shoald, "download", "data", "note", tmp_path, "--from", "spare")
    assert (note.read_text(), note.stat().st_mode & 0o777, note.stat().st_mtime) == ("newer", 0o640, MODIFIED)

    first = shoald.call_api("/shoal/v1/volumes/snapshots", "POST", body={"Target": "spare", "Volume": "data"})[0]
    assert "already exists" in error_of(shoald, "download", "data", "note", tmp_path, "--from", "spare")
    for selection in (("--snapshot", first["ID"][:8]), ("--at", first["Time"])):
        note.write_text("local")
        output_of(shoald, "download", "data", "note", note, "--from", "spare", *selection)
        assert note.read_text() == "old"

    output_of(shoald, "download", "data", ODD_NAME, tmp_path, "--from", "spare")
    assert {path.name for path in tmp_path.iterdir()} == {"note", ODD_NAME}


def test_directory_keeps_its_names_links_and_modes(shoald: Daemon, data: Path, tmp_path: Path) -> None:
    output_of(shoald, "download", "data", "tree", tmp_path / "copy", "--from", "spare")
    assert describe_tree(tmp_path / "copy") == describe_tree(data / "tree")

    with start_download(shoald, "data", "tree", "-") as client:
        archive, _ = client.communicate()
    with tarfile.open(fileobj=io.BytesIO(archive)) as members:
        assert members.getnames()[:3] == ["tree", "tree/empty", "tree/link"]


def test_paths_of_a_project_volume_are_those_that_containers_see(shoald: Daemon, tmp_path: Path) -> None:
    root = create_volume(shoald, "shop_path.media")
    (root / "content").mkdir()
    (root / "content/photo").write_text("photo")
    output_of(shoald, "backup", "shop_path.media", "--to", "spare")

    assert output_of(shoald, "files", "-q", "shop_path.media", "--from", "spare") == "photo\n"
    output_of(shoald, "download", "shop_path.media", "/", tmp_path, "--from", "spare")
    assert (tmp_path / "media/photo").read_text() == "photo"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("data", "missing"), "no such file or directory in snapshot"),
        (("data", "note/below"), "no such file or directory in snapshot"),
        (("data", "../other"), "must be a path inside the volume"),
        (("data", "tree/link"), "is a symlink, not a regular file"),
        (("data", "note", "--snapshot", "latest"), "no matching snapshot"),
        (("unknown", "note"), "no matching snapshot"),
    ],
)
def test_bad_request_writes_nothing(
    shoald: Daemon, data: Path, tmp_path: Path, arguments: tuple[str, ...], message: str
) -> None:
    assert message in error_of(shoald, "download", *arguments, tmp_path, "--from", "spare")
    assert not [*tmp_path.iterdir()]


def test_recreated_volume_requires_the_same_choice_as_a_restore(shoald: Daemon, tmp_path: Path) -> None:
    for text in ("lost", "recreated"):
        (create_volume(shoald, "twice") / "note").write_text(text)
        output_of(shoald, "backup", "twice", "--to", "spare")
        output_of(shoald, "rm", "twice")

    restore = error_of(shoald, "restore", "twice", "--from", "spare")
    download = error_of(shoald, "download", "twice", "note", tmp_path, "--from", "spare")
    assert download == restore.replace("restore twice", "download twice note DESTINATION")


def test_selection_follows_changes_that_another_program_makes_to_a_directory(shoald: Daemon, tmp_path: Path) -> None:
    note = create_volume(shoald, "changed") / "note"
    repository = shoald.directory / "changed"
    output_of(shoald, "target", "add", "second", repository)

    def download() -> str:
        output_of(shoald, "download", "changed", "note", tmp_path / "note", "--from", "second")
        return (tmp_path / "note").read_text()

    note.write_text("first")
    output_of(shoald, "backup", "changed", "--to", "second")
    first = {*repository.glob("snapshots/*")}
    note.write_text("second")
    output_of(shoald, "backup", "changed", "--to", "second")
    (second,) = {*repository.glob("snapshots/*")} - first
    assert download() == "second"

    second.rename(repository / "hidden")
    assert download() == "first"
    (repository / "hidden").rename(second)
    assert download() == "second"

    (tmp_path / "key").write_text("wrong")
    assert "wrong key" in error_of(shoald, "files", "changed", "--from", "second", "--key-file", tmp_path / "key")


def test_restic_waits_for_a_slow_client_and_stops_when_it_disconnects(shoald: Daemon) -> None:
    volume = f"large{os.getpid()}"
    (create_volume(shoald, volume) / "file").write_bytes(bytes(LARGE_SIZE))
    output_of(shoald, "backup", volume, "--to", "spare")

    with start_download(shoald, volume, "file", "-") as client:
        assert client.stdout.read(4) == b"file"
        output_of(shoald, "files", volume, "--from", "spare")  # takes longer than an unhindered dump
        assert find_dumps(volume)
        client.kill()
    until(lambda: not find_dumps(volume), "restic has stopped")


def test_damaged_backup_fails_and_leaves_nothing(shoald: Daemon, tmp_path: Path) -> None:
    root = create_volume(shoald, "damaged")
    repository = shoald.directory / "damaged"
    (root / "a-intact").write_text("intact")
    output_of(shoald, "backup", "damaged", "--to", repository)
    old_packs = {*repository.glob("data/*/*")}
    (root / "b-lost").write_bytes(os.urandom(1 << 20))
    output_of(shoald, "backup", "damaged", "--to", repository)
    pack = max({*repository.glob("data/*/*")} - old_packs, key=lambda path: path.stat().st_size)
    pack.write_bytes(bytes(pack.stat().st_size))
    shutil.rmtree(shoald.root / "backups/cache")

    (tmp_path / "kept").write_text("kept")
    for path, destination in (("b-lost", "kept"), (".", "tree"), (".", ".")):
        error = error_of(shoald, "download", "damaged", path, tmp_path / destination, "--from", repository)
        assert "the download failed: restic exited" in error
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"kept": "kept"}

    url = f"http://node/shoal/v1/volumes/download?volume=damaged&path=b-lost&target={repository}"
    browser = subprocess.run(["curl", "-fs", "--unix-socket", shoald.socket, url], capture_output=True, check=False)
    assert browser.returncode in (18, 56)  # a partial response, or a reset connection
