"""The order of a run: what takes longest begins first, so that no worker is left with it at the end. And what a slow machine changes."""

import gc
import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType

import pytest
import structlog
from hypothesis import HealthCheck, settings

from common import asyncio311

asyncio311.mend()

# How long an example takes depends on what else the machine does. A run has the examples of the run before; others come with
# --hypothesis-profile=others.
settings.register_profile("others", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("same", settings.get_profile("others"), derandomize=True, database=None)
settings.load_profile("same")

# A logged exception with all its local variables, framed and in colours, takes half a second.
_plain = structlog.dev.ConsoleRenderer(colors=False, exception_formatter=structlog.dev.plain_traceback)
structlog.configure(processors=[*structlog.get_config()["processors"][:-1], _plain])

# Tests write and sync thousands of small files.
if os.access("/dev/shm", os.W_OK):
    os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", "/dev/shm")

# What a file starts costs more than what it looks at: chaos and kills, a lab of hosts, a team of daemons, a daemon.
_COSTLY = ("chaos.run", "joins.run", "kills", "harness.lab", "harness.cluster", "harness.daemon", "harness.services")


@pytest.fixture
def open_path() -> Iterator[Path]:
    """A folder that other users may enter. Those above `tmp_path` are closed again by each run that begins."""
    with TemporaryDirectory(prefix="shoal-open-") as folder:
        os.chmod(folder, 0o755)
        yield Path(folder)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Files keep the order of their tests."""
    items.sort(key=lambda item: _rank(item.module) if isinstance(item, pytest.Function) else 0)


def pytest_collection_finish() -> None:
    """What is loaded by now stays: the garbage collector need not look at it after every few tests."""
    gc.freeze()


@cache
def _rank(module: ModuleType) -> int:
    used = tuple({getattr(value, "__module__", None) or "" for value in vars(module).values()})
    return next(
        (rank for rank, name in enumerate(_COSTLY) if any(one.startswith(f"tests.{name}") for one in used)),
        len(_COSTLY),
    )
