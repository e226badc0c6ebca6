"""Reads the clusters that each release stored (tests/data/make_cluster.py), and boots hosts for them."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from examples.lab.host import Host
from examples.lab.layout import OUTSIDE
from tests.data import make_cluster
from tests.harness.lab import service_containers
from tests.harness.release import VersionedLab, lab_at_time

DEVELOPMENT_BUILDS = ("de89a830", "796f150c")  # of 0.2.0, without project volumes and stored pins
# Up to 0.6.0, a cached build step could be outdated, so the current code does not reuse it.
OUTDATED_CACHE_RELEASES = (*DEVELOPMENT_BUILDS, "457761a4", "bd34eae9", "4744f510", "e7cec61f", "8e72853b")
RELEASES = (*OUTDATED_CACHE_RELEASES, "7591a162", "ead2a403")


class Recording(NamedTuple):
    """Holds a release's fixture: its directory, and the content of recorded.json."""

    directory: Path
    recorded: dict[str, Any]
    is_development_build: bool
    has_outdated_cache: bool


def read_recording(release: str) -> Recording:
    directory = make_cluster.DATA / f"cluster-{release}"
    return Recording(
        directory,
        json.loads((directory / "recorded.json").read_text()),
        is_development_build=release in DEVELOPMENT_BUILDS,
        has_outdated_cache=release in OUTDATED_CACHE_RELEASES,
    )


@contextmanager
def boot_hosts(recording: Recording, workers: int, *flags: str) -> Iterator[VersionedLab]:
    with lab_at_time(
        recording.recorded["time"] + 10, [*make_cluster.DAEMON_FLAGS, *flags], managers=1, workers=workers
    ) as lab:
        for host in lab.hosts:
            (host.root / "etc/resolv.conf").write_text(f"nameserver {OUTSIDE}\n")  # lookups stay in the lab
        yield lab


def read_task_file(host: Host, service: str, path: str) -> str:
    return "".join(host.docker("exec", id, "/file_server", "cat", path) for id in service_containers(host, service)[:1])
