"""Defines the line that HAProxy logs for a request, and parses it. It performs no I/O.

Query strings are not logged, because they may contain secrets. Client-controlled text is Base64-encoded, so it cannot inject
fields or lines.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterator
from typing import NamedTuple

LOG_FD_VARIABLE = "LOG"  # environment variable with the pipe's descriptor
# Distinguishes the visitors behind a CDN that is not a trusted proxy. It must precede the rule that removes the header.
REMEMBER_VISITOR_RULE = "  http-request set-var(txn.visitor) req.hdr_ip(x-forwarded-for)"
_MAX_LINE_LENGTH = 4000  # bytes; pipe writes of up to 4096 are atomic
LOG_DIRECTIVE = f'  log "fd@${{{LOG_FD_VARIABLE}}}" len {_MAX_LINE_LENGTH} format raw local0'
_FIELDS = (  # the Lua action `log_response` writes the same fields
    *("%[date(0,ms)]", "%ci", "%ST", "%B", "%Ta", "%b", "%s", "%si"),
    "%[capture.req.method,bytes(0,30),base64]",
    "%[var(txn.host),bytes(0,255),base64]",
    "%[var({path}),field(1,#),bytes(0,2000),base64]",
    *("%[var(txn.termination)]/%ts", "%[var(txn.visitor)]", "%[stopping]"),
)
_ADDED_FIELD_DEFAULTS = ["--", "-", "0"]  # for a process that an earlier release started
_RESPONSE_START = "headers"  # the state in the lines of `log_response`
_ALREADY_LOGGED = "logged/"  # starts the state of a request for which the Lua script has written a line
AT_SHARE_STATE = "share"  # recorded for a request that worker/proxy/capacity.py refuses
_NO_SERVER = "<NOSRV>"
_ABANDONED_STATES = ("CR", "CQ", "CC", "CH")
# The node, the network or a removal ended the request, so it says nothing about the application.
_INFRASTRUCTURE_STATES = ("sC", "sQ", "RC", "DH", "KH")
_CAUSES = {  # by termination state (configuration manual, section 8.5)
    "SC": "the task refused the connection or is unreachable",
    "sC": "connecting to the task timed out",
    "SH": "the task closed the connection without a response",
    "sH": "the task did not respond within the route's timeout",
    "PH": "the task's response is not valid HTTP, or its headers are too large",
    "sQ": "no task became available in time",
    "RC": "the node has run out of sockets, ports or memory",
    "DH": "the task was removed before it responded",
    "KH": "the task was removed before it responded",
    AT_SHARE_STATE: "the route has reached its share of the proxy's connections",
}


class RequestRecord(NamedTuple):
    """Describes a finished request. `status` is negative if there was no response. `visitor` can be forged, unlike `client`."""

    finished_at: float
    client: str
    status: int
    size: int
    seconds: float
    backend: str
    server: str
    task_address: str
    method: str
    host: str
    path: str
    termination: str
    visitor: str
    is_draining: bool = False  # the process has been replaced

    @property
    def service_id(self) -> str:
        """Return the ID of the service whose task was chosen, or "" if none was."""
        return self.server.rpartition(".")[0]

    @property
    def is_response_start(self) -> bool:
        """Return whether this is an additional record, written when the response's headers arrived."""
        return self.termination == _RESPONSE_START

    @property
    def has_failed(self) -> bool:
        return self.status >= 500 and not self.was_abandoned

    @property
    def is_task_failure(self) -> bool:
        """Return whether a task sent a 5xx status, or caused one by not responding properly."""
        return self.has_failed and bool(self.service_id) and self.termination not in _INFRASTRUCTURE_STATES

    @property
    def was_abandoned(self) -> bool:
        """Return whether the client left before the response. HAProxy then logs a status that it never delivered."""
        return self.termination in _ABANDONED_STATES

    @property
    def found_no_task(self) -> bool:
        return self.termination == "SC" and self.server == _NO_SERVER

    @property
    def proxy_error(self) -> str:
        """Return why the proxy itself responded with 502, 503 or 504, or "" if it did not."""
        if self.status not in (502, 503, 504) or self.was_abandoned:
            return ""
        if self.found_no_task:
            return "no task is ready"
        if self.termination in _CAUSES:
            return _CAUSES[self.termination]
        if self.server == _NO_SERVER:
            return "the route is in maintenance or disabled, or its authentication is unavailable"
        is_from_task = self.termination.startswith(("-", "L")) or self.termination.endswith(("D", "L"))
        return "" if is_from_task else f"HAProxy ended the request in state {self.termination}"


def haproxy_log_directives(*, all_requests: bool) -> Iterator[str]:
    """Yield the frontend's logging directives. Without `all_requests`, HAProxy formats no line for a successful request."""
    yield LOG_DIRECTIVE
    yield "  option dontlognull"
    if all_requests:
        yield "  http-request set-var(txn.raw_path) path"
    else:
        yield "  option dontlog-normal"
    yield f"  log-format '{_log_format(all_requests=all_requests)}'"


def _log_format(*, all_requests: bool) -> str:
    path = "txn.raw_path" if all_requests else "txn.path"  # the latter is normalized for routing
    return " ".join(_FIELDS).format(path=path)


def script_log_format(*, all_requests: bool) -> str:
    """Return the format of a line that the Lua script writes, before HAProxy has measured the duration."""
    return _log_format(all_requests=all_requests).replace("%Ta", "%[date(0,ms),sub(txn.last_attempt_at)]")


def parse_request_record(line: bytes) -> RequestRecord | None:
    """Return None for any other line, such as that of a connection without a request."""
    fields = line.decode(errors="replace").split(" ")
    missing = len(_FIELDS) - len(fields)
    if missing > 0:
        fields += _ADDED_FIELD_DEFAULTS[-missing:]
    if len(fields) != len(_FIELDS) or not fields[0].isdecimal():
        return None

    is_draining = fields.pop() == "1"
    timestamp, client, status, size, duration, backend, server, address, method, host, path, state, visitor = fields
    if state.startswith(_ALREADY_LOGGED):
        return None

    return RequestRecord(
        finished_at=int(timestamp) / 1000,
        client=client,
        status=int(status),
        size=int(size),
        seconds=max(0, int(duration)) / 1000,
        backend=backend,
        server=server,
        task_address=address,
        method=_decode_field(method),
        host=_decode_field(host),
        path=_decode_field(path),
        termination=_parse_termination(state),
        visitor=client if visitor == "-" else visitor,
        is_draining=is_draining,
    )


def _parse_termination(field: str) -> str:
    """Return the state that the Lua script recorded when it responded in HAProxy's place, or else HAProxy's own."""
    recorded, _, own = field.rpartition("/")
    if own in _ABANDONED_STATES:
        return own
    return recorded.strip("-") or own


def _decode_field(field: str) -> str:
    return "" if field == "-" else b64decode(field).decode(errors="backslashreplace")
