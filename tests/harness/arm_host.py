"""Makes a lab's host report arm64. It still runs the programs of the real processor."""

import sys

from examples.lab.host import Host
from tests.harness.lab import ClusterLab

# The host's /etc is private. Its seccomp filter must stay that of the real processor.
_PRETEND_ARM64 = """
import os, platform, sys
real = os.uname()
def machine():
    return real.machine if "seccomp" in sys._getframe(1).f_code.co_filename else "aarch64"
platform.machine = machine
os.uname = lambda: os.uname_result((*real[:4], "aarch64"))
"""


def pretend_arm64(lab: ClusterLab, host: Host) -> None:
    """Restart the host's daemon, and wait until the cluster lists it as arm64."""
    host.run("sh", "-c", 'for each in /etc/python3.*; do echo "$0" >$each/sitecustomize.py; done', _PRETEND_ARM64)
    host.stop()
    # A preloaded interpreter would skip sitecustomize.
    Host.launch(host, [sys.executable, "-m", "shoal", "daemon", *host.lab.blueprint.flags])
    host.wait()
    lab.cluster.until_ready()
    lab.cluster.until(lambda: "arm64" in lab.cluster.ask("node", "inspect", host.name), "the host reports arm64")
