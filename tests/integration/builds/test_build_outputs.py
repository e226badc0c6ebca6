"""Tests the flags with which `shoal build` pushes an image or writes its files."""

import io
import os
import tarfile
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon
from tests.harness.registry import docker_registry


@pytest.fixture
def context(tmp_path: Path) -> Path:
    directory = tmp_path / "context"
    (directory / "files/bin").mkdir(parents=True)
    (directory / "files/bin/tool").write_text("tool" * 200_000)
    (directory / "files/bin/tool").chmod(0o750)
    (directory / "files/hard").hardlink_to(directory / "files/bin/tool")
    (directory / "files/soft").symlink_to("bin/tool")
    (directory / "Dockerfile").write_text("FROM scratch\nCOPY files /\n")
    return directory


def _build(shoald: Daemon, context: Path, flags: str) -> str:
    result = shoald.shoal("build", *flags.split(), str(context))
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_directory_output_keeps_other_files_and_sets_no_tag(shoald: Daemon, context: Path, tmp_path: Path) -> None:
    _build(shoald, context, f"-t localhost/exported -o {tmp_path}")

    assert sorted(os.listdir(tmp_path)) == ["bin", "context", "hard", "soft"]
    assert (tmp_path / "soft").read_text() == "tool" * 200_000
    assert (tmp_path / "hard").stat().st_mode & 0o777 == 0o750
    assert shoald.status("/images/localhost/exported/json", "GET") == 404


def test_archive_outputs_combine_with_load(shoald: Daemon, context: Path, tmp_path: Path) -> None:
    archive = tmp_path / "new/files.tar"
    stdout = _build(shoald, context, f"-q --load -t localhost/loaded -o - -o type=tar,dest={archive}")

    assert stdout.encode() == archive.read_bytes()
    with tarfile.open(fileobj=io.BytesIO(stdout.encode())) as tar:
        assert tar.getnames() == ["bin", "bin/tool", "hard", "soft"]
    assert shoald.status("/images/localhost/loaded/json", "GET") == 200


def test_failed_build_keeps_previous_output(shoald: Daemon, context: Path, tmp_path: Path) -> None:
    (context / "Dockerfile").write_text("FROM scratch\nCOPY absent /\n")
    (tmp_path / "files.tar").write_text("previous")

    assert shoald.shoal("build", "-o", f"type=tar,dest={tmp_path}/files.tar", str(context)).returncode == 1
    assert (tmp_path / "files.tar").read_text() == "previous"


def test_push_sends_only_the_tags_of_its_build(shoald: Daemon, context: Path) -> None:
    name = "127.0.0.1:5001/web"
    with docker_registry(shoald, 5001) as data:
        _build(shoald, context, f"--load --cache-to=inline -t {name}:local")
        assert _build(shoald, context, f"--push --cache-to type=inline --provenance=false -t {name} -t {name}:1") == ""
        _build(shoald, context, f"-o type=image,name={name}:2,push=true")
        _build(shoald, context, f"-o type=registry,name={name}:overridden -t {name}:3")

        tags = os.listdir(data / "docker/registry/v2/repositories/web/_manifests/tags")
    assert sorted(tags) == ["1", "2", "3", "latest"]


@pytest.mark.parametrize(
    ("flag", "message"),
    [
        ("--push", "pass --tag"),
        ("--provenance=mode=max", "use --provenance=false"),
        ("--cache-to=type=gha", "use type=inline"),
        ("--output=type=oci", "use type=local"),
        ("--output=type=docker,dest=image.tar", "shoal save"),
        ("--output=type=local", "requires dest"),
        ("--output=type=tar,dest=.", "is a directory"),
    ],
)
def test_unsupported_value_names_the_next_step(shoald: Daemon, context: Path, flag: str, message: str) -> None:
    result = shoald.shoal("build", flag, str(context))
    assert result.returncode
    assert message in result.stderr
