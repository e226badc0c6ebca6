"""Configures settings shared by all tests, and the order in which tests run."""

import gc
import os
import random
import signal
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType

import pytest
import structlog
from hypothesis import HealthCheck, settings

from common.aio import asyncio311
from tests.harness import skips
from tests.harness.needs import require

asyncio311.patch_asyncio()

# A shell starts background jobs with SIGINT ignored, and children inherit that. The tests' children must receive it.
signal.signal(signal.SIGINT, signal.default_int_handler)

# Deadlines are off because timing depends on machine load. Examples are the same in every run by default; use
# --hypothesis-profile=others for random ones.
settings.register_profile("others", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("same", settings.get_profile("others"), derandomize=True, database=None)
settings.load_profile("same")

# Rendering an exception with locals, frames and colors takes half a second.
_plain = structlog.dev.ConsoleRenderer(colors=False, exception_formatter=structlog.dev.plain_traceback)
structlog.configure(processors=[*structlog.get_config()["processors"][:-1], _plain])


def _is_shared_memory_usable() -> bool:
    """Return False in a default Docker container, whose /dev/shm has 64 MB and cannot hold programs."""
    if not os.access("/dev/shm", os.W_OK):
        return False
    status = os.statvfs("/dev/shm")
    return status.f_blocks * status.f_frsize >= 512 << 20 and not status.f_flag & os.ST_NOEXEC


# Tests write and sync thousands of small files.
if _is_shared_memory_usable():
    os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", "/dev/shm")

# Setup dominates a test file's run time. Most expensive first: released scripts, chaos and kill runs, a lab, a cluster of daemons,
# one daemon.
_EXPENSIVE_MODULES = (
    "released.runner",
    "soak.chaos.run",
    "soak.joins.run",
    "soak.kills",
    "dashboard.two_nodes",
    "harness.lab",
    "harness.cluster",
    "harness.daemon",
    "harness.services",
)


@pytest.fixture
def open_path() -> Iterator[Path]:
    """Provide a directory that other users can enter. Each new pytest run makes the parents of `tmp_path` private again."""
    with TemporaryDirectory(prefix="shoal-open-") as directory:
        os.chmod(directory, 0o755)
        yield Path(directory)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--shuffle", metavar="SEED", type=int, help="run the tests in a random order that SEED determines")
    parser.addoption("--reverse", action="store_true", help="run the tests in reverse order")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    for marker in item.iter_markers("needs"):
        require(*marker.args)


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(skips)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Iterator[None]:
    """Apply the requested order, then move expensive files to the front so that no worker is left with one at the end."""
    if (seed := config.getoption("--shuffle")) is not None:
        items.sort(key=lambda item: (_shuffle_key(seed, item.path.name), item.path, _shuffle_key(seed, item.name)))
    if config.getoption("--reverse"):
        items.reverse()
    yield  # pytest groups the tests that share a parametrized fixture
    items.sort(key=lambda item: _setup_cost_rank(item.module) if isinstance(item, pytest.Function) else 0)


def _shuffle_key(seed: int, name: str) -> float:
    """Derive a position from the name alone, so that running a single file reproduces its order in the full run."""
    return random.Random(f"{seed} {name}").random()


def pytest_collection_finish() -> None:
    """Exclude everything loaded so far from garbage collection, which would otherwise rescan it every few tests."""
    gc.freeze()


@cache
def _setup_cost_rank(module: ModuleType) -> int:
    module_names = tuple({getattr(value, "__module__", None) or "" for value in vars(module).values()})
    return next(
        (
            rank
            for rank, name in enumerate(_EXPENSIVE_MODULES)
            if any(module_name.startswith(f"tests.{name}") for module_name in module_names)
        ),
        len(_EXPENSIVE_MODULES),
    )
