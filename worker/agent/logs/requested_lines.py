"""Reads the part of a log that a manager requests."""

from __future__ import annotations

from datetime import datetime, timedelta

from common.model import EPOCH
from common.protocol.wire import LogRequest
from worker.runtime.base import LogBatches, LogReader


def read_requested_lines(log: LogReader, request: LogRequest) -> LogBatches:
    return log.read_batches(
        follow=request.follow,
        tail=request.tail,
        since=to_nanos(request.since) if request.since else None,
        until=to_nanos(request.until) if request.until else None,
        pattern=request.pattern,
        context=request.context,
    )


def to_nanos(time: datetime) -> int:
    return (time - EPOCH) // timedelta(microseconds=1) * 1000
