"""Tests that a host-by-host upgrade disturbs no task.

The simulated newer version sends extra message types and has an extra spec field.
"""

import json
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from examples.lab.host import REPO, Host
from tests.harness.lab import lab, tasks_on
from tests.harness.services import SLEEP
from tests.harness.wait import until
from tests.soak.chaos.clients import OutcomeUnknown, RequestNotSent, call_api

pytestmark = pytest.mark.long

INSPECT_SERVICE_COMMAND = ("curl", "-sS", "--unix-socket", "/run/shoal/shoal.sock", "http://shoal/services/web")
_SERVICE_SPEC_HEADER = "class ServiceSpec(Spec, frozen=True, kw_only=True):\n"
NEWER_VERSION_PATCHES = {  # code that the newer version appends to each module
    "common/protocol/wire.py": """
class Mood(Message, frozen=True, kw_only=True):
    good: bool = True

_from_worker = msgspec.msgpack.Decoder(FromWorker | Mood)
_from_manager = msgspec.msgpack.Decoder(FromManager | Mood)
""",
    "worker/agent/connection.py": """
_send = ManagerConnection.send
async def _talk(self, message):
    await _send(self, wire.Mood())
    await _send(self, message)
ManagerConnection.send = _talk
""",
    "manager/dispatcher/session.py": """
_send = WorkerSession._send
async def _talk(self, message):
    await _send(self, message)
    await _send(self, wire.Mood())
WorkerSession._send = _talk
""",
    "manager/store/raft/core/messages.py": """
class Mood(RaftMessageBase, frozen=True):
    good: bool = True

Message = Message | Mood
decode_message = msgspec.msgpack.Decoder(Message).decode
""",
    "manager/store/raft/core/core.py": """
_HANDLERS[m.Mood] = lambda state, message: None
""",
    "manager/store/raft/core/election.py": """
from manager.store.raft.core.messages import Mood
_heartbeat = broadcast_heartbeat
def broadcast_heartbeat(state):
    for peer in state.peers:
        state.send(Mood(state.id, peer, state.term))
    _heartbeat(state)
""",
}


def write_newer_version(directory: Path) -> None:
    for package in ("shoal", "manager", "worker", "common", "cli"):
        shutil.copytree(REPO / package, directory / package)  # includes the bytecode cache, which mostly stays valid
    for name, patch in NEWER_VERSION_PATCHES.items():
        with (directory / name).open("a") as module:
            module.write(patch)
    model = directory / "common/model/service.py"
    text = model.read_text()
    assert _SERVICE_SPEC_HEADER in text
    model.write_text(text.replace(_SERVICE_SPEC_HEADER, f"{_SERVICE_SPEC_HEADER}    weather: dict[str, str] = {{}}\n"))


def upgrade(host: Host) -> None:
    write_newer_version(host.root / "tmp/later")
    host.stop()
    shoald = ("setsid", "--fork", "env", "PYTHONPATH=/tmp/later", sys.executable, "-m", "shoal", "daemon")
    with host.log.open("ab") as log:
        subprocess.run(host.command(*shoald), stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=True)
    host.wait()


def update_service(manager: Host, **fields: Any) -> None:
    """Update the service through `manager`, with retries because leadership can change at any time on a busy machine."""

    def try_update() -> bool:
        with suppress(RequestNotSent, OutcomeUnknown):
            _, service = call_api(manager, "GET", "/services/web", timeout=30)
            path = f"/services/web/update?version={service['Version']['Index']}"
            status, response = call_api(manager, "POST", path, service["Spec"] | fields, timeout=30)
            assert status in (200, 409, 503), response
            return status == 200
        return False

    until(try_update, f"the service is updated through {manager.name}")


@pytest.mark.slow
def test_a_cluster_is_upgraded_host_by_host() -> None:
    with lab(managers=3, workers=1) as cluster_lab:
        # On a busy machine, a daemon restart can take longer than the default heartbeat grace period.
        cluster_lab.cluster.ask("swarm", "update", "--dispatcher-heartbeat", "120s")
        cluster_lab.cluster.ask("service", "create", "--detach", "--no-resolve-image", "--name", "web", "--replicas", "8",
                         "busybox", *SLEEP)  # fmt: skip
        cluster_lab.cluster.until_running("web", 8)
        before = {host.name: tasks_on(host) for host in cluster_lab.hosts}
        first, *others = cluster_lab.managers
        for host in (first, *cluster_lab.workers, *others):
            upgrade(host)
            cluster_lab.cluster.until_ready()
            if host is first:
                update_service(first, Weather={"sun": "shines"})
            for manager in cluster_lab.managers:
                update_service(manager, Labels={"upgraded": host.name, "by": manager.name})
            assert {host.name: tasks_on(host) for host in cluster_lab.hosts} == before
        for manager in cluster_lab.managers:
            assert json.loads(manager.run(*INSPECT_SERVICE_COMMAND))["Spec"]["Weather"] == {"sun": "shines"}
        for host in cluster_lab.hosts:
            assert "invalid message" not in host.log.read_text()
