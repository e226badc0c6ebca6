"""Tests how `shoal logs` reports a search that fails, and how it prints one for a service with a terminal."""

from pathlib import Path

import pytest

from cli.flags.logs import build_log_query
from cli.main import run_command_line
from tests.unit.cli.fake import chunked_response, error_response, fake_daemon, frame, json_response

NO_CONTAINER = {
    "GET /containers/web/json": error_response(404, "No such container: web"),
    "GET /containers/json": json_response([]),
}


@pytest.fixture(autouse=True)
def empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("status", "reason", "printed"),
    [
        (503, "The swarm does not have a leader", "does not have a leader"),
        (400, "invalid search pattern", "invalid search pattern"),
        (503, "This node is not a swarm manager.", "No such container: web"),
        (404, "page not found", "No such container: web"),
    ],
)
def test_failed_search_of_a_removed_service_reports_the_cause(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], status: int, reason: str, printed: str
) -> None:
    responses = {
        **NO_CONTAINER,
        "GET /services": json_response([]),
        "GET /shoal/v1/cluster/logs": error_response(status, reason),
    }
    with fake_daemon(tmp_path, responses) as daemon:
        assert run_command_line(["-H", daemon.url, "logs", "--grep", "x", "web"]) == 1
    assert printed in capsys.readouterr().err


def test_search_of_a_service_with_a_terminal_has_no_prefixes(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    service = {"ID": "s1", "Spec": {"Name": "web", "TaskTemplate": {"ContainerSpec": {"TTY": True}}}}
    responses = {
        **NO_CONTAINER,
        "GET /services": json_response([service]),
        "GET /shoal/v1/cluster/logs": chunked_response(frame(1, b"hello world\n")),
    }
    with fake_daemon(tmp_path, responses) as daemon:
        assert run_command_line(["-H", daemon.url, "logs", "--since", "1h", "web"]) == 0
    assert capfd.readouterr().out == "hello world\n"


@pytest.mark.parametrize("is_container", [True, False])
def test_daemon_that_ignores_context_is_reported(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], is_container: bool
) -> None:
    service = {"ID": "s1", "Spec": {"Name": "web", "TaskTemplate": {"ContainerSpec": {}}}}
    matches = chunked_response(frame(1, b"match\n")).replace(b"\r\n", b"\r\nShoal-Filtered: 1\r\n", 1)
    responses = {**NO_CONTAINER, "GET /services": json_response([service]), "GET /shoal/v1/cluster/logs": matches}
    if is_container:
        responses["GET /containers/web/json"] = json_response({"Id": "c1", "Name": "/web", "Config": {"Tty": False}})
        responses["GET /containers/web/logs"] = matches
    with fake_daemon(tmp_path, responses) as daemon:
        assert run_command_line(["-H", daemon.url, "logs", "--grep", "x", "-C", "2", "web"]) == 1
    output = capfd.readouterr()
    assert (output.out, "need Shoal 0.9.0" in output.err) == ("", True)


@pytest.mark.parametrize("command", [["logs"], ["stack", "logs"], ["compose", "logs"]])
def test_context_requires_a_pattern(tmp_path: Path, capsys: pytest.CaptureFixture[str], command: list[str]) -> None:
    with fake_daemon(tmp_path, {}) as daemon:
        assert run_command_line(["-H", daemon.url, *command, "-A", "2", "web"]) != 0
    assert "add --grep PATTERN" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("before", "after", "around", "expected"),
    [(None, None, 3, (3, 3)), (9, 0, 3, (9, None)), (None, 2, None, (None, 2))],
)
def test_one_side_overrides_both_sides(
    before: int | None, after: int | None, around: int | None, expected: tuple
) -> None:
    query = build_log_query({"grep": "x", "before_context": before, "after_context": after, "context_lines": around})
    assert (query.get("before"), query.get("after")) == expected
