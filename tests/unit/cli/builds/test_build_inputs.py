"""Tests what a Dockerfile is found to refer to, and which changes alter the digest of a service's build inputs."""

import io
import os
import shutil
import tarfile
from pathlib import Path

import pytest

from cli.build.context_tree import scan_contexts
from cli.build.directory import TAR_END, BuildContextDirectory
from cli.build.dockerfile_scan import may_download, scan_dockerfile
from cli.compose.find import ComposeProjectOptions, load_compose_project
from cli.stack.build.checkout_digest import digest_build_inputs
from cli.stack.build.config import ServiceImageBuild, plan_builds
from cli.stack.build.inputs import BuildInputs

COMPOSE_FILE = """
name: shop
services:
  base: {build: {context: base, args: {MODE: fast}}, image: shop-base}
  web: {build: .}
"""
FILES = {
    "compose.yaml": COMPOSE_FILE,
    "base/Dockerfile": "FROM busybox\nCOPY . /base\n",
    "Dockerfile": "FROM shop-base\nCOPY src *.txt /app/\n",
    ".dockerignore": "src/*.log\n",
    "src/main.py": "print()",
    "notes.txt": "one",
}


def write_files(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    directory = tmp_path / "shop"
    write_files(directory, FILES)
    monkeypatch.chdir(directory)
    return directory


def load_builds() -> dict[str, ServiceImageBuild]:
    return plan_builds(load_compose_project(ComposeProjectOptions(), {}))


def current_digests() -> dict[str, str]:
    return digest_build_inputs(load_builds())


@pytest.mark.parametrize(
    ("text", "images", "paths"),
    [
        ("FROM a AS one\nfrom one\nCOPY --from=one /x /y\nCOPY --from=b /x /y", ["a", "b"], []),
        ("ARG BASE=a\nARG TAG=1\nFROM --platform=linux/arm64 ${BASE}:$TAG", ["a:2"], []),
        ('FROM a\nCOPY --chown=1 ./x/ \\\n# note\n  /y /z/\nADD ["a b", "/"]', ["a"], ["x", "y", "a b"]),
        ("FROM a\nCOPY $DIRECTORY /", ["a"], ["."]),
        ("FROM a\nRUN --mount=target=/s --mount=type=bind,src=x,target=/x true", ["a"], [".", "x"]),
        ("FROM a\nRUN --mount=type=cache,target=/c --mount=from=b,target=/b true", ["a", "b"], []),
        ("FROM a\nONBUILD COPY x /", ["a"], ["x"]),
        ("# escape=`\nFROM a", ["a"], ["."]),
        ("FROM\nCOPY [\nRUN --mount", [], []),
    ],
)
def test_scan_finds_images_and_paths(text: str, images: list[str], paths: list[str]) -> None:
    assert scan_dockerfile(text, {"TAG": "2"}) == (images, paths)


@pytest.mark.parametrize(
    ("files", "changed"),
    [
        ({"src/main.py": "print(1)"}, ["web"]),
        ({"src/new/empty.py": ""}, ["web"]),
        ({"notes.txt": "two"}, ["web"]),
        ({"Dockerfile": FILES["Dockerfile"] + "USER 1\n"}, ["web"]),
        ({"base/file": "new"}, ["base", "web"]),
        ({"compose.yaml": COMPOSE_FILE.replace("fast", "slow")}, ["base", "web"]),
        ({"src/debug.log": "ignored", ".env": "A=1", "README.md": "not copied"}, []),
    ],
)
def test_digest_changes_only_with_the_inputs(project: Path, files: dict[str, str], changed: list[str]) -> None:
    before = current_digests()
    write_files(project, files)
    assert [name for name, digest in current_digests().items() if digest != before[name]] == changed


def test_another_checkout_has_the_same_digest(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    before = current_digests()
    checkout = shutil.copytree(project, project.parent / "other")
    os.utime(checkout / "notes.txt", (0, 0))
    (checkout / "notes.txt").chmod(0o664)
    monkeypatch.chdir(checkout)
    assert current_digests() == before

    (checkout / "notes.txt").chmod(0o755)
    assert current_digests()["web"] != before["web"]


def test_target_of_a_copied_link_is_an_input(project: Path) -> None:
    write_files(project, {"elsewhere/file": "one"})
    (project / "link.txt").symlink_to("elsewhere/file")
    before = current_digests()
    write_files(project, {"elsewhere/file": "two"})
    assert current_digests()["web"] != before["web"]


def test_unreadable_inputs_have_no_digest(project: Path) -> None:
    (project / "Dockerfile").unlink()
    assert current_digests()["web"] == ""


def test_base_image_of_another_service_is_built_first_and_used(project: Path) -> None:
    builds = load_builds()
    assert [*builds] == ["base", "web"]
    assert builds["web"].services_used_as_contexts == {"shop-base": "base"}


def test_service_may_extend_the_published_image_of_its_own_name(project: Path) -> None:
    service = "{image: postgres, build: {dockerfile_inline: FROM postgres}}"
    write_files(project, {"compose.yaml": f"services: {{a: {service}, b: {service}}}"})
    assert [build.sources.contexts for build in load_builds().values()] == [{}, {}]


def test_excluded_parent_keeps_its_mode_without_changing_the_record(project: Path) -> None:
    def create_record() -> str:
        return BuildInputs(load_compose_project(ComposeProjectOptions(), {}), load_builds()).create_files_record("web")

    write_files(project, {".dockerignore": "*\n!src/main.py\n"})
    before = create_record()
    (project / "src").chmod(0o750)

    directory = BuildContextDirectory(str(project))
    with tarfile.open(fileobj=io.BytesIO(b"".join([*directory.tar_members(), TAR_END]))) as archive:
        assert archive.getmember("src").mode == 0o750
    modes = {entry.name: entry.mode & 0o777 for entry in scan_contexts(directory, {}).files.entries}
    assert modes["context/src"] == 0o750
    assert create_record() == before


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('ADD "https://example.com/$VERSION/tool" /', True),
        ("ADD git@example.com:tool.git /", True),
        ("ARG GIVEN=local\nADD ${GIVEN}/tool /", True),
        ("ENV URL=https://example.com\nADD $URL/tool /", True),
        ("ADD $FROM_BASE_IMAGE /", True),
        ("ARG JAR=app.jar\nFROM a\nARG JAR\nADD $JAR dist/$TARGETARCH $HOME", False),
        ("COPY $UNKNOWN /", False),
    ],
)
def test_download_is_found_despite_quotes_and_variables(text: str, expected: bool) -> None:
    assert may_download(text, {"GIVEN": "https://example.com"}) == expected
