"""Tests recognizing Git URLs and the commands that fetch them."""

from pathlib import Path

import pytest

from common.compose.build_contexts import is_local_build_context
from common.errors import InvalidArgument
from common.fs.gitsource import (
    GitSource,
    git_context_directory,
    git_fetch_commands,
    is_download_url,
    normalize_git_url,
    parse_git_url,
    uses_ssh,
    verify_checkout_commit,
)


@pytest.mark.parametrize(
    ("address", "expected"),
    [
        ("https://x.org/a/b.git", GitSource("https://x.org/a/b.git")),
        ("https://x.org/a/b.git#v1", GitSource("https://x.org/a/b.git", "v1")),
        ("https://x.org/a/b.git#v1:docker/web", GitSource("https://x.org/a/b.git", "v1", "docker/web")),
        ("https://x.org/a/b.git#:docker", GitSource("https://x.org/a/b.git", "", "docker")),
        ("github.com/a/b", GitSource("https://github.com/a/b")),
        ("git@x.org:a/b.git", GitSource("git@x.org:a/b.git")),
        ("ssh://git@x.org/b", GitSource("ssh://git@x.org/b")),
        ("git://x.org/b#main", GitSource("git://x.org/b", "main")),
        ("https://x.org/b.git?ref=v1&subdir=web", GitSource("https://x.org/b.git", "v1", "web")),
        ("https://x.org/b.git?tag=v1#:web", GitSource("https://x.org/b.git", "refs/tags/v1", "web")),
        ("git://x.org/b?branch=a&keep-git-dir", GitSource("git://x.org/b", "refs/heads/a", keep_git=True)),
        ("https://x.org/b.git?checksum=abcdef1", GitSource("https://x.org/b.git", "abcdef1", checksum="abcdef1")),
        ("https://x.org/b.git?submodules=false", GitSource("https://x.org/b.git", submodules=False)),
        ("https://x.org/a.tar.gz", None),
        ("./a.git", None),
        (".", None),
    ],
)
def test_git_urls_are_parsed(address: str, expected: GitSource | None) -> None:
    assert parse_git_url(address) == expected


def test_http_archive_urls_are_distinguished_from_git_urls() -> None:
    assert is_download_url("https://x.org/a.tar.gz")
    assert not is_download_url("https://x.org/a.git")
    assert not is_download_url("/a.tar.gz")


@pytest.mark.parametrize("address", ["git://x/y#--upload-pack=touch /tmp/x", "git://x/y#a b", "git://x/y?ref=-x"])
def test_git_reference_cannot_inject_options(address: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid git reference"):
        parse_git_url(address)


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("colour=red", "invalid query parameter"),
        ("ref=", "invalid query parameter"),
        ("submodules=maybe", "invalid query parameter"),
        ("ref=a&branch=b", "conflicting values for branch"),
        ("checksum=main", "invalid commit 'main'"),
    ],
)
def test_invalid_query_parameters_are_rejected(query: str, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        parse_git_url(f"git://x/y?{query}")


def test_fetch_is_shallow_unless_full_history_is_requested() -> None:
    source = GitSource("git://x/y", "main")
    shallow, full = (git_fetch_commands(source, Path("/t"), "", full_history=full) for full in (False, True))
    assert any("--depth" in command and "main" in command for command in shallow)
    assert not any("fetch" in command and "--depth" in command for command in full)
    assert any(command[-2:] == ["--detach", "main"] for command in full)


def test_commit_that_does_not_match_checksum_is_rejected(tmp_path: Path) -> None:
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git" / "HEAD").write_text("abcdef1234\n")
    verify_checkout_commit(GitSource("u", "main", checksum="abcdef1"), tmp_path)
    with pytest.raises(InvalidArgument, match="'main' is at commit abcdef1234, expected 1234567"):
        verify_checkout_commit(GitSource("u", "main", checksum="1234567"), tmp_path)


def test_subdirectory_cannot_escape_the_repository(tmp_path: Path) -> None:
    (tmp_path / "in").mkdir()
    (tmp_path / "out").symlink_to("/etc")
    assert git_context_directory(GitSource("u", "", "in"), tmp_path) == tmp_path.resolve() / "in"
    for subdir in ("out", "..", "missing", "../.."):
        with pytest.raises(InvalidArgument, match="is not a directory"):
            git_context_directory(GitSource("u", "", subdir), tmp_path)


@pytest.mark.parametrize("address", ["gitea@x.org:a/b.git", "first.last@nas:/srv/b", "org-12@[fd00::1]:b", "git@x:b"])
def test_scp_address_accepts_any_user(address: str) -> None:
    assert normalize_git_url(address) == address
    assert parse_git_url(f"{address}#v1:web") == GitSource(address, "v1", "web")
    assert uses_ssh(GitSource(address))
    assert not is_local_build_context(address)


@pytest.mark.parametrize("address", ["-u@x:b", "u@-x:b", "u:pw@x:b", "./u@x:b", "icon@2x.png", "app@sha256:0a", "x:b"])
def test_paths_and_options_are_not_scp_addresses(address: str) -> None:
    assert parse_git_url(address) is None
    assert is_local_build_context(address)
    with pytest.raises(InvalidArgument, match="invalid git URL"):
        normalize_git_url(address)
