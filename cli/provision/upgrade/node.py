"""Changes and observes one host during an upgrade. Every operation is safe to repeat, and raises CliError."""

from __future__ import annotations

from cli.api.address import Endpoint
from cli.api.client import DaemonClient
from cli.provision import install
from cli.provision.bundle import ReleaseBundle
from cli.provision.facts import HostFacts, parse_daemon_info
from cli.provision.progress import Report
from cli.provision.remote import RemoteHost

BACKUP_DIR = "/opt/shoal/backups"
_API_TIMEOUT = 30.0  # seconds without a response
_SESSION_METRIC = b"\nshoal_worker_session_up 1"
# Replaces `shoal system dial-stdio`, which a broken release may fail to run.
_RELAY_SCRIPT = """
import os, socket, sys, threading
daemon = socket.socket(socket.AF_UNIX)
if daemon.connect_ex("/run/shoal/shoal.sock"):
    sys.exit("shoald is not running")
def send():
    while data := os.read(0, 65536):
        daemon.sendall(data)
    daemon.shutdown(socket.SHUT_WR)
threading.Thread(target=send, daemon=True).start()
while data := daemon.recv(65536):
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()
"""


class NodeHost:
    """Represents the host of a node. `daemon` is a client with root's permissions."""

    def __init__(self, host: RemoteHost, facts: HostFacts) -> None:
        self.name = host.name
        self._host, self._facts = host, facts
        relay = tuple(host.as_root(facts.probe_python or "python3", "-I", "-S", "-c", _RELAY_SCRIPT))
        endpoint = Endpoint(host.destination.url, ssh=host.destination, relay_command=relay)
        self.daemon = DaemonClient(endpoint, timeout=_API_TIMEOUT)

    def stage(self, bundle: ReleaseBundle, report: Report) -> None:
        """Install a release next to the running one, and check that it accepts the host's settings."""
        install.install_python(self._host, self._facts, report)
        if bundle.name not in self._facts.releases:
            install.stage_release(self._host, bundle, report)
        self._host.run_step("check_settings", bundle.name, report=report)
        install.grant_socket_access(self._host, self._facts, report)

    def add_requirement(self, bundle: ReleaseBundle, requirement: str, report: Report) -> None:
        install.add_requirement(self._host, bundle, requirement, report)

    def store_backup(self, data: bytes, name: str) -> str:
        """Write a backup that only root can read, and return its path."""
        install.store_private_file(self._host, data, f"{BACKUP_DIR}/{name}")
        return f"{BACKUP_DIR}/{name}"

    def switch_release(self, release: str, report: Report) -> None:
        self._host.run_step("begin_upgrade", release, report=report)

    def revert_release(self, report: Report) -> None:
        self._host.run_step("revert_upgrade", report=report)

    def finish_upgrade(self, report: Report) -> None:
        self._host.run_step("finish_upgrade", report=report)

    def restart_daemon(self, report: Report) -> None:
        self._host.run_step("restart_daemon", report=report)

    def replace_release(self, release: str, report: Report) -> None:
        self._host.run_step("replace_release", release, report=report)

    def is_locked(self) -> bool:
        return parse_daemon_info(self.daemon.get("/info")).is_locked

    def find_health_problem(self, unlock_key: str) -> str:
        """Return why the daemon is not taking part in the cluster, or "". A locked manager is unlocked."""
        swarm = self.daemon.get("/info")["Swarm"]
        if swarm["LocalNodeState"] == "locked":
            self.daemon.post("/swarm/unlock", {"UnlockKey": unlock_key})
            return "the manager is being unlocked"
        if swarm.get("Error") or swarm["LocalNodeState"] != "active":
            return str(swarm.get("Error") or f"the node is {swarm['LocalNodeState']}")
        # The node's status is no evidence: it stays Ready until the heartbeat period expires.
        with self.daemon.stream("GET", "/metrics") as response:
            return "" if _SESSION_METRIC in response.read() else "the node has no session with a manager"

    def describe_daemon_log(self) -> str:
        return install.describe_daemon_log(self._host)
