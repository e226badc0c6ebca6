"""Tests how `shoal logs` reports a search that fails, and how it prints one for a service with a terminal."""

from pathlib import Path

import pytest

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
