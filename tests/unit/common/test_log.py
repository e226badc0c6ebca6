"""Tests the node field of log entries and the filtering of aiohttp's log messages."""

import json
import subprocess
import sys

NODE_FIELD_SCRIPT = """
import structlog
from common.log import configure_logging, set_log_node
configure_logging("info", "shoald")
log = structlog.get_logger()
set_log_node("n1")
log.info("own")
set_log_node("n2")
log.info("later")
log.info("other", node="n9")
"""


def test_entries_have_current_node_id_unless_overridden() -> None:
    result = subprocess.run([sys.executable, "-c", NODE_FIELD_SCRIPT], capture_output=True, text=True, check=True)
    lines = [json.loads(line) for line in result.stderr.splitlines()]
    assert [(line["event"], line["node"]) for line in lines] == [("own", "n1"), ("later", "n2"), ("other", "n9")]


AIOHTTP_ERRORS_SCRIPT = """
import asyncio
import logging
from aiohttp.http_exceptions import BadHttpMessage
from common.log import configure_logging
configure_logging("info", "shoald")
for error in (asyncio.InvalidStateError("invalid state"), BadHttpMessage("by anybody"), ValueError("a fault")):
    try:
        raise error
    except Exception:
        logging.getLogger("aiohttp.server").exception("Unhandled exception")
"""


def test_harmless_aiohttp_errors_are_not_logged() -> None:
    result = subprocess.run([sys.executable, "-c", AIOHTTP_ERRORS_SCRIPT], capture_output=True, text=True, check=True)
    assert result.stderr.count("Traceback") == 1
    assert "ValueError: a fault" in result.stderr


def test_logging_to_a_full_disk_does_not_raise() -> None:
    program = (
        "import structlog; from common.log import configure_logging; configure_logging('info', 'shoald');"
        "log = structlog.get_logger(); log.info('a'); log.warning('b'); log.exception('c'); print('alive')"
    )
    with open("/dev/full", "w") as full:
        result = subprocess.run([sys.executable, "-c", program], stdout=subprocess.PIPE, stderr=full, check=False)
    assert result.stdout == b"alive\n"
