"""Tests stopping the daemon during a host shutdown, which a fake `systemctl` reports."""

import os
from pathlib import Path

from tests.harness.daemon import Daemon, daemon
from tests.harness.images import busybox_archive
from tests.harness.wait import until

GRACEFUL_EXIT_SCRIPT = "trap 'echo tidied up >/data/end; exit 0' TERM; echo ready; while :; do sleep 0.1; done"
IGNORE_SIGTERM_SCRIPT = "trap '' TERM; echo ready; while :; do sleep 0.1; done"
NAMES = ("tidy", "deaf")


def test_containers_stop_at_shutdown_and_restart_at_next_boot(tmp_path: Path) -> None:
    systemctl = tmp_path / "systemctl"
    systemctl.write_text("#!/bin/sh\necho stopping\n")
    systemctl.chmod(0o755)
    with daemon(start=False) as node:
        node.start(env={"PATH": f"{tmp_path}:{os.environ['PATH']}"})
        node.docker("load", "--input", str(busybox_archive()))
        run = ("run", "--detach", "--volume", "data:/data", "--restart", "unless-stopped")
        node.docker(*run, "--name", "tidy", "busybox", "sh", "-c", GRACEFUL_EXIT_SCRIPT)
        node.docker(*run, "--name", "deaf", "--stop-timeout", "1", "busybox", "sh", "-c", IGNORE_SIGTERM_SCRIPT)
        pids = {_pid(node, name) for name in NAMES}
        for name in NAMES:
            until(lambda name=name: "ready" in node.docker("logs", name), f"{name} is ready")  # type: ignore[misc]
        assert node.stop() == 0
        assert not any(Path("/proc", str(pid)).exists() for pid in pids)
        node.start()
        for name in NAMES:
            until(lambda name=name: _pid(node, name) not in {0, *pids}, f"{name} runs again")  # type: ignore[misc]
        assert node.docker("exec", "deaf", "cat", "/data/end") == "tidied up\n"


def _pid(node: Daemon, name: str) -> int:
    pid: int = node.call_api(f"/containers/{name}/json")["State"]["Pid"]
    return pid
