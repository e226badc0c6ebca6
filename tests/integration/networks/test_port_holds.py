"""Tests that a restart takes the port of a host process only once the process has left it."""

import subprocess
import sys

import pytest

from tests.harness.lab import lab
from tests.harness.wait import until

pytestmark = pytest.mark.slow

LISTEN = "busybox httpd -f -p 2222 -h /tmp >/dev/null 2>&1 & echo $! >/tmp/listener"


@pytest.mark.parametrize("mode", ["ingress", "host"])
def test_restart_takes_only_a_free_port(mode: str) -> None:
    with lab(1, 0) as cluster_lab:
        (host,) = cluster_lab.hosts
        hold = host.root / "var/lib/shoal/foreign-ports/2222-tcp"

        def find_listeners() -> str:
            return host.run("ss", "-Hltnp", "sport = 2222")

        def restart() -> subprocess.CompletedProcess[str]:
            command = [sys.executable, "-m", "shoal", "-H", host.url, "restart", "git"]
            return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)

        host.run("sh", "-c", LISTEN)
        until(find_listeners, "the process listens")
        flags = ("--name", "git", "--init", "--publish", f"published=2222,target=80,mode={mode}")
        host.shoal("service", "create", "--detach", "--no-resolve-image", *flags, "busybox", "sleep", "9999")
        until(hold.exists, "the node sees the process", timeout=60)
        until(lambda: mode == "ingress" or "Failed" in host.shoal("service", "ps", "git"), "a task has failed")

        refused = restart()
        assert ("port is already allocated" in refused.stderr) == (mode == "host")
        assert hold.exists()

        host.run("sh", "-c", "kill $(cat /tmp/listener)")
        # The first restart's claim may reach the node only now, and the daemon then listens instead.
        until(lambda: "busybox" not in find_listeners(), "the process has left the port")
        taken = restart()
        assert taken.returncode == 0, taken.stderr
        until(find_listeners, "the service has the port")
        assert not hold.exists()
