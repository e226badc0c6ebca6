"""Decides which requests the cluster's audit log records although they change no stored object.

The node that the client calls records them, after it has authorized them. Its sockets, its TCP port and the dashboard's domain all
serve the same application.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from aiohttp import web

from common.api import http
from common.auth.caller import ADMIN, current_caller
from common.masking import mask_credentials
from common.protocol.access_audit import STORED_VALUES_HEADER, Access
from common.protocol.backup_files import DOWNLOAD_PATH
from common.protocol.checkup import REPAIR_PATH
from common.protocol.doctor import DOCTOR_PATH, NetworkDiagnosisRequest
from worker.api.access.access_reporter import AccessReporter
from worker.api.backups.backup_files import BackupFilesRequest
from worker.api.backups.backup_targets import BackupTargetKeyRequest
from worker.api.http import route_name
from worker.builder.unattended import is_unattended
from worker.engine.bundle.exec_spec import ExecRequest
from worker.engine.container.container import Container

MAX_TEXT_LENGTH = 200
_EXEC, _PORT_FORWARD = "exec", "port-forward"
_CONTAINER_ACTIONS = {
    "POST /containers/{id}/exec": _EXEC,
    "POST /containers/{id}/port-forward": _PORT_FORWARD,
    "POST /containers/{id}/attach": "attach",
    "GET /containers/{id}/attach/ws": "attach",
    "GET /containers/{id}/archive": "download",
    "GET /containers/{id}/export": "download",
}
_PROGRAM = re.compile(r"[\w./+-]+")  # anything else may be a whole command line, or an assignment


class AccessAuditor:
    """Records accesses. `record_request` must be the innermost middleware. `get_container` raises NotFound."""

    def __init__(self, reporter: AccessReporter, get_container: Callable[[str], Container]) -> None:
        self._reporter = reporter
        self._get_container = get_container

    @web.middleware
    async def record_request(self, request: web.Request, handler: http.Handler) -> web.StreamResponse:
        if action := _CONTAINER_ACTIONS.get(route_name(request)):
            detail = await _describe_container_detail(request, action)  # Docker rejects a bad body before the lookup
            container = self._get_container(request.match_info["id"])
            self._record_container_access(request, action, container.id, container.name, detail)
        elif access := await _describe_request(request):
            self._reporter.record(access, _request_line(request))

        response = await handler(request)
        stack = response.headers.get(STORED_VALUES_HEADER)
        if stack and not is_unattended():
            access = Access(action="read", kind="variables", name=stack)
            self._reporter.record_unless_repeated(access, _request_line(request))
        return response

    async def record_container_request(self, request: web.Request, id: str, name: str) -> None:
        """Record the request if it enters the container, which is on another node."""
        if action := _CONTAINER_ACTIONS.get(route_name(request)):
            detail = await _describe_container_detail(request, action)
            self._record_container_access(request, action, id, name, detail)

    def _record_container_access(self, request: web.Request, action: str, id: str, name: str, detail: str) -> None:
        access = Access(action=action, kind="container", id=id, name=name, detail=_shorten(detail))
        if action == _PORT_FORWARD:  # each forwarded connection is a request
            self._reporter.record_unless_repeated(access, _request_line(request))
        else:
            self._reporter.record(access, _request_line(request))


async def _describe_container_detail(request: web.Request, action: str) -> str:
    if action == _PORT_FORWARD:
        return f"port {http.required_query_int(request, 'port')}"
    if action == _EXEC:
        command = (await http.read_json(request, ExecRequest)).cmd
        return command[0] if command and _PROGRAM.fullmatch(command[0]) else ""
    return request.query.get("path", "")


async def _describe_request(request: web.Request) -> Access | None:
    if current_caller().role != ADMIN:  # these routes are for admins, and the manager has yet to reject a forwarded one
        return None
    forwarded_path = request.match_info.get("cluster_path")
    route = f"{request.method} /{forwarded_path}" if forwarded_path else route_name(request)

    if route == f"POST {REPAIR_PATH}":
        return Access(action="repair", kind="cluster", name="nodes")
    if route == f"POST {DOCTOR_PATH}" and (await http.read_json(request, NetworkDiagnosisRequest)).repair:
        return Access(action="repair", kind="cluster", name="networks")
    if route == f"POST {DOWNLOAD_PATH}":
        body = await http.read_json(request, BackupFilesRequest)
        return _describe_download(body.volume, body.path)
    if route == f"GET {DOWNLOAD_PATH}":
        return _describe_download(request.query.get("volume", ""), request.query.get("path", ""))
    if route in ("GET /shoal/v1/cluster/backup", "POST /shoal/v1/cluster/backup/save"):
        return Access(action="download", kind="cluster", name="backup")
    if route == "POST /shoal/v1/volumes/targets/key":
        target = (await http.read_json(request, BackupTargetKeyRequest)).name
        return Access(action="read", kind="backup target", name=_shorten(target), detail="key")
    return None


def _describe_download(volume: str, path: str) -> Access:
    return Access(action="download", kind="backup", name=_shorten(volume), detail=_shorten(path))


def _request_line(request: web.Request) -> str:
    return _shorten(f"{request.method} {request.path}")


def _shorten(text: str) -> str:
    return mask_credentials(text)[:MAX_TEXT_LENGTH].encode(errors="replace").decode()
