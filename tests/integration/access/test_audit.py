"""Tests the node's audit log and the cluster's audit events."""

import json
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

Line = dict[str, Any]


@pytest.fixture(scope="module")
def audit_log(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("audit") / "logs" / "audit.log"


@pytest.fixture(scope="module")
def shoald(audit_log: Path) -> Iterator[Daemon]:
    with daemon("--audit-log", str(audit_log), "--registry", "localhost:5000") as instance:
        instance.docker("load", "-i", str(busybox_archive()))
        yield instance


def read_entries(audit_log: Path) -> list[Line]:
    return [json.loads(line) for line in audit_log.read_text().splitlines()] if audit_log.exists() else []


def wait_for_entry(audit_log: Path, method: str, path: str) -> Line:
    def find_entry() -> Line | None:
        return next(
            (entry for entry in read_entries(audit_log) if (entry["method"], entry["path"]) == (method, path)), None
        )

    return until(find_entry, f"{method} {path} is in {audit_log}") or {}


def test_mutating_requests_are_logged_without_secrets(shoald: Daemon, audit_log: Path) -> None:
    earlier = len(read_entries(audit_log))
    shoald.docker("run", "-d", "--name", "one", "-e", "TOKEN=hidden", "busybox", "sleep", "1000")
    shoald.docker("exec", "-e", "KEY=unseen", "one", "true")
    shoald.curl("/containers/one?force=1", "-X", "DELETE", "--http2-prior-knowledge")
    shoald.docker("create", "--name", "two", "busybox")
    create_entry = wait_for_entry(audit_log, "POST", "/containers/create")
    assert (create_entry["user"], create_entry["name"], create_entry["status"]) == ("root", "one", 201)
    assert create_entry["seconds"] > 0
    assert wait_for_entry(audit_log, "POST", "/containers/one/exec")["status"] == 201
    assert wait_for_entry(audit_log, "DELETE", "/containers/one")["status"] == 204
    until(lambda: any(entry.get("name") == "two" for entry in read_entries(audit_log)), "the last request is logged")
    assert {entry["method"] for entry in read_entries(audit_log)[earlier:]} == {"POST", "DELETE"}, (
        "read-only requests must not be logged"
    )
    assert "/grpc" not in {entry["path"] for entry in read_entries(audit_log)}, "an HTTP/2 request was logged as gRPC"
    assert not [secret for secret in ("hidden", "unseen") if secret in audit_log.read_text()]
    assert audit_log.stat().st_mode & 0o777 == 0o600


def test_audit_log_is_reopened_after_rotation(shoald: Daemon, audit_log: Path) -> None:
    shoald.docker("volume", "create", "before")
    wait_for_entry(audit_log, "POST", "/volumes/create")
    audit_log.rename(audit_log.with_suffix(".1"))
    shoald.docker("volume", "rm", "before")
    assert wait_for_entry(audit_log, "DELETE", "/volumes/before")["status"] == 204
    assert len(read_entries(audit_log)) == 1


def test_cluster_audit_events_name_user_and_changed_fields(shoald: Daemon) -> None:
    shoald.docker("service", "create", "--detach", "--name", "web", "--replicas", "0", "busybox", "sleep", "1000")
    shoald.docker("service", "update", "--detach", "--replicas", "1", "--env-add", "TOKEN=hidden", "web")
    shoald.docker("service", "rm", "web")
    events_args = ("events", "--audit", "--since", "1h", "--until", "0s")
    lines = shoald.shoal(*events_args, "-f", "name=web").stdout.splitlines()
    assert [line.split(" ", 2)[2] for line in lines] == [
        "create service web",
        "update service web (TaskTemplate.ContainerSpec.Env, Mode.Replicated.Replicas)",
        "remove service web",
    ]
    assert lines[0].split()[1].startswith("root@")
    result = shoald.shoal(*events_args, "-f", "event=create", "--format", "{{.User}} {{.Action}}")
    assert "root POST /services/create" in result.stdout.splitlines()


def test_accesses_are_recorded_without_swarm_init(shoald: Daemon) -> None:
    shoald.docker("run", "-d", "--name", "entered", "busybox", "sleep", "1000")
    shoald.docker("exec", "entered", "true")
    shoald.docker("rm", "-f", "entered")
    events_args = ("events", "--audit", "--since", "1h", "--until", "0s")
    until(lambda: "exec container entered (true)" in shoald.shoal(*events_args).stdout, "the exec is recorded")


def test_registry_pushes_are_audited(shoald: Daemon, audit_log: Path) -> None:
    shoald.docker("tag", "busybox", "localhost:5000/app:1")
    shoald.docker("push", "localhost:5000/app:1")
    assert wait_for_entry(audit_log, "PUT", "/v2/app/manifests/1")["user"] == "root"
    result = shoald.shoal("events", "--audit", "--since", "1h", "--until", "0s", "-f", "type=image")
    assert f" root@{os.uname().nodename} create image app:1" in result.stdout


def test_audit_entries_are_delivered_once_syslog_is_available(tmp_path: Path) -> None:
    socket_path = tmp_path / "log"
    with daemon("--audit-log", f"syslog:unixgram://{socket_path}") as instance:
        instance.docker("volume", "create", "early")
        until(lambda: "failed to write log" in instance.log.read_text(), "the daemon logs that syslog is unavailable")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as server:
            server.settimeout(60)
            server.bind(str(socket_path))
            os.chmod(socket_path, 0o666)
            message = server.recv(65536).decode()
    assert message.startswith("<86>")
    assert json.loads(message.partition("]: ")[2])["path"] == "/volumes/create"
