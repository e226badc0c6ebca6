"""Runs both demos as a user would, including the fallback and Ctrl-C, and checks that they leave nothing behind."""

import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from examples.demo.__main__ import BLUEPRINT
from examples.demo.failover import ENTRIES, ENTRY_AFTER_FAILOVER, check_entries
from examples.lab.host import REPO
from examples.lab.layout import Folder, LabError
from tests.harness.lab import traces
from tests.harness.unprivileged import user_session

pytestmark = pytest.mark.long

CLUSTER_DEMO = "examples/demo/run"
SINGLE_NODE_DEMO = "examples/demo/single"
FALLBACK_NOTE = "This machine cannot host three nodes"
SINGLE_NODE_SUCCESS = "The single-node demo is complete."
# Every lab host mounts an overlay on /var/lib. The kernel stacks at most two, a limit that nested containers run into.
EXHAUST_OVERLAY_DEPTH = """
for _ in 1 2; do mount -t overlay -o "lowerdir=/var/lib:$1" overlay /var/lib; done
exec "$2"
"""


@contextmanager
def running_demo(*command: str) -> Iterator[subprocess.Popen[str]]:
    """Start a demo in its own process group, as a shell does. On exit, fail if it left anything behind."""
    with subprocess.Popen(
        command, cwd=REPO, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, process_group=0
    ) as demo:
        try:
            yield demo
        finally:
            demo.terminate()
    assert traces(Folder.named(f"demo-{demo.pid}"), BLUEPRINT) == []
    assert [
        *Path("/run/netns").glob(f"shoal-demo-{demo.pid}"),
        *Path("/dev/shm").glob(f"shoal-demo-{demo.pid}.*"),
    ] == []


def run_to_completion(*command: str) -> str:
    with running_demo(*command) as demo:
        output, _ = demo.communicate(timeout=600)
    assert demo.returncode == 0, output
    assert "$ docker" not in output
    return output


def read_until(demo: subprocess.Popen[str], text: str) -> None:
    assert demo.stdout is not None
    output = ""
    while text not in output:
        line = demo.stdout.readline()
        assert line, f"the demo exited before printing {text!r}:\n{output}"
        output += line


def test_cluster_demo_serves_its_data_from_another_node_after_a_power_failure() -> None:
    output = run_to_completion(CLUSTER_DEMO)
    assert FALLBACK_NOTE not in output
    before, after = output.split("Power off")
    (old_node,), (new_node,) = (set(re.findall(r"served by (\w+)", part)) for part in (before, after))
    assert f"{old_node} is off" in after
    assert new_node != old_node
    assert all(f"- {entry}\n" in after for entry in (*ENTRIES, ENTRY_AFTER_FAILOVER))


def test_missing_entry_fails_the_demo() -> None:
    with pytest.raises(LabError, match=r"does not list 'second'$"):
        check_entries("Guestbook, served by manager2\n- first\n", ["first", "second"])


@pytest.mark.needs("newuidmap")
def test_single_node_demo_replaces_a_killed_container_without_root() -> None:
    with user_session() as session:
        output = run_to_completion(*session, SINGLE_NODE_DEMO)
    assert output.partition("Kill a container")[2].count("Hello from hello.") == 3
    assert SINGLE_NODE_SUCCESS in output


@pytest.mark.needs("newuidmap")
def test_demo_without_root_names_what_is_missing() -> None:
    with user_session(has_subordinate_ids=False) as session, running_demo(*session, "make", "demo") as demo:
        output, _ = demo.communicate(timeout=60)
    assert demo.returncode != 0
    (missing,) = (line for line in output.splitlines() if line.startswith("  - "))
    assert "65536 subordinate IDs" in missing


def test_demo_falls_back_to_a_single_node_if_lab_hosts_cannot_boot(tmp_path: Path) -> None:
    output = run_to_completion(
        "unshare", "--mount", "sh", "-c", EXHAUST_OVERLAY_DEPTH, "sh", str(tmp_path), CLUSTER_DEMO
    )
    assert FALLBACK_NOTE in output
    assert re.search(r"Reason: .*/var/lib", output, re.DOTALL), output
    assert SINGLE_NODE_SUCCESS in output
    assert "Traceback" not in output


@pytest.mark.needs("newuidmap")
def test_ctrl_c_removes_a_cluster_that_has_replicated_its_volume_without_root() -> None:
    with user_session() as session:
        interrupt_demo(*session, CLUSTER_DEMO, step="Power off")


def test_ctrl_c_removes_a_single_node_while_containers_run() -> None:
    interrupt_demo(SINGLE_NODE_DEMO, step="Kill a container")


def interrupt_demo(*command: str, step: str) -> None:
    with running_demo(*command) as demo:
        read_until(demo, step)
        os.killpg(demo.pid, signal.SIGINT)
        output, _ = demo.communicate(timeout=120)
    assert demo.returncode == 128 + signal.SIGINT, output
    assert "Traceback" not in output
