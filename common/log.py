"""Configures structured logging for the daemons: one line per event on stderr, as JSON unless stderr is a terminal."""

from __future__ import annotations

import logging
import sys
from asyncio import InvalidStateError
from contextlib import suppress

import structlog
from structlog.typing import EventDict, WrappedLogger

from common.container_output import omit_container_output
from common.masking import mask_nested_credentials

_default_fields: dict[str, str] = {}  # added to every log line


class _StderrLogger(structlog.WriteLogger):
    """Drops the lines that cannot be written, so that a full disk or a closed pipe does not stop the daemon."""

    def msg(self, message: str) -> None:
        with suppress(OSError):
            super().msg(message)

    debug = info = warning = error = critical = exception = msg


def set_log_node(id: str) -> None:
    """Add this node ID to all later log lines that do not name a node."""
    _default_fields["node"] = id


def _add_default_fields(_logger: WrappedLogger, _name: str, event: EventDict) -> EventDict:
    for key, value in _default_fields.items():
        event.setdefault(key, value)
    return event


def _mask_event(_logger: WrappedLogger, _name: str, event: EventDict) -> EventDict:
    return {key: _mask_value(value) for key, value in event.items()}


def _mask_value(value: object) -> object:
    if isinstance(value, str):
        value = omit_container_output(value)
    return mask_nested_credentials(value)


def _should_log(record: logging.LogRecord) -> bool:
    """Drop aiohttp's errors for malformed HTTP (any client can cause them) and for requests that race the shutdown timeout."""
    from aiohttp.http_exceptions import HttpProcessingError
    from aiohttp.web import RequestPayloadError

    ignored = (InvalidStateError, HttpProcessingError, RequestPayloadError)
    return not (record.exc_info and isinstance(record.exc_info[1], ignored))


def configure_logging(level: str, component: str) -> None:
    """Set up structlog once per process. `level`: debug, info, warning, error."""
    number = logging.getLevelNamesMapping()[level.upper()]
    terminal = sys.stderr.isatty()
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            _add_default_fields,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.processors.format_exc_info,
            _mask_event,
            structlog.dev.ConsoleRenderer() if terminal else structlog.processors.JSONRenderer(sort_keys=False),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(number),
        logger_factory=lambda *_: _StderrLogger(sys.stderr),
        cache_logger_on_first_use=True,
    )
    structlog.contextvars.bind_contextvars(component=component)
    logging.basicConfig(stream=sys.stderr, level=logging.WARNING, format="%(levelname)s %(name)s %(message)s")
    logging.getLogger("aiohttp.server").addFilter(_should_log)
