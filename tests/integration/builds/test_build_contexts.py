"""Checks that build contexts cached by the daemon never serve stale files, with `shoal build` and with buildx."""

import os
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from common.protocol.context_transfer import encode_transfer_record
from tests.harness.builds import BuildClient
from tests.harness.daemon import REPO, Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.plugins import DockerCli, requires_plugin
from tests.harness.wait import until

Build = Callable[..., str]
_LIST_FILES_SCRIPT = "cd /c; for f in $(find d -type f -o -type l | sort); do echo $f $(stat -c '%a %h' $f) $(readlink $f || cat $f); done"


@pytest.fixture
def context(tmp_path: Path) -> Path:
    """Return a context with enough files to be sent incrementally instead of as an archive."""
    root = tmp_path / f"context-{os.urandom(4).hex()}"
    for directory in ("d", "many"):
        (root / directory).mkdir(parents=True)
    for number in range(250):
        (root / f"many/{number}").write_text(str(number))
    (root / "Dockerfile").write_text("FROM busybox\nCOPY . /c\n")
    for name in "ab":
        _write(root / "d" / name, name * 3)
    return root


@pytest.fixture(params=["shoal", pytest.param("buildx", marks=requires_plugin("buildx"))])
def build(request: pytest.FixtureRequest, shoald: Daemon, context: Path, tmp_path: Path) -> Build:
    run = shoald.shoal if request.param == "shoal" else DockerCli(shoald, tmp_path).run

    def build(*flags: str) -> str:
        result = run("build", "-q", *flags, str(context))
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    return build


def _write(path: Path, text: str) -> None:
    """Write a file with a fixed mode and mtime."""
    path.write_text(text)
    path.chmod(0o644)
    os.utime(path, ns=(1_700_000_000_500_000_000,) * 2)


def _run_script(shoald: Daemon, image: str, script: str = _LIST_FILES_SCRIPT) -> list[str]:
    return shoald.docker("run", "--rm", "--network", "none", image, "sh", "-c", script).splitlines()


def test_rebuild_detects_every_kind_of_file_change(shoald: Daemon, build: Build, context: Path) -> None:
    d, first = context / "d", build()
    assert build() == first
    for old, new in (("a", "c"), ("b", "a"), ("c", "b")):
        (d / old).rename(d / new)
    assert _run_script(shoald, build()) == ["d/a 644 1 bbb", "d/b 644 1 aaa"]
    (d / "a").chmod(0o755)
    os.link(d / "b", d / "hard")
    (d / "soft").symlink_to("a")
    assert _run_script(shoald, build()) == ["d/a 755 1 bbb", "d/b 644 2 aaa", "d/hard 644 2 aaa", "d/soft 777 1 a"]
    (d / "hard").write_text("new")
    (context / ".dockerignore").write_text("d/[bs]*\nDockerfile\n")
    assert _run_script(shoald, build(), f"{_LIST_FILES_SCRIPT}; ls") == [
        "d/a 755 1 bbb",
        "d/hard 644 1 new",
        "d",
        "many",
    ]
    for path in (context / ".dockerignore", *d.iterdir()):
        path.unlink()
    for name in "ab":
        _write(d / name, name * 3)
    assert build() == first


def test_mounted_context_is_keyed_by_content(shoald: Daemon, build: Build, context: Path) -> None:
    (context / "Dockerfile").write_text(
        "FROM busybox\nRUN --mount=target=/m,rw cp /m/d/a /a && echo x > /m/d/b\nCOPY d/b /\n"
    )
    first = build()
    os.utime(context / "d/a")
    assert build() == first
    (context / "d/a").write_text("new")
    assert _run_script(shoald, build(), "cat /a /b") == ["newbbb"]


def test_cached_context_supports_concurrent_builds_and_prune(shoald: Daemon, build: Build, context: Path) -> None:
    with ThreadPoolExecutor() as pool:
        assert len({*pool.map(lambda _: build(), range(3))}) == 1
        (context / "d/a").write_text("new")
        (image,) = {*pool.map(lambda _: build(), range(2))}
    assert _run_script(shoald, image, "cat /c/d/a") == ["new"]

    def sizes() -> list[int]:
        rows = shoald.call_api("/system/df", type="build-cache")["BuildCache"] or []
        return [row["Size"] for row in rows if context.name in row["Description"]]

    until(lambda: sizes() and min(sizes()) > 600, "the cached contexts report their sizes")
    until(lambda: shoald.call_api("/build/prune", "POST") and not sizes(), "the cached contexts are pruned")
    assert build() == image


def test_rejected_transfer_leaves_no_mirror(shoald: Daemon, tmp_path: Path) -> None:
    (tmp_path / "body").write_bytes(encode_transfer_record(b"FROM scratch") + b"\0\0\0\x09")
    assert "complete" in shoald.curl("/shoal/v1/content/build?tree=refused", "--data-binary", f"@{tmp_path}/body")
    until(
        lambda: "directory: refused" not in str(shoald.call_api("/system/df", type="build-cache")["BuildCache"]),
        "the mirror is removed",
    )


def test_shoal_build_detects_change_with_unchanged_mtime(shoald: Daemon, context: Path) -> None:
    for text in ("one", "two"):
        _write(context / "d/a", text)
        assert _run_script(shoald, shoald.shoal("build", "-q", str(context)).stdout.strip(), "cat /c/d/a") == [text]


def test_incremental_and_archive_transfers_give_the_same_image(shoald: Daemon, context: Path, tmp_path: Path) -> None:
    (tmp_path / "Elsewhere").write_text("FROM scratch\nCOPY . /\n")
    (context / ".dockerignore").write_text("d\n!d/a\n")
    results = (
        shoald.shoal("build", "-q", "-f", str(tmp_path / "Elsewhere"), *flags, str(context))
        for flags in ([], ["--compress"])
    )
    listed, packed = (result.stdout for result in results)
    assert listed == packed != ""


def test_non_utf8_file_names(shoald: Daemon, context: Path) -> None:
    (context / "d/caf\udce9").write_text("content")
    result = shoald.shoal("build", "-q", str(context.rename(context.with_name("caf\udce9"))))
    assert _run_script(shoald, result.stdout.strip(), "cat /c/d/caf?") == ["content"]


def test_cached_context_recovers_from_crash_during_transfer(context: Path) -> None:
    with daemon() as shoald:
        shoald.docker("load", "-i", str(busybox_archive()))
        first = shoald.shoal("build", "-q", str(context)).stdout
        (context / "d/a").rename(context / "away")
        with (context / "d/large").open("wb") as file:
            file.truncate(512 << 20)
        command = [sys.executable, "-m", "shoal", "-H", shoald.url, "build", "-q", str(context)]
        with subprocess.Popen(command, cwd=REPO, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as client:
            until(lambda: any(shoald.root.glob("build/caches/*/data/incoming")), "the transfer has started")
            shoald.kill()
        assert client.returncode
        (context / "d/large").unlink()
        (context / "away").rename(context / "d/a")
        shoald.start()
        assert shoald.shoal("build", "-q", str(context)).stdout == first != ""


@requires_plugin("buildx")
def test_buildx_sends_only_files_that_the_dockerfile_reads(shoald: Daemon, context: Path, tmp_path: Path) -> None:
    """The rest of the context is sent only for symlinks and a base image's ONBUILD triggers."""
    buildx = DockerCli(shoald, tmp_path)

    def built(dockerfile: str, *flags: str) -> str:
        (context / "Dockerfile").write_text(dockerfile)
        result = buildx.run("build", "-q", *flags, str(context))
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    (context / "d/unread").touch()
    (context / "link").symlink_to("d")
    (context / ".dockerignore").write_text("many/1?\n!many/11\n")
    image = built("FROM busybox\nCOPY d/a many/1? *ignore /c/\n")
    assert _run_script(shoald, image, "ls -A /c") == [".dockerignore", "11", "a"]
    assert not any(shoald.root.glob("build/caches/*/data/files/d/unread"))
    assert _run_script(shoald, built("FROM busybox\nCOPY link/a link/b /c/\n"), "cat /c/*") == ["aaabbb"]
    built("FROM busybox\nONBUILD COPY d/b /c/\n", "-t", "with-trigger")
    for lines, expected in (("", "bbb"), ("COPY d/a /c/\n", "aaabbb")):
        assert _run_script(shoald, built(f"FROM with-trigger\n{lines}"), "cat /c/*") == [expected]


@pytest.mark.parametrize("size", [10, 2 << 20], ids=["small", "large"])
def test_repeated_context_archive_builds_correctly(shoald: Daemon, size: int) -> None:
    """A repeated archive still supplies files to two uncached stages, and a change in its last file is detected."""
    dockerfile = "FROM busybox AS one\nCOPY z /one\nFROM busybox\nCOPY z /two\nCOPY --from=one /one /\n"
    with closing(BuildClient(shoald)) as builds:
        files = {"padding": bytes(size), "z": b"1"}
        first = builds.build(dockerfile, files)
        assert builds.build(dockerfile, files).id == first.id
        assert builds.run(builds.build(dockerfile, files, nocache=True), "cat /one /two") == "11"
        assert builds.run(builds.build(dockerfile, files | {"z": b"2"}), "cat /one /two") == "22"


@pytest.mark.parametrize(
    ("query", "body", "message"),
    [
        ("", b"", "missing required parameter 'tree'"),
        ("?tree=x", b"\0\0\0\x09FROM", "unexpected end of the request body while reading Dockerfile"),
        (
            "?tree=x",
            encode_transfer_record(b"FROM scratch") + b"\0\0\0\x09",
            "closed the file transfer before it was complete",
        ),
    ],
)
def test_malformed_context_listing_is_rejected(
    shoald: Daemon, tmp_path: Path, query: str, body: bytes, message: str
) -> None:
    (tmp_path / "body").write_bytes(body)
    response = shoald.curl(
        f"/shoal/v1/content/build{query}", "--data-binary", f"@{tmp_path}/body", "-w", "%{http_code}"
    )
    assert message in response
    assert response.endswith("400")
