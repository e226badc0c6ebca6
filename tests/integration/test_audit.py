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
def file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("audit") / "logs" / "audit.log"


@pytest.fixture(scope="module")
def shoald(file: Path) -> Iterator[Daemon]:
    with daemon("--audit-log", str(file), "--registry", "localhost:5000") as made:
        made.docker("load", "-i", str(busybox_archive()))
        yield made


def read_entries(file: Path) -> list[Line]:
    return [json.loads(line) for line in file.read_text().splitlines()] if file.exists() else []


def wait_for_entry(file: Path, method: str, path: str) -> Line:
    def find_entry() -> Line | None:
        return next((one for one in read_entries(file) if (one["method"], one["path"]) == (method, path)), None)

    return until(find_entry, f"{method} {path} is in {file}") or {}


def test_mutating_requests_are_logged_without_secrets(shoald: Daemon, file: Path) -> None:
    earlier = len(read_entries(file))
    shoald.docker("run", "-d", "--name", "one", "-e", "TOKEN=hidden", "busybox", "sleep", "1000")
    shoald.docker("exec", "-e", "KEY=unseen", "one", "true")
    shoald.curl("/containers/one?force=1", "-X", "DELETE", "--http2-prior-knowledge")
    shoald.docker("create", "--name", "two", "busybox")
    made = wait_for_entry(file, "POST", "/containers/create")
    assert (made["user"], made["name"], made["status"]) == ("root", "one", 201)
    assert made["seconds"] > 0
    assert wait_for_entry(file, "POST", "/containers/one/exec")["status"] == 201
    assert wait_for_entry(file, "DELETE", "/containers/one")["status"] == 204
    until(lambda: any(one.get("name") == "two" for one in read_entries(file)), "the last request is logged")
    assert {one["method"] for one in read_entries(file)[earlier:]} == {"POST", "DELETE"}, (
        "read-only requests must not be logged"
    )
    assert "/grpc" not in {one["path"] for one in read_entries(file)}, "an HTTP/2 request was logged as gRPC"
    assert not [secret for secret in ("hidden", "unseen") if secret in file.read_text()]
    assert file.stat().st_mode & 0o777 == 0o600


def test_audit_log_is_reopened_after_rotation(shoald: Daemon, file: Path) -> None:
    shoald.docker("volume", "create", "before")
    wait_for_entry(file, "POST", "/volumes/create")
    file.rename(file.with_suffix(".1"))
    shoald.docker("volume", "rm", "before")
    assert wait_for_entry(file, "DELETE", "/volumes/before")["status"] == 204
    assert len(read_entries(file)) == 1


def test_cluster_audit_events_name_user_and_changed_fields(shoald: Daemon) -> None:
    shoald.docker("service", "create", "--detach", "--name", "web", "--replicas", "0", "busybox", "sleep", "1000")
    shoald.docker("service", "update", "--detach", "--replicas", "1", "--env-add", "TOKEN=hidden", "web")
    shoald.docker("service", "rm", "web")
    past = ("events", "--audit", "--since", "1h", "--until", "0s")
    told = shoald.shoal(*past, "-f", "name=web").stdout.splitlines()
    assert [line.split(" ", 2)[2] for line in told] == [
        "create service web",
        "update service web (TaskTemplate.ContainerSpec.Env, Mode.Replicated.Replicas)",
        "remove service web",
    ]
    assert told[0].split()[1].startswith("root@")
    shown = shoald.shoal(*past, "-f", "event=create", "--format", "{{.User}} {{.Action}}")
    assert "root POST /services/create" in shown.stdout.splitlines()


def test_registry_pushes_are_audited(shoald: Daemon, file: Path) -> None:
    shoald.docker("tag", "busybox", "localhost:5000/app:1")
    shoald.docker("push", "localhost:5000/app:1")
    assert wait_for_entry(file, "PUT", "/v2/app/manifests/1")["address"] == "127.0.0.1"
    told = shoald.shoal("events", "--audit", "--since", "1h", "--until", "0s", "-f", "type=image")
    assert "@127.0.0.1 create image app:1" in told.stdout


def test_audit_entries_are_delivered_once_syslog_is_available(tmp_path: Path) -> None:
    where = tmp_path / "log"
    with daemon("--audit-log", f"syslog:unixgram://{where}") as made:
        made.docker("volume", "create", "early")
        until(lambda: "failed to write log" in made.log.read_text(), "the daemon logs that syslog is unavailable")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as server:
            server.settimeout(60)
            server.bind(str(where))
            os.chmod(where, 0o666)
            message = server.recv(65536).decode()
    assert message.startswith("<86>")
    assert json.loads(message.partition("]: ")[2])["path"] == "/volumes/create"
