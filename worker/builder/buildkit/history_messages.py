"""Defines the messages of BuildKit's build history (control.proto) and containerd's Content service (content.proto).

Clients use the latter to read the blobs that a record refers to. Names follow the upstream definitions.
"""

from __future__ import annotations

from datetime import datetime
from typing import Annotated

from worker.builder.buildkit.messages import RpcStatus, TypedAttrs
from worker.builder.buildkit.protobuf import ProtobufMessage

STARTED, COMPLETE, DELETED = 0, 1, 2


class BuildHistoryRequest(ProtobufMessage, frozen=True, kw_only=True):
    active_only: Annotated[bool, 1] = False
    ref: Annotated[str, 2] = ""
    early_exit: Annotated[bool, 3] = False


class Descriptor(ProtobufMessage, frozen=True, kw_only=True):
    media_type: Annotated[str, 1] = ""
    digest: Annotated[str, 2] = ""
    size: Annotated[int, 3] = 0


class BuildHistoryRecord(ProtobufMessage, frozen=True, kw_only=True):
    ref: Annotated[str, 1] = ""
    frontend: Annotated[str, 2] = ""
    frontend_attrs: Annotated[dict[str, str], 3] = {}
    exporters: Annotated[tuple[TypedAttrs, ...], 4] = ()
    error: Annotated[RpcStatus | None, 5] = None
    created_at: Annotated[datetime | None, 6] = None
    completed_at: Annotated[datetime | None, 7] = None
    exporter_response: Annotated[dict[str, str], 9] = {}
    trace: Annotated[Descriptor | None, 13] = None
    pinned: Annotated[bool, 14] = False
    cached_steps: Annotated[int, 15] = 0
    total_steps: Annotated[int, 16] = 0
    completed_steps: Annotated[int, 17] = 0


class BuildHistoryEvent(ProtobufMessage, frozen=True, kw_only=True):
    type: Annotated[int, 1] = STARTED
    record: Annotated[BuildHistoryRecord | None, 2] = None


class UpdateBuildHistoryRequest(ProtobufMessage, frozen=True, kw_only=True):
    ref: Annotated[str, 1] = ""
    pinned: Annotated[bool, 2] = False
    delete: Annotated[bool, 3] = False


class ContentInfo(ProtobufMessage, frozen=True, kw_only=True):
    digest: Annotated[str, 1] = ""
    size: Annotated[int, 2] = 0
    created_at: Annotated[datetime | None, 3] = None
    updated_at: Annotated[datetime | None, 4] = None


class ContentInfoRequest(ProtobufMessage, frozen=True, kw_only=True):
    digest: Annotated[str, 1] = ""


class ContentInfoResponse(ProtobufMessage, frozen=True, kw_only=True):
    info: Annotated[ContentInfo | None, 1] = None


class ReadContentRequest(ProtobufMessage, frozen=True, kw_only=True):
    """Requests a byte range. A `size` of 0 means everything after `offset`."""

    digest: Annotated[str, 1] = ""
    offset: Annotated[int, 2] = 0
    size: Annotated[int, 3] = 0


class ReadContentResponse(ProtobufMessage, frozen=True, kw_only=True):
    offset: Annotated[int, 1] = 0
    data: Annotated[bytes, 2] = b""
