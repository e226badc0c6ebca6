"""Tests HostConfig.Init: the init process reaps orphans, forwards signals and returns the command's exit code."""

from tests.harness.daemon import Daemon
from tests.harness.wait import until

SPAWN_ORPHANS_SCRIPT = "for i in 1 2 3; do (sleep 0.3 &) ; done; exec sleep 1000"


def process_states(shoald: Daemon, name: str) -> list[str]:
    """Return the sorted process states in the container: S is sleeping, Z is a zombie.

    Uses `ps`, because a cgroup does not list zombies.
    """
    return sorted(
        line.split()[0][0] for line in shoald.docker("exec", name, "ps", "-o", "stat,comm").splitlines()[1:-1]
    )


def test_orphans_are_reaped(shoald: Daemon) -> None:
    for name, flags, expected in (("plain", [], ["S", "Z", "Z", "Z"]), ("reaped", ["--init"], ["S", "S"])):
        shoald.docker("run", "-d", "--name", name, *flags, "busybox", "sh", "-c", SPAWN_ORPHANS_SCRIPT)
        until(lambda name=name, expected=expected: process_states(shoald, name) == expected, f"{name}: {expected}")
    shoald.docker("rm", "-f", "plain", "reaped")


def test_exit_codes_and_signals_are_forwarded(shoald: Daemon) -> None:
    assert shoald.docker_result("run", "--rm", "--init", "busybox", "sh", "-c", "exit 3").returncode == 3
    shoald.docker("run", "-d", "--init", "--name", "stopped", "busybox", "sleep", "1000")
    until(lambda: len(process_states(shoald, "stopped")) == 2, "the init handles signals and has started the command")
    shoald.docker("stop", "-t", "20", "stopped")
    assert shoald.docker("inspect", "-f", "{{.State.ExitCode}}", "stopped").strip() == "143"
    shoald.docker("rm", "stopped")
