"""Writes a node's audit log: one JSON line for each request that changes state, reads files or keys, or is denied.

Only query parameters that name objects are logged. Bodies, headers and other parameters are omitted because they may contain secrets.
"""

from __future__ import annotations

import re
import time
from datetime import UTC, datetime
from pathlib import Path

import msgspec
from aiohttp import web

from common.api.http import Handler, client_address
from common.api.http_connection import is_anonymous
from common.auth import caller
from common.errors import InvalidArgument
from common.masking import mask_credentials
from worker.api.http import SKIP_AUDIT_KEY
from worker.host import host
from worker.membership.membership import NodeMembership
from worker.runtime.logdrivers.base import LogSourceContainer
from worker.runtime.logdrivers.file import FileLogDriver
from worker.runtime.logdrivers.queue import LogQueue
from worker.runtime.logdrivers.syslog import SyslogDriver

SYSLOG = "syslog"
MAX_FIELD_LENGTH = 300  # characters of a path or name
STATUS_CLIENT_CLOSED = 499  # the client disconnected or the daemon stopped before the response
_VERSION_PREFIX = re.compile(r"^/v[0-9]+\.[0-9]+(?=/)")
_LOGGED_PARAMETERS = ("name", "container", "fromImage", "repo", "tag", "t", "reference")
_READ_METHODS = ("GET", "HEAD", "OPTIONS")
_UNAUDITED_WRITES = re.compile(
    r"/auth|/session|/dashboard/(project|ticket)|/containers/[^/]+/(wait|resize)|/exec/[^/]+/resize|/build/cancel"
    r"|/v2/.+/blobs/uploads/?.*|/shoal/v1/(build/agent|checkup|repository(/deploy)?|cluster/stacks/[^/]+/selection)"
)
_SENSITIVE_READS = re.compile(  # reads that enter a container, or expose its files, an image, stored values or keys
    r"/containers/[^/]+/(attach/ws|archive|export)|/dashboard/exec/[^/]+|/images(/.+)?/get|/shoal/v1/cluster/backup|/swarm/unlockkey"
    r"|/shoal/v1/volumes/download|/shoal/v1/cluster/stacks/[^/]+/variables/values"
)


def create_audit_queue(setting: str) -> LogQueue | None:
    """Create the log queue for the setting FILE, syslog or syslog:ADDRESS, or return None for "". Raises InvalidArgument."""
    if not setting:
        return None
    kind, _, address = setting.partition(":")
    if kind == SYSLOG:
        options = {"syslog-address": address, "syslog-facility": "authpriv"}
        options |= {"syslog-format": "rfc5424micro"} if address and not address.startswith("unix") else {}
        return LogQueue(
            setting,
            SyslogDriver(LogSourceContainer(id="", name="shoald", hostname=host.hostname(), tag="shoald"), options),
        )
    path = Path(setting)
    if not path.is_absolute() or (path.exists() and not path.is_file()):
        raise InvalidArgument(
            f"invalid audit-log {setting!r}: must be an absolute file path, syslog, or an address such as syslog:udp://host:514"
        )
    return LogQueue(setting, FileLogDriver(path))


class AuditLog:
    """Logs audited requests. `record_request` must be the outermost middleware."""

    def __init__(self, queue: LogQueue, membership: NodeMembership) -> None:
        self._queue = queue
        self._membership = membership

    @web.middleware
    async def record_request(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        caller.set_caller(caller.DAEMON)  # the previous request on this connection may be another user's
        start, status = time.monotonic(), STATUS_CLIENT_CLOSED
        try:
            response = await handler(request)
            status = response.status
            return response
        finally:
            path = _VERSION_PREFIX.sub("", request.path)
            if not request.get(SKIP_AUDIT_KEY) and (should_audit(request.method, path) or status in (401, 403)):
                self._queue.put(self._format_entry(request, path, status, time.monotonic() - start))

    def _format_entry(self, request: web.Request, path: str, status: int, seconds: float) -> bytes:
        user = caller.current_caller()
        line = {
            "time": datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            "node": self._membership.node_id,
            "user": user.name,
            "role": user.role,
            "address": user.address or client_address(request),
            "method": request.method,
            "path": mask_credentials(path)[:MAX_FIELD_LENGTH],
            **{
                name: mask_credentials(request.query[name])[:MAX_FIELD_LENGTH]
                for name in _LOGGED_PARAMETERS
                if not is_anonymous(request) and name in request.query  # parsing a long query is slow
            },
            "status": status,
            "seconds": round(seconds, 3),
        }
        return msgspec.json.encode(line) + b"\n"


def should_audit(method: str, path: str) -> bool:
    """Return whether a request changes state or reads sensitive data. `path` has no API version prefix."""
    if method in _READ_METHODS:
        return method == "GET" and _SENSITIVE_READS.fullmatch(path) is not None
    return _UNAUDITED_WRITES.fullmatch(path) is None
