"""Tests `shoal swarm ca`, `rotate-key` and `join-token` against canned responses, including rotation progress."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from cli.commands.swarm.ca import ca_rotation_progress
from cli.main import run_command_line
from tests.unit.cli.fake import FakeDaemon, fake_daemon, json_response

NEW_TLS_INFO = {"TrustRoot": "new root\n", "CertIssuerPublicKey": "new"}
OLD_TLS_INFO = {"TrustRoot": "old root\n", "CertIssuerPublicKey": "old"}
SWARM: dict[str, Any] = {
    "Version": {"Index": 7},
    "Spec": {"Name": "default", "CAConfig": {"NodeCertExpiry": 1, "ForceRotate": 2}},
    "TLSInfo": NEW_TLS_INFO,
    "JoinTokens": {"Worker": "SWMTKN-1-w", "Manager": "SWMTKN-1-m"},
    "RootRotationInProgress": False,
}


def node(name: str, info: dict[str, str], state: str = "ready") -> dict[str, Any]:
    return {"ID": f"id-{name}", "Status": {"State": state}, "Description": {"Hostname": name, "TLSInfo": info}}


Serve = Callable[[dict[str, Any]], FakeDaemon]


@pytest.fixture
def serve(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Serve]:
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    with ExitStack() as stack:

        def start(swarm: dict[str, Any]) -> FakeDaemon:
            responses = {
                "GET /swarm": json_response(swarm),
                "GET /nodes": json_response([node("a", NEW_TLS_INFO)]),
                "GET /info": json_response({"Swarm": {"RemoteManagers": [{"Addr": "10.0.0.1:2377"}]}}),
                "POST /swarm/update": json_response(None),
            }
            daemon = stack.enter_context(fake_daemon(tmp_path, responses))
            monkeypatch.setenv("DOCKER_HOST", daemon.url)
            return daemon

        yield start


def first_post(fake: FakeDaemon) -> tuple[str, dict[str, Any]]:
    line, body = next(request for request in fake.requests if request[0].startswith("POST"))
    return line, json.loads(body)


def test_rotate_key_lists_pending_managers_and_adds_hint_after_delay(
    serve: Serve, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    states = [(1, ["a", "b"]), (4, ["a", "b"]), (5, ["b"]), (31, ["b"]), (32, []), (33, None)]
    clock = [0.0]

    def advance_state(_: float = 0) -> None:
        clock[0], pending = states.pop(0)
        rotating = {"KeyRotationInProgress": pending is not None, "KeyRotationAwaits": pending}
        fake.responses["GET /swarm"] = json_response(SWARM | rotating)

    fake = serve(SWARM | {"KeyRotationInProgress": True, "KeyRotationAwaits": ["a", "b"]})
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(time, "sleep", advance_state)
    assert run_command_line(["swarm", "rotate-key"]) == 0
    waiting = [f"waiting for {managers} to receive the new key" for managers in ("a, b", "b", "b")]
    waiting[-1] += ": run `shoal swarm unlock` on locked managers"
    assert capsys.readouterr().err.splitlines() == waiting


@pytest.mark.parametrize("command", [("swarm", "update"), ("web", "update")])
def test_web_labels_flag_works_for_swarm_update_and_web_update(serve: Serve, command: tuple[str, ...]) -> None:
    path = "POST /shoal/v1/cluster/web/settings"
    fake = serve(SWARM)
    fake.responses[path] = json_response(None)
    assert run_command_line([*command, "--web-labels", "traefik"]) == 0
    assert first_post(fake) == (path, {"Labels": "traefik"})


@pytest.mark.parametrize("is_supported", [True, False])
def test_trusted_header_is_sent_only_to_a_manager_that_knows_it(
    serve: Serve, capsys: pytest.CaptureFixture[str], is_supported: bool
) -> None:
    path = "/shoal/v1/cluster/web/settings"
    fake = serve(SWARM)
    fake.responses[f"GET {path}"] = json_response({"Trusted": [], **({"TrustedHeaders": []} if is_supported else {})})
    fake.responses[f"POST {path}"] = json_response(None)
    exit_code = run_command_line(["web", "update", "--trusted-header", "X-Forwarded-Host"])

    if is_supported:
        assert (exit_code, first_post(fake)) == (0, (f"POST {path}", {"TrustedHeaders": ["X-Forwarded-Host"]}))
        assert "no effect until you add a network" in capsys.readouterr().err
    else:
        assert exit_code == 1
        assert "shoal cluster upgrade" in capsys.readouterr().err


def test_ca_prints_root_certificate(serve: Serve, capsys: pytest.CaptureFixture[str]) -> None:
    serve(SWARM)
    assert run_command_line(["swarm", "ca"]) == 0
    assert capsys.readouterr().out == "new root\n"


def test_ca_rotate_sends_config_waits_and_prints_new_root(
    serve: Serve, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    fake = serve(SWARM)
    (tmp_path / "ca.pem").write_text("user root\n")
    (tmp_path / "key.pem").write_text("its key\n")
    files = ["--ca-cert", f"{tmp_path}/ca.pem", "--ca-key", f"{tmp_path}/key.pem"]
    assert run_command_line(["swarm", "ca", "--rotate", *files, "--cert-expiry", "2h"]) == 0
    line, spec = first_post(fake)
    assert line == "POST /swarm/update?version=7"
    expected = {"NodeCertExpiry": 7200 * 10**9, "ForceRotate": 3}
    assert spec["CAConfig"] == expected | {"SigningCACert": "user root\n", "SigningCAKey": "its key\n"}
    out, err = capsys.readouterr()
    assert out == "new root\n"
    assert err.splitlines()[1:] == [
        "  rotated TLS certificates: 1/1 nodes",
        "  rotated CA certificates: 1/1 nodes",
    ]


def test_ca_rotate_with_detach_or_quiet_prints_no_progress(serve: Serve, capsys: pytest.CaptureFixture[str]) -> None:
    fake = serve(SWARM)
    external = "protocol=cfssl,url=https://ca.example/sign"
    assert run_command_line(["swarm", "ca", "--rotate", "-d", "--external-ca", external]) == 0
    assert first_post(fake)[1]["CAConfig"]["ExternalCAs"] == [{"Protocol": "cfssl", "URL": "https://ca.example/sign"}]
    assert run_command_line(["swarm", "ca", "--rotate", "-q"]) == 0
    assert capsys.readouterr() == ("new root\n", "")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("ca --cert-expiry 2h", "require --rotate"),
        ("ca --rotate --ca-key /dev/null", "--ca-key requires --ca-cert"),
        ("ca --rotate --ca-cert /nonexistent", "cannot read /nonexistent"),
        ("ca --rotate --external-ca url=https://x", "protocol=cfssl,url=URL"),
    ],
)
def test_invalid_ca_flags_fail_before_any_request(
    serve: Serve, line: str, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    fake = serve(SWARM)
    assert run_command_line(["swarm", *line.split()]) != 0
    assert message in capsys.readouterr().err
    assert fake.requests == []


def test_ca_and_join_token_fail_on_standalone_node(serve: Serve, capsys: pytest.CaptureFixture[str]) -> None:
    serve({**SWARM, "TLSInfo": {}, "JoinTokens": {"Worker": "", "Manager": ""}})
    assert run_command_line(["swarm", "ca"]) == 1
    assert run_command_line(["swarm", "join-token", "worker"]) == 1
    out, err = capsys.readouterr()
    assert out == ""
    assert err.count("shoal swarm init") == 2


def test_join_token_is_printed_and_rotated(serve: Serve, capsys: pytest.CaptureFixture[str]) -> None:
    fake = serve(SWARM)
    assert run_command_line(["swarm", "join-token", "-q", "manager"]) == 0
    assert capsys.readouterr().out == "SWMTKN-1-m\n"
    assert run_command_line(["swarm", "join-token", "--rotate", "worker"]) == 0
    assert first_post(fake)[0] == "POST /swarm/update?version=7&rotateWorkerToken=1"
    assert "shoal swarm join --token SWMTKN-1-w 10.0.0.1:2377" in capsys.readouterr().out


def test_rotation_progress_counts_nodes_and_lists_unreachable_ones() -> None:
    rotating = {**SWARM, "RootRotationInProgress": True}
    half_rotated = {"TrustRoot": "old root\n", "CertIssuerPublicKey": "new"}
    nodes = [node("a", NEW_TLS_INFO), node("b", half_rotated), node("c", OLD_TLS_INFO, "down"), node("d", {})]
    progress = ca_rotation_progress(rotating, nodes)
    assert (progress.nodes, progress.certified, progress.trusting, progress.unreachable, progress.complete) == (
        4,
        2,
        1,
        ("c",),
        False,
    )
    assert progress.lines[-1].startswith("  unreachable: c: reconnect them")
    locked = {**node("e", OLD_TLS_INFO), "ManagerStatus": {"Reachability": "unreachable"}}
    assert ca_rotation_progress(rotating, [*nodes, locked]).unreachable == ("c", "e")
    assert not ca_rotation_progress(SWARM, nodes).complete
    assert ca_rotation_progress(SWARM, [node("a", NEW_TLS_INFO), node("c", OLD_TLS_INFO, "down")]).complete
    assert not ca_rotation_progress(rotating, [node("a", NEW_TLS_INFO)]).complete


@pytest.mark.parametrize(("answer", "code"), [("n", 1), ("y", 0)])
def test_ca_rotate_asks_a_terminal_before_it_cuts_off_users(
    serve: Serve, monkeypatch: pytest.MonkeyPatch, answer: str, code: int
) -> None:
    fake = serve(SWARM)
    users = [{"Spec": {"Name": "anna"}, "CertificateUntil": "2030-01-01T00:00:00Z"}]
    fake.responses["GET /shoal/v1/cluster/users"] = json_response(users)
    prompt = Mock(return_value=answer)
    monkeypatch.setattr("cli.commands.swarm.rotation_access.is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", prompt)

    assert run_command_line(["swarm", "ca", "--rotate", "-d"]) == code
    assert "anna needs a new context" in prompt.call_args.args[0]
    assert any(line.startswith("POST") for line in fake.lines) == (answer == "y")
