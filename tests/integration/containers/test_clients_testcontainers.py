"""Runs testcontainers for Python against a daemon, with a stub of its Ryuk image."""

import subprocess
import sys
from pathlib import Path

from tests.harness.daemon import REPO, Daemon
from tests.harness.plugins import DockerCli, requires_plugin
from tests.harness.reaper import REAPER_IMAGE, reaper_archive
from tests.harness.wait import until


@requires_plugin("compose")
def test_testcontainers(shoald: Daemon, tmp_path: Path) -> None:
    """The client runs in the daemon's network namespace, where the published ports are."""
    (tmp_path / "reaper.tar").write_bytes(reaper_archive())
    shoald.docker("load", "-i", str(tmp_path / "reaper.tar"))
    result = subprocess.run(
        shoald.inside(sys.executable, "-m", "tests.harness.testcontainers_tour"),
        cwd=REPO,
        env={**DockerCli(shoald, tmp_path).environment, "RYUK_CONTAINER_IMAGE": REAPER_IMAGE},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    until(lambda: not shoald.docker("ps", "-aq"), "all containers are removed, including the reaper")
