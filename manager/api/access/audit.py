"""Streams past and new audit records as JSON lines (`GET /shoal/v1/cluster/audit`), and records what nodes report."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Sequence

import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.api.filters import QueryFilters
from common.api.timestamps import parse_timestamp_ns
from common.auth import caller
from common.errors import Forbidden, InvalidArgument
from common.protocol import access_audit
from common.protocol.access_audit import MAX_ACCESSES_PER_REPORT, AccessReport
from common.responses.cluster import AuditRecordJson
from manager.api.base import Endpoints
from manager.auth.ca.authorizer import PEER_KEY
from manager.state.access.audit import audit_entry_time, encode_access_record, format_audit_entry
from manager.store.audit_trail import WORKER_ROLE, AuditEntry

PATH = "/shoal/v1/cluster/audit"
_BATCH_SIZE = 200  # records processed before yielding to the event loop
_FILTERS = ("user", "type", "event", "name")


class AccessReportApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.post(access_audit.PATH, self.record)]

    async def record(self, request: web.Request) -> web.Response:
        """Raises Unavailable, after which the node repeats its report."""
        report = await http.read_json(request, AccessReport)
        if len(report.accesses) > MAX_ACCESSES_PER_REPORT:
            raise InvalidArgument(f"a report can have at most {MAX_ACCESSES_PER_REPORT} accesses: split it")
        peer = request.get(PEER_KEY)
        node_id = peer.node_id if peer else self._context.node_id

        store = self._context.store
        await store.barrier()  # a commit that fails for lack of a quorum could still be applied later, once per attempt
        for access in report.accesses:
            reported = replace(access, role=WORKER_ROLE) if peer else access
            await store.commit([], record=encode_access_record(store.view(), reported, node_id))
        return http.empty_response()


class AuditApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [web.get(PATH, self.read, allow_head=False)]

    async def read(self, request: web.Request) -> web.StreamResponse:
        """Stream the audit log. As in GET /events, `until` ends the stream and `since` requests past records.

        `GET /shoal/v1/cluster/audit`: Streams audit records. Takes `since`, `until` and `filters` as in `GET /events`. The
        filters are `user`, `type`, `event` and `name`.
        """
        if caller.current_caller().role != caller.ADMIN:
            raise Forbidden("reading the audit log requires the admin role")
        filters = QueryFilters.parse(request.query.get("filters"), _FILTERS)
        since, until = (
            parse_timestamp_ns(text) if (text := request.query.get(name)) else None for name in ("since", "until")
        )
        return await http.stream_response(request, self._stream_records(filters, since, until), "application/x-ndjson")

    async def _stream_records(
        self, filters: QueryFilters, since: int | None, until: int | None
    ) -> AsyncGenerator[bytes, None]:
        store = self._context.store
        events = store.watch()
        revision = store.view().revision
        past = store.audit_entries() if since is not None or _has_passed(until) else ()
        async for line in self._encode_records(past, filters, since or 0, until):
            yield line
        while not _has_passed(until):
            try:
                async with asyncio.timeout(None if until is None else (until - time.time_ns()) / 1e9):
                    await anext(events)
            except TimeoutError:
                return
            if entries := store.audit_entries(revision):
                revision = entries[-1].revision
                async for line in self._encode_records(entries, filters, 0, until):
                    yield line

    async def _encode_records(
        self, records: Sequence[AuditEntry], filters: QueryFilters, since: int, until: int | None
    ) -> AsyncGenerator[bytes, None]:
        for start in range(0, len(records), _BATCH_SIZE):
            view, batch = self._context.view, records[start : start + _BATCH_SIZE]
            formatted = [
                format_audit_entry(view, entry)
                for entry in batch
                if since <= _timestamp_ns(entry) and (until is None or _timestamp_ns(entry) <= until)
            ]
            if lines := [msgspec.json.encode(item) + b"\n" for item in formatted if matches_filters(item, filters)]:
                yield b"".join(lines)
            await asyncio.sleep(0)


def _timestamp_ns(entry: AuditEntry) -> int:
    return int(audit_entry_time(entry).timestamp() * 1_000_000) * 1000


def _has_passed(until: int | None) -> bool:
    return until is not None and until <= time.time_ns()


def matches_filters(record: AuditRecordJson, filters: QueryFilters) -> bool:
    """Return whether the record matches the user filter and one of its objects matches all the other filters."""
    return filters.matches_exact("user", record["User"]) and any(
        filters.matches_exact("type", obj["Kind"])
        and filters.matches_exact("event", obj["Action"])
        and (
            "name" not in filters or obj["Name"] in filters.values("name") or filters.matches_prefix("name", obj["ID"])
        )
        for obj in record["Objects"]
    )
