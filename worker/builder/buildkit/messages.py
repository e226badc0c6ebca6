"""Defines the subset of BuildKit's Control and LLBBridge messages that the builder uses.

Names follow control.proto, gateway.proto, worker.proto and ops.proto.
"""

from __future__ import annotations

from datetime import datetime
from typing import Annotated

from worker.builder.buildkit.protobuf import ProtobufMessage
from worker.builder.buildkit.session_messages import Stat


class Empty(ProtobufMessage, frozen=True, kw_only=True):
    pass


class Platform(ProtobufMessage, frozen=True, kw_only=True):
    architecture: Annotated[str, 1] = ""
    os: Annotated[str, 2] = ""
    variant: Annotated[str, 3] = ""


class Version(ProtobufMessage, frozen=True, kw_only=True):
    package: Annotated[str, 1] = ""
    version: Annotated[str, 2] = ""
    revision: Annotated[str, 3] = ""


class Worker(ProtobufMessage, frozen=True, kw_only=True):
    id: Annotated[str, 1] = ""
    labels: Annotated[dict[str, str], 2] = {}
    platforms: Annotated[tuple[Platform, ...], 3] = ()
    buildkit_version: Annotated[Version | None, 5] = None


class InfoResponse(ProtobufMessage, frozen=True, kw_only=True):
    buildkit_version: Annotated[Version | None, 1] = None


class ListWorkersResponse(ProtobufMessage, frozen=True, kw_only=True):
    record: Annotated[tuple[Worker, ...], 1] = ()


class TypedAttrs(ProtobufMessage, frozen=True, kw_only=True):
    """Serves as both CacheOptionsEntry and Exporter."""

    type: Annotated[str, 1] = ""
    attrs: Annotated[dict[str, str], 2] = {}


class CacheOptions(ProtobufMessage, frozen=True, kw_only=True):
    exports: Annotated[tuple[TypedAttrs, ...], 4] = ()
    imports: Annotated[tuple[TypedAttrs, ...], 5] = ()


class Definition(ProtobufMessage, frozen=True, kw_only=True):
    """An LLB definition: a list of encoded operations, the last of which is the result."""

    operations: Annotated[tuple[bytes, ...], 1] = ()
    metadata: Annotated[dict[str, bytes], 2] = {}  # by operation digest


class SolveRequest(ProtobufMessage, frozen=True, kw_only=True):
    """The request of Control/Solve. A client that runs its own frontend, as buildx does, omits `definition` and `frontend`."""

    ref: Annotated[str, 1] = ""
    definition: Annotated[Definition | None, 2] = None
    exporter: Annotated[str, 3] = ""  # sent instead of `exporters` by clients before 0.14
    exporter_attrs: Annotated[dict[str, str], 4] = {}
    session: Annotated[str, 5] = ""
    frontend: Annotated[str, 6] = ""
    frontend_attrs: Annotated[dict[str, str], 7] = {}
    cache: Annotated[CacheOptions, 8] = CacheOptions()
    entitlements: Annotated[tuple[str, ...], 9] = ()
    frontend_inputs: Annotated[dict[str, bytes], 10] = {}
    internal: Annotated[bool, 11] = False
    source_policy: Annotated[bytes, 12] = b""
    exporters: Annotated[tuple[TypedAttrs, ...], 13] = ()


class SolveResponse(ProtobufMessage, frozen=True, kw_only=True):
    exporter_response: Annotated[dict[str, str], 1] = {}


class StatusRequest(ProtobufMessage, frozen=True, kw_only=True):
    ref: Annotated[str, 1] = ""


class Vertex(ProtobufMessage, frozen=True, kw_only=True):
    digest: Annotated[str, 1] = ""
    inputs: Annotated[tuple[str, ...], 2] = ()
    name: Annotated[str, 3] = ""
    cached: Annotated[bool, 4] = False
    started: Annotated[datetime | None, 5] = None
    completed: Annotated[datetime | None, 6] = None
    error: Annotated[str, 7] = ""


class VertexStatus(ProtobufMessage, frozen=True, kw_only=True):
    id: Annotated[str, 1] = ""
    vertex: Annotated[str, 2] = ""
    name: Annotated[str, 3] = ""
    current: Annotated[int, 4] = 0
    total: Annotated[int, 5] = 0
    timestamp: Annotated[datetime | None, 6] = None
    started: Annotated[datetime | None, 7] = None
    completed: Annotated[datetime | None, 8] = None


class VertexLog(ProtobufMessage, frozen=True, kw_only=True):
    vertex: Annotated[str, 1] = ""
    timestamp: Annotated[datetime | None, 2] = None
    stream: Annotated[int, 3] = 0
    msg: Annotated[bytes, 4] = b""


class SourceInfo(ProtobufMessage, frozen=True, kw_only=True):
    filename: Annotated[str, 1] = ""
    data: Annotated[bytes, 2] = b""


class Position(ProtobufMessage, frozen=True, kw_only=True):
    line: Annotated[int, 1] = 0
    character: Annotated[int, 2] = 0


class Range(ProtobufMessage, frozen=True, kw_only=True):
    start: Annotated[Position, 1] = Position()
    end: Annotated[Position, 2] = Position()


class VertexWarning(ProtobufMessage, frozen=True, kw_only=True):
    vertex: Annotated[str, 1] = ""
    level: Annotated[int, 2] = 0
    short: Annotated[bytes, 3] = b""
    detail: Annotated[tuple[bytes, ...], 4] = ()
    url: Annotated[str, 5] = ""
    info: Annotated[SourceInfo | None, 6] = None
    ranges: Annotated[tuple[Range, ...], 7] = ()


class StatusResponse(ProtobufMessage, frozen=True, kw_only=True):
    vertexes: Annotated[tuple[Vertex, ...], 1] = ()
    statuses: Annotated[tuple[VertexStatus, ...], 2] = ()
    logs: Annotated[tuple[VertexLog, ...], 3] = ()
    warnings: Annotated[tuple[VertexWarning, ...], 4] = ()


class Capability(ProtobufMessage, frozen=True, kw_only=True):
    id: Annotated[str, 1] = ""
    enabled: Annotated[bool, 2] = False


class Pong(ProtobufMessage, frozen=True, kw_only=True):
    frontend: Annotated[tuple[Capability, ...], 1] = ()
    llb: Annotated[tuple[Capability, ...], 2] = ()
    workers: Annotated[tuple[Worker, ...], 3] = ()


class BridgeSolveRequest(ProtobufMessage, frozen=True, kw_only=True):
    """The request of LLBBridge/Solve."""

    definition: Annotated[Definition | None, 1] = None
    frontend: Annotated[str, 2] = ""
    frontend_opt: Annotated[dict[str, str], 3] = {}
    cache_imports: Annotated[tuple[TypedAttrs, ...], 12] = ()
    frontend_inputs: Annotated[dict[str, Definition], 13] = {}
    source_policies: Annotated[tuple[bytes, ...], 15] = ()


class Input(ProtobufMessage, frozen=True, kw_only=True):
    digest: Annotated[str, 1] = ""
    index: Annotated[int, 2] = 0


class Source(ProtobufMessage, frozen=True, kw_only=True):
    identifier: Annotated[str, 1] = ""
    attrs: Annotated[dict[str, str], 2] = {}


class Copy(ProtobufMessage, frozen=True, kw_only=True):
    """A FileActionCopy. `contents` copies only a directory's contents, and `unpack` extracts an archive."""

    src: Annotated[str, 1] = ""
    dest: Annotated[str, 2] = ""
    contents: Annotated[bool, 6] = False
    unpack: Annotated[bool, 7] = False
    include: Annotated[tuple[str, ...], 12] = ()
    exclude: Annotated[tuple[str, ...], 13] = ()


class FileAction(ProtobufMessage, frozen=True, kw_only=True):
    """A file action. `input` is the index of the input that it changes, or -1 for an empty directory."""

    input: Annotated[int, 1] = 0
    copy: Annotated[Copy | None, 4] = None


class FileOperation(ProtobufMessage, frozen=True, kw_only=True):
    actions: Annotated[tuple[FileAction, ...], 2] = ()


class Operation(ProtobufMessage, frozen=True, kw_only=True):
    inputs: Annotated[tuple[Input, ...], 1] = ()
    source: Annotated[Source | None, 3] = None
    file: Annotated[FileOperation | None, 4] = None


class Ref(ProtobufMessage, frozen=True, kw_only=True):
    id: Annotated[str, 1] = ""
    definition: Annotated[Definition | None, 2] = None


class Result(ProtobufMessage, frozen=True, kw_only=True):
    ref: Annotated[Ref | None, 3] = None
    metadata: Annotated[dict[str, bytes], 10] = {}


class BridgeSolveResponse(ProtobufMessage, frozen=True, kw_only=True):
    result: Annotated[Result | None, 3] = None


class StatFileRequest(ProtobufMessage, frozen=True, kw_only=True):
    ref: Annotated[str, 1] = ""
    path: Annotated[str, 2] = ""


class StatFileResponse(ProtobufMessage, frozen=True, kw_only=True):
    stat: Annotated[Stat | None, 1] = None


class FileRange(ProtobufMessage, frozen=True, kw_only=True):
    offset: Annotated[int, 1] = 0
    length: Annotated[int, 2] = 0


class ReadFileRequest(ProtobufMessage, frozen=True, kw_only=True):
    ref: Annotated[str, 1] = ""
    path: Annotated[str, 2] = ""
    range: Annotated[FileRange | None, 3] = None


class ReadFileResponse(ProtobufMessage, frozen=True, kw_only=True):
    data: Annotated[bytes, 1] = b""


class Any(ProtobufMessage, frozen=True, kw_only=True):
    type_url: Annotated[str, 1] = ""
    value: Annotated[bytes, 2] = b""


class RpcStatus(ProtobufMessage, frozen=True, kw_only=True):
    """A google.rpc.Status message."""

    code: Annotated[int, 1] = 0
    message: Annotated[str, 2] = ""
    details: Annotated[tuple[Any, ...], 3] = ()


class ReturnRequest(ProtobufMessage, frozen=True, kw_only=True):
    result: Annotated[Result | None, 1] = None
    error: Annotated[RpcStatus | None, 2] = None


class UsageRecord(ProtobufMessage, frozen=True, kw_only=True):
    id: Annotated[str, 1] = ""
    mutable: Annotated[bool, 2] = False
    in_use: Annotated[bool, 3] = False
    size: Annotated[int, 4] = 0
    created_at: Annotated[datetime | None, 6] = None
    last_used_at: Annotated[datetime | None, 7] = None
    usage_count: Annotated[int, 8] = 0
    description: Annotated[str, 9] = ""
    record_type: Annotated[str, 10] = ""
    shared: Annotated[bool, 11] = False
    parents: Annotated[tuple[str, ...], 12] = ()


class DiskUsageRequest(ProtobufMessage, frozen=True, kw_only=True):
    filter: Annotated[tuple[str, ...], 1] = ()


class DiskUsageResponse(ProtobufMessage, frozen=True, kw_only=True):
    record: Annotated[tuple[UsageRecord, ...], 1] = ()


class PruneRequest(ProtobufMessage, frozen=True, kw_only=True):
    filter: Annotated[tuple[str, ...], 1] = ()
    all: Annotated[bool, 2] = False
    keep_duration: Annotated[int, 3] = 0
    reserved_space: Annotated[int, 4] = 0
    max_used_space: Annotated[int, 5] = 0
    min_free_space: Annotated[int, 6] = 0
