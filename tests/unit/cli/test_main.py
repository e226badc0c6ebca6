"""Tests the output and exit codes of whole commands against canned responses."""

import importlib
import json
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from cli import catalog
from cli.catalog import CommandEntry
from cli.main import run_command_line
from tests.unit.cli.fake import FakeDaemon, chunked_response, error_response, fake_daemon, frame, json_response

WEB = {
    "Id": "0123456789abcdef",
    "Image": "web:1@sha256:abc",
    "Command": "sleep 1",
    "Created": 0,
    "Status": "Up",
    "State": "running",
    "Names": ["/web"],
}
INSPECT = {"Id": "0123456789abcdef", "Config": {"Tty": False, "Cmd": ["x"]}, "State": {"Status": "running"}}
COMPLETED_SERVICE = {
    "ID": "s1",
    "Spec": {"Name": "web"},
    "ServiceStatus": {"RunningTasks": 0, "DesiredTasks": 1},
    "Health": {"Done": 1, "Wanted": 1},
}
RESPONSES = {
    "GET /services": json_response([COMPLETED_SERVICE]),
    "GET /containers/json": json_response([WEB]),
    "GET /containers/web/json": json_response(INSPECT),
    "GET /containers/web/logs": chunked_response(frame(1, b"out\n"), frame(2, b"err\n")),
    "GET /containers/none/json": error_response(404, "No such container: none"),
    "POST /containers/web/stop": b"HTTP/1.1 204 No Content\r\n\r\n",
    "POST /containers/none/stop": error_response(404, "No such container: none"),
    "POST /containers/web/wait": json_response({"StatusCode": 3}),
    "DELETE /containers/none": error_response(404, "No such container: none"),
    "POST /containers/create": json_response({"Id": "new", "Warnings": ["mind the gap"]}),
    "POST /containers/new/start": error_response(400, 'exec: "x": executable file not found in $PATH'),
    "GET /networks": json_response([]),
    "POST /networks/prune": json_response({"NetworksDeleted": ["old"]}),
}


@pytest.fixture
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeDaemon]:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "SHOAL_CONTEXT", "DOCKER_API_VERSION"):
        monkeypatch.delenv(name, raising=False)
    with fake_daemon(tmp_path, RESPONSES) as fake:
        monkeypatch.setenv("SHOAL_HOST", fake.url)
        yield fake


@pytest.mark.parametrize(
    ("line", "code", "out", "err"),
    [
        ("ps -q", 0, "0123456789ab\n", ""),
        ("ps --format {{.Names}}", 0, "web\n", ""),
        ("service ls --format {{.Replicas}}", 0, "0/1\n", ""),
        ("ps --format {{.Image}}", 0, "web:1@sha256:abc\n", ""),
        ("container ls --no-trunc -q", 0, "0123456789abcdef\n", ""),
        ("container ps -q", 0, "0123456789ab\n", ""),
        ("network list -q", 0, "", ""),
        ("stop web", 0, "web\n", ""),
        ("stop none web", 1, "web\n", "Error response from daemon: No such container: none\n"),
        ("rm -f none", 0, "", "Error response from daemon: No such container: none\n"),
        ("rm none", 1, "", "Error response from daemon: No such container: none\n"),
        ("wait web", 0, "3\n", ""),
        ("inspect --type container -f {{.State.Status}} web", 0, "running\n", ""),
        (
            "run -d img x",
            127,
            "",
            'WARNING: mind the gap\nError response from daemon: exec: "x": executable file not found in $PATH\n',
        ),
        ("network prune -f", 0, "Deleted Networks:\nold\n", ""),
        ("network ls -q", 0, "", ""),
    ],
)
def test_command_output_and_exit_code(
    daemon: FakeDaemon, line: str, code: int, out: str, err: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command_line(line.split()) == code
    assert capsys.readouterr() == (out, err)


@pytest.mark.parametrize(("line", "expected"), [("ps", "   web:1   "), ("service ls", "   0/1 (1/1 completed)")])
def test_tables_show_human_readable_values(
    daemon: FakeDaemon, line: str, expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Tables are simplified, but scripts that use --format still get the raw values."""
    run_command_line(line.split())
    assert expected in capsys.readouterr().out


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("pss", 1, "unknown command: shoal pss. Did you mean 'ps'?"),
        ("container lst", 1, "unknown command: shoal container lst"),
        ("ls", 1, "unknown command: shoal ls. Did you mean `shoal ps` or `shoal service ls` or `shoal images`?"),
        (
            "scale web=3",
            1,
            "unknown command: shoal scale. Did you mean `shoal compose scale` or `shoal service scale`?",
        ),
        ("services", 1, "Did you mean `shoal service ls`?"),
        ("delete web", 1, "Did you mean `shoal rm`?"),
        ("service delete web", 1, "Did you mean `shoal service rm`?"),
        ("service restart web", 1, "Did you mean `shoal service update --force SERVICE`?"),
        ("docker-compose up -d", 1, "unknown command: shoal docker-compose. Did you mean `shoal compose`?"),
        ("-p shop up", 125, "-p is an option of `shoal up`: put it after the command name"),
        ("volume ls web", 1, "`shoal volume ls` accepts no arguments: use --filter name=web"),
        ("info web", 1, "`shoal info` accepts no arguments: remove 'web'"),
        ("rename a b c", 1, "too many arguments: c. Usage: shoal rename CONTAINER NEW_NAME"),
        ("ps --filtre x", 125, "shoal ps has no option --filtre. Did you mean --filter?"),
        ("run --prot 80 img", 125, "shoal run has no option --prot. Did you mean --publish?"),
        ("run -p", 125, "Run 'shoal run --help' for more information"),
        ("ps --filter x", 125, "expected name=value"),
        ("run", 1, "Missing argument 'IMAGE'"),
        ("run --memory lots img", 125, "invalid size"),
        ("rename a", 1, "Missing argument 'NEW_NAME'"),
        ("inspect -f {{.Nope}} web", 1, 'no entry for key "Nope"'),
        ("inspect web none", 1, "no such object: none"),
        ("-c nowhere ps", 1, 'context "nowhere" does not exist'),
        ("-H ftp://x ps", 1, "invalid address"),
        ("stop", 1, "Missing argument"),
    ],
)
def test_invalid_command_lines_print_helpful_errors(
    daemon: FakeDaemon, line: str, code: int, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_command_line(line.split()) == code
    assert message in capsys.readouterr().err


def test_logs_keep_stdout_and_stderr_separate(daemon: FakeDaemon, capfd: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["logs", "--tail", "5", "web"]) == 0
    assert capfd.readouterr() == ("out\n", "err\n")
    assert daemon.lines[-1] == "GET /containers/web/logs?stdout=1&stderr=1&tail=5&details=0&follow=0&timestamps=0"


def test_unreachable_daemon_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["-H", f"unix://{tmp_path}/no.sock", "ps"]) == 1
    assert "Is shoald running" in capsys.readouterr().err


def test_prune_requires_confirmation(
    daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("builtins.input", lambda _: "n")
    assert run_command_line(["network", "prune"]) == 1
    assert daemon.requests == []


def test_context_create_use_list_and_remove(daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]) -> None:
    assert (
        run_command_line(
            ["context", "create", "lab", "--docker", "host=tcp://10.0.0.5:2376", "--description", "the lab"]
        )
        == 0
    )
    assert run_command_line(["context", "use", "lab"]) == 0
    captured = capsys.readouterr()
    assert "overrides the context" in captured.err
    assert run_command_line(["context", "ls", "--json"]) == 0
    rows = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [(row["Name"], row["Endpoint"]) for row in rows] == [("default", daemon.url), ("lab", "tcp://10.0.0.5:2376")]
    assert run_command_line(["context", "rm", "lab"]) == 1
    assert run_command_line(["context", "rm", "-f", "lab"]) == 0


def _all_commands(
    table: dict[str, CommandEntry], path: tuple[str, ...] = ()
) -> Iterator[tuple[tuple[str, ...], click.Command]]:
    for name, entry in table.items():
        if isinstance(entry.target, dict):
            yield from _all_commands(entry.target, (*path, name))
        elif entry.section:
            yield (*path, name), catalog.load_command(entry)


ALL_COMMANDS = dict(_all_commands(catalog.ROOT))


@pytest.mark.parametrize("path", ALL_COMMANDS, ids=" ".join)
def test_every_command_has_help(path: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line([*path, "--help"]) == 0
    text = capsys.readouterr().out
    assert text.startswith(f"Usage: shoal {' '.join(path)}")
    names = [name for parameter in ALL_COMMANDS[path].params for name in parameter.opts]
    assert len(names) == len(set(names)), "an option is declared twice"


def test_every_catalog_entry_resolves_to_a_command() -> None:
    entries: list[CommandEntry] = list(catalog.ROOT.values())
    for entry in entries:
        if isinstance(entry.target, dict):
            entries.extend(entry.target.values())
        else:
            module, _, attribute = entry.target.partition(":")
            assert isinstance(getattr(importlib.import_module(module), attribute), click.Command)


def test_credentials_in_invalid_url_are_masked(daemon: FakeDaemon, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command_line(["swarm", "update", "--external-ca", "https://me:secret@ca.example/sign"]) == 125
    assert "invalid external CA 'https://***@ca.example/sign'" in capsys.readouterr().err
