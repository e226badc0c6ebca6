"""Tests which requests a node's audit log records, and the fields of each entry."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from common.api import http
from common.api.http import Handler
from common.auth import caller
from common.auth.caller import Caller
from common.errors import Forbidden, InvalidArgument
from worker.api.access.audit import MAX_FIELD_LENGTH, AuditLog, create_audit_queue, should_audit


@pytest.mark.parametrize(
    ("method", "path", "expected"),
    [
        ("POST", "/containers/create", True),
        ("DELETE", "/images/busybox", True),
        ("PUT", "/containers/web/archive", True),
        ("POST", "/exec/0a/start", True),
        ("POST", "/containers/wait/stop", True),
        ("GET", "/containers/json", False),
        ("HEAD", "/_ping", False),
        ("POST", "/containers/web/wait", False),
        ("POST", "/exec/0a/resize", False),
        ("POST", "/auth", False),
        ("PATCH", "/v2/app/blobs/uploads/1", False),
        ("PUT", "/v2/app/manifests/1.0", True),
        ("GET", "/containers/web/attach/ws", True),
        ("GET", "/shoal/v1/cluster/backup", True),
        ("GET", "/swarm/unlockkey", True),
        ("GET", "/swarm", False),
        ("GET", "/containers/web/archive", True),
        ("HEAD", "/containers/web/archive", False),
        ("GET", "/containers/web/export", True),
        ("GET", "/images/localhost:5000/app/get", True),
        ("GET", "/images/get", True),
        ("GET", "/images/get/json", False),
    ],
)
def test_only_mutating_and_sensitive_requests_are_audited(method: str, path: str, expected: bool) -> None:
    assert should_audit(method, path) is expected


class FakeLogQueue:
    def __init__(self) -> None:
        self.entries: list[dict[str, Any]] = []

    def put(self, line: bytes) -> None:
        assert line.endswith(b"}\n")
        self.entries.append(msgspec.json.decode(line))


@web.middleware
async def _identify_caller(request: web.Request, handler: Handler) -> web.StreamResponse:
    caller.set_caller(Caller("anna", "viewer", address="10.0.0.7"))
    return await handler(request)


async def _serve(request: web.Request) -> web.Response:
    if "forbidden" in request.path:
        raise Forbidden("permission denied")
    return http.empty_response()


async def audit_entries(method: str, path: str) -> list[dict[str, Any]]:
    lines: Any = FakeLogQueue()
    membership: Any = SimpleNamespace(node_id="n1")
    app = http.create_http_application()
    app.middlewares.append(_identify_caller)
    app.middlewares.insert(0, AuditLog(lines, membership).record_request)
    app.router.add_route("*", "/{path:.*}", _serve)
    async with TestClient(TestServer(app)) as client, client.request(method, path, data="password"):
        return list(lines.entries)


async def test_entry_records_caller_request_and_status() -> None:
    (line,) = await audit_entries(
        "POST", "/v1.44/images/create?fromImage=https://anna:word@host/app&buildargs=secret&tag=1"
    )
    assert line.pop("time").endswith("Z")
    assert line.pop("seconds") >= 0
    assert line == {
        "node": "n1",
        "user": "anna",
        "role": "viewer",
        "address": "10.0.0.7",
        "method": "POST",
        "path": "/images/create",
        "fromImage": "https://***@host/app",
        "tag": "1",
        "status": 204,
    }


async def test_forbidden_requests_are_logged_including_reads() -> None:
    assert [line["status"] for line in await audit_entries("GET", "/forbidden")] == [403]
    assert [line["status"] for line in await audit_entries("POST", "/forbidden")] == [403]
    assert await audit_entries("GET", "/info") == []


async def test_binary_and_overlong_values_are_logged_as_bounded_text() -> None:
    (line,) = await audit_entries("POST", "/a%0A%ff%22b?name=%ff%00" + "x" * 999)
    assert line["path"].startswith("/a\n")
    assert len(line["name"]) == MAX_FIELD_LENGTH


def test_invalid_log_destinations_are_rejected(tmp_path: Path) -> None:
    assert create_audit_queue("") is None
    for destination in ("audit.log", str(tmp_path), "syslog:http://host", "syslog:udp://"):
        with pytest.raises(InvalidArgument, match="invalid"):
            create_audit_queue(destination)
