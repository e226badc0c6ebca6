"""Encodes a build and its steps as OpenTelemetry spans, in the JSON lines format that BuildKit clients read. Does no I/O."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Any, NamedTuple

from worker.builder.buildkit.messages import Vertex

MEDIA_TYPE = "application/vnd.buildkit.otlp.json.v0"
_NO_SPAN_ID = "0" * 16
_SPAN_KIND_INTERNAL = 1
_STATUS_ERROR = 1


class ParentTraceSpan(NamedTuple):
    """The client's span that the build belongs to: a trace id of 32 hex digits and a span id of 16."""

    trace: str
    span: str = _NO_SPAN_ID


def parse_traceparent(header: str, ref: str) -> ParentTraceSpan:
    """Parse a W3C `traceparent` header (00-TRACE-SPAN-FLAGS). Without a valid one, derive a trace id from the build's `ref`."""
    match header.split("-"):
        case [_, str(trace), str(span), _] if len(trace) == 32 and len(span) == 16 and _is_hex(trace + span):
            return ParentTraceSpan(trace, span)
    return ParentTraceSpan(hashlib.sha256(ref.encode()).hexdigest()[:32])


def _is_hex(text: str) -> bool:
    return all(digit in "0123456789abcdef" for digit in text)


def encode_trace(
    parent: ParentTraceSpan, name: str, start: datetime, end: datetime, error: str, steps: Iterable[Vertex]
) -> bytes:
    root_id = _span_id(parent.trace, name)
    lines = [
        _span(parent, root_id, name, start, end, error),
        *_step_spans(ParentTraceSpan(parent.trace, root_id), steps),
    ]
    return b"".join(json.dumps(line, separators=(",", ":")).encode() + b"\n" for line in lines)


def _step_spans(parent: ParentTraceSpan, steps: Iterable[Vertex]) -> Iterator[dict[str, Any]]:
    for step in steps:
        if step.started and step.completed:
            span = _span(
                parent, _span_id(parent.span, step.digest), step.name, step.started, step.completed, step.error
            )
            yield {
                **span,
                "Attributes": [_string_attribute("vertex", step.digest), _bool_attribute("cached", step.cached)],
            }


def _span(parent: ParentTraceSpan, id: str, name: str, start: datetime, end: datetime, error: str) -> dict[str, Any]:
    return {
        "Name": name,
        "SpanContext": _span_context(parent.trace, id),
        "Parent": _span_context(parent.trace, parent.span),
        "SpanKind": _SPAN_KIND_INTERNAL,
        "StartTime": _format_time(start),
        "EndTime": _format_time(end),
        "Attributes": None,
        "Status": {"Code": _STATUS_ERROR if error else 0, "Description": error},
        "Resource": [_string_attribute("service.name", "shoald")],
    }


def _span_context(trace: str, span: str) -> dict[str, Any]:
    return {"TraceID": trace, "SpanID": span, "TraceFlags": "01", "TraceState": "", "Remote": False}


def _span_id(*parts: str) -> str:
    return hashlib.sha256("\0".join(parts).encode("utf-8", "surrogateescape")).hexdigest()[:16]


def _format_time(moment: datetime) -> str:
    return moment.isoformat().replace("+00:00", "Z")


def _string_attribute(key: str, value: str) -> dict[str, Any]:
    return {"Key": key, "Value": {"Type": "STRING", "Value": value}}


def _bool_attribute(key: str, value: bool) -> dict[str, Any]:
    return {"Key": key, "Value": {"Type": "BOOL", "Value": value}}
