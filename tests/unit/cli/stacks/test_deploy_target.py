"""Tests that `up`, `plan` and `down` name their target, and send the files that the daemon cannot see."""

import json
import os
from collections.abc import Callable
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

import pytest

from cli.api.errors import CliError
from cli.endpoint import ConnectionOptions, resolve_daemon_endpoint
from cli.main import run_command_line
from common.fs.file_stamp import FILE_STAMP_PATH, read_file_stamp
from common.projectfiles.deployed import DeployedPaths
from common.protocol.project_files_api import FIND_DIRECTORIES_PATH
from tests.unit.cli.fake import fake_daemon, json_response

STACK_PATH = "/shoal/v1/cluster/stacks/shop"
PLAN = {"Name": "shop", "Steps": [], "Changed": False}
INFO = {"Name": "server", "Swarm": {"NodeID": "n1"}, "RegistryConfig": {"Own": "localhost:5000"}}
NO_PATHS = DeployedPaths()
Run = Callable[..., tuple[int, str, str, list[str]]]


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (directory := tmp_path / "project").mkdir()
    (directory / "compose.yaml").write_text("name: shop\nservices: {web: {image: 'app${UNSET}'}}")
    (directory / ".env").touch()
    monkeypatch.chdir(directory)
    return directory


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Provide a function that runs a command, and returns its exit code, stdout, stderr and requests."""

    def run(
        command: str, origin: Any = None, stamp: str = "", paths: DeployedPaths = NO_PATHS, directories: Any = None
    ) -> tuple[int, str, str, list[str]]:
        bodies = {"GET /info": INFO, "GET /services": [], f"GET {FILE_STAMP_PATH}": {"Stamp": stamp}}
        bodies |= {f"GET {STACK_PATH}": {"Origin": origin}, f"POST {STACK_PATH}": PLAN, f"DELETE {STACK_PATH}": PLAN}
        bodies[f"GET {STACK_PATH}/paths"] = paths.to_json()
        bodies[f"GET {FIND_DIRECTORIES_PATH}"] = directories or {}
        with fake_daemon(
            Path(mkdtemp(dir=tmp_path)), {key: json_response(body) for key, body in bodies.items()}
        ) as daemon:
            monkeypatch.setenv("SHOAL_HOST", daemon.url)
            code = run_command_line(command.split())
        output = capsys.readouterr()
        return code, output.out, output.err, daemon.lines

    return run


@pytest.mark.parametrize("command", ["up --dry-run --json", "plan --json", "down"])
def test_first_line_names_context_stack_and_files(project: Path, run: Run, command: str) -> None:
    code, out, err, _ = run(command, {"Directory": str(project), "Files": ["compose.yaml", ".env"]})
    host = os.environ["SHOAL_HOST"]
    assert err.splitlines()[0] == f"Stack shop on context default ({host}), from compose.yaml, .env in {project}"
    assert "last deployed" not in err
    assert (code, json.loads(out) if out else PLAN) == (0, PLAN)


@pytest.mark.parametrize("command", ["up -d", "down"])
@pytest.mark.parametrize("difference", [{"Directory": "/elsewhere"}, {"Files": ["compose.yaml", "production.yaml"]}])
def test_other_files_neither_ask_nor_warn(
    project: Path, run: Run, monkeypatch: pytest.MonkeyPatch, command: str, difference: dict[str, Any]
) -> None:
    origin = {"Directory": str(project), "Files": ["compose.yaml", ".env"], **difference}
    monkeypatch.setattr("cli.consent.is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", pytest.fail)
    _, _, err, requests = run(command, origin)
    assert any(line.startswith(("POST", "DELETE")) and not line.endswith("/selection") for line in requests)
    assert "deployed from" not in err


@pytest.mark.parametrize("source", ["./app.conf", "{project}/app.conf"])
def test_mounted_file_is_sent_unless_the_daemon_sees_it(project: Path, run: Run, source: str) -> None:
    """The daemon is reached over a UNIX socket in both cases."""
    source, file = source.format(project=project), project / "compose.yaml"
    (project / "app.conf").touch()
    file.write_text(f"name: shop\nservices: {{web: {{image: app, volumes: ['{source}:/a', '/etc/hosts:/b']}}}}")
    assert "files ./app.conf" not in run("plan", stamp=read_file_stamp(str(file)))[1]
    for stamp in ("", read_file_stamp(str(project / "app.conf"))):
        assert "+ files ./app.conf" in run("plan", stamp=stamp)[1]
    assert f"service web mounts {source}," in run("stack deploy -c compose.yaml shop")[2]


def test_a_new_volume_never_hides_a_directory_on_a_node(project: Path, run: Run) -> None:
    file = project / "compose.yaml"
    file.write_text("name: shop\nservices: {db: {image: app, volumes: ['./postgres:/data']}}\n")
    directories = {f"{project}/postgres": ["node2"]}
    code, _, err, requests = run("up -d", directories=directories)
    assert (code, [line for line in requests if line.startswith("POST")]) == (15, [])
    assert f"{project}/postgres on node node2 has files" in err

    file.write_text(file.read_text() + "x-shoal: {paths: {./postgres: {content: data}}}")
    assert run("up --dry-run", directories=directories)[0] == 0


def test_token_implies_verified_tls(tmp_path: Path) -> None:
    env = {"SHOAL_HOST": "tcp://manager", "SHOAL_TOKEN": "abc\n", "SHOAL_CERT_PATH": str(tmp_path)}
    endpoint = resolve_daemon_endpoint(ConnectionOptions(), env)
    assert endpoint.tls is not None
    assert (endpoint.port, endpoint.tls.verify, endpoint.auth_headers) == (2376, True, {"Authorization": "Bearer abc"})


@pytest.mark.parametrize(
    ("host", "token", "message"),
    [("unix:///run/x.sock", "abc", "not a TLS address"), ("tcp://manager", "a\r\nHeader:b", "invalid SHOAL_TOKEN")],
)
def test_unusable_token_is_rejected(host: str, token: str, message: str) -> None:
    with pytest.raises(CliError, match=message):
        resolve_daemon_endpoint(ConnectionOptions(host), {"SHOAL_TOKEN": token})
