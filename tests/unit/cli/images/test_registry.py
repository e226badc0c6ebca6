"""Tests `shoal registry` against canned responses."""

import json
import sys
from pathlib import Path

import pytest

from cli.api.errors import CliError
from cli.commands.registry.content import split_registry_reference, strip_registry_host
from cli.main import run_command_line
from tests.unit.cli.fake import fake_daemon, json_response

USAGE = {
    "config": {"Copies": 2, "Patience": 60},
    "repositories": [{"name": "team/app", "tags": 2, "manifests": 3, "blobs": 5, "size": 12_300_000}],
    "nodes": [
        {"id": "n1", "hostname": "one", "blobs": 5, "size": 12_300_000, "waiting": 0},
        {"id": "n2", "hostname": "", "blobs": 0, "size": 0, "waiting": 5},
    ],
    "blobs": 5,
    "size": 12_300_000,
    "idle": 1000,
    "thin": 5,
}
PATH = "/shoal/v1/registry"


@pytest.mark.parametrize(
    ("text", "repository", "reference"),
    [
        ("app:1", "app", "1"),
        ("localhost:5000/team/app:1", "team/app", "1"),
        ("docker.io/library/busybox:1", "docker.io/library/busybox", "1"),
        ("app@sha256:00", "app", "sha256:00"),
        ("localhost:5000/app:1@sha256:00", "app", "sha256:00"),
    ],
)
def test_references_are_split_into_repository_and_tag_or_digest(text: str, repository: str, reference: str) -> None:
    assert split_registry_reference(text) == (repository, reference)


@pytest.mark.parametrize("text", ["app", "localhost:5000/app", "team/app"])
def test_reference_without_tag_or_digest_is_rejected(text: str) -> None:
    with pytest.raises(CliError, match="has no tag or digest"):
        split_registry_reference(text)
    assert strip_registry_host(text).endswith("app")


def _run(tmp_path: Path, responses: dict[str, bytes], line: str) -> list[tuple[str, bytes]]:
    with fake_daemon(tmp_path, responses) as daemon:
        assert run_command_line(["-H", daemon.url, "registry", *line.split()]) == 0
    return daemon.requests


@pytest.fixture(autouse=True)
def no_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))


def test_ls_lists_repositories(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    _run(tmp_path, {f"GET {PATH}/usage": json_response(USAGE)}, "ls")
    assert capsys.readouterr().out.split() == [
        "REPOSITORY", "TAGS", "MANIFESTS", "BLOBS", "SIZE", "team/app", "2", "3", "5", "12.3MB",
    ]  # fmt: skip


def test_df_shows_nodes_and_replication_status(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    _run(tmp_path, {f"GET {PATH}/usage": json_response(USAGE)}, "df")
    output = capsys.readouterr().out
    assert "one" in output
    assert "n2" in output
    assert "Replicas:         2 per blob; replaced after a node has been down for 60s" in output
    assert "Under-replicated: 5 blobs" in output


def test_tags_lists_tags_of_a_repository(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    tag = {"tag": "1", "digest": "sha256:" + "ab" * 32, "media_type": "x.image.index.v1+json", "at": None, "size": 1}
    responses = {f"GET {PATH}/tags": json_response([tag]), f"DELETE {PATH}/manifests": json_response(None)}
    requests = _run(tmp_path, responses, "tags localhost:5000/team/app")
    assert requests[0][0] == f"GET {PATH}/tags?repository=team%2Fapp"
    output = capsys.readouterr().out.split()
    assert output[4:7] == ["1", "abababababab", "index"]


def test_rm_deletes_manifest(tmp_path: Path) -> None:
    requests = _run(tmp_path, {f"DELETE {PATH}/manifests": json_response(None)}, "rm team/app:1")
    assert requests[-1][0] == f"DELETE {PATH}/manifests?repository=team%2Fapp&reference=1"


def test_gc_defaults_to_no_grace_period(tmp_path: Path) -> None:
    responses = {f"POST {PATH}/collect": json_response({"manifests": 0, "blobs": 0, "size": 0})}
    requests = _run(tmp_path, responses, "gc -f")
    assert json.loads(requests[0][1]) == {"grace": 0, "untagged": False}


def test_gc_sends_options_and_prints_summary(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    responses = {f"POST {PATH}/collect": json_response({"manifests": 1, "blobs": 2, "size": 3000})}
    requests = _run(tmp_path, responses, "gc -f --untagged --grace 2m")
    assert json.loads(requests[0][1]) == {"grace": 120, "untagged": True}
    assert capsys.readouterr().out == "Removed 1 manifests and 2 blobs (3kB per replica)\n"


def test_update_sends_replication_settings(tmp_path: Path) -> None:
    requests = _run(tmp_path, {f"POST {PATH}/configure": json_response(None)}, "update --copies 3 --replace-after 1m")
    assert json.loads(requests[0][1]) == {"copies": 3, "patience": 60}


@pytest.mark.parametrize(
    ("flags", "answer", "is_removed"), [([], None, False), (["--yes"], None, True), ([], "y", True), ([], "", False)]
)
def test_rm_names_the_services_of_an_image_and_needs_consent(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    flags: list[str],
    answer: str | None,
    is_removed: bool,
) -> None:
    monkeypatch.setattr("cli.consent.is_interactive", lambda: answer is not None)
    monkeypatch.setattr("builtins.input", lambda question: sys.stderr.write(question) and answer)
    consumers = [
        {"Kind": "service", "Name": "shop_web", "Reason": "spec"},
        {"Kind": "stack", "Name": "blog", "Reason": "rollback"},
    ]
    responses = {
        "GET /shoal/v1/cluster/references": json_response(consumers),
        f"DELETE {PATH}/manifests": json_response(None),
    }
    with fake_daemon(tmp_path, responses) as daemon:
        code = run_command_line(["-H", daemon.url, "registry", "rm", *flags, "app@sha256:00"])

    output = capsys.readouterr()
    assert "app@sha256:00 is used by service shop_web" in output.err
    assert "is needed to roll back stack blog" in output.err
    assert (code, output.out) == ((0, "app@sha256:00\n") if is_removed else (1, ""))
    assert any(request.startswith("DELETE") for request, _ in daemon.requests) == is_removed
