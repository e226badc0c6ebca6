"""Simulates hosts and the cluster that they form, so that the real commands run against them without SSH."""

import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from cli.api.errors import ApiError, CliError, ConnectError
from cli.api.ssh import SshDestination
from cli.commands.cluster import hosts as hosts_commands
from cli.commands.cluster import remove as remove_command
from cli.provision import formation, install, network_survey, progress, survey
from cli.provision.addresses import ProbeResult, ProbeTarget
from cli.provision.bundle import ReleaseBundle
from cli.provision.facts import DaemonFacts, HostFacts, parse_facts
from cli.provision.findings import Finding
from cli.session import CliSession
from common.net.store_api import MIGRATE_PATH, STORE_CERTIFICATES_PATH, STORE_LOCATION_PATH
from common.protocol.node_data import NodeDataReport
from common.version import NODE_VERSION

JOIN_TOKEN = "SWMTKN-1-secret"
BUNDLE = ReleaseBundle("1.0-abc", b"wheels", has_dependencies=False)
DEBIAN_12_FACTS = """\
Welcome to this server
kernel=Linux
hostname=node1
architecture=x86_64
machine=6d2c net:[4026531840]
os_id=debian
os_version=12
os_name=Debian GNU/Linux 12 (bookworm)
systemd=yes
package_manager=apt-get
default_python=3.11.2
python=/usr/bin/python3
free_kib=20000000
address=eth0 10.0.0.1
port=tcp 0016
groups=admin sudo
"""


def node_data_response(**fields: Any) -> dict[str, Any]:
    return msgspec.to_builtins(NodeDataReport()) | fields


def debian_host(number: int = 1, **changes: Any) -> HostFacts:
    facts = replace(
        parse_facts(f"admin@node{number}", DEBIAN_12_FACTS),
        hostname=f"node{number}",
        machine_id=str(number),
        interface_addresses=(("eth0", f"10.0.0.{number}"),),
    )
    return replace(facts, **changes)


class FakeWorld:
    """Holds hosts named admin@node1 and so on, and one cluster. Every change is recorded in `changes`."""

    def __init__(self, count: int, monkeypatch: pytest.MonkeyPatch) -> None:
        self.hosts = {f"admin@node{n}": FakeHost(self, debian_host(n)) for n in range(1, count + 1)}
        self.nodes: dict[str, dict[str, Any]] = {}
        self.changes: list[str] = []
        self.change_limit = float("inf")  # the connection is lost during this change, which still takes effect
        self.node_change_errors: list[ApiError] = []  # each fails one request, which still takes effect
        self.overlay_findings: list[dict[str, str]] = []
        self.doctor_findings: list[dict[str, str]] = []
        self.store = {"store": "raft"}
        self.node_data: list[str] = []
        self.volume_states: list[dict[str, str]] = []  # one for each request
        self.lock = threading.RLock()
        self._install(monkeypatch)

    def _install(self, monkeypatch: pytest.MonkeyPatch) -> None:
        def connect(endpoint: Any, **_: object) -> FakeHost:
            return self.hosts[str(endpoint.ssh)]

        monkeypatch.setattr(survey, "log_in", self._log_in)
        monkeypatch.setattr(survey, "plan_firewall", lambda *_: None)
        monkeypatch.setattr(formation, "verify_traffic", lambda *_: [])
        monkeypatch.setattr(survey, "gather_facts", lambda host: host.facts)
        monkeypatch.setattr(network_survey, "probe_reachability", self._probe)
        monkeypatch.setattr(network_survey, "run_over_ssh", lambda *_: "")
        monkeypatch.setattr(install, "refresh_login_groups", lambda _: None)
        monkeypatch.setattr(hosts_commands, "build_bundle", lambda _: BUNDLE)
        monkeypatch.setattr(remove_command, "DaemonClient", connect)
        for module in ("manager_selection", "membership_target"):
            monkeypatch.setattr(f"cli.{module}.select_manager", lambda context, parse, **_: parse(context.addresses[0]))
        monkeypatch.setattr("cli.node_addresses.resolve_ssh_destination", lambda login: login)
        monkeypatch.setattr("cli.node_addresses._can_resolve", lambda _: True)
        monkeypatch.setattr(CliSession, "client", property(lambda session: connect(session.endpoint)))
        monkeypatch.setattr(progress, "time", _InstantClock())

    def _log_in(self, destinations: Sequence[SshDestination]) -> tuple[list["FakeHost"], list[Finding]]:
        names = [str(destination) for destination in destinations]
        errors = [Finding("", f"{name} is unreachable") for name in names if name not in self.hosts]
        return [self.hosts[name] for name in names if name in self.hosts], errors

    def _probe(self, probers: dict[str, Any], targets: Sequence[ProbeTarget]) -> list[ProbeResult]:
        return [ProbeResult(source, target) for source in probers for target in targets if target.host != source]

    def check_connection(self) -> None:
        if len(self.changes) >= self.change_limit:
            raise ConnectError("the connection was lost")

    def change(self, description: str, apply: Callable[[], object]) -> None:
        with self.lock:
            self.check_connection()
            apply()
            self.changes.append(description)
            self.check_connection()

    def change_node(self, description: str, apply: Callable[[], object]) -> None:
        with self.lock:
            self.change(description, apply)
            if self.node_change_errors:
                raise self.node_change_errors.pop()

    def roles(self) -> dict[str, str]:
        return {node["Description"]["Hostname"]: node["Spec"]["Role"] for node in self.nodes.values()}


class _InstantClock:
    now = 0.0

    def monotonic(self) -> float:
        return self.now

    def sleep(self, _: float) -> None:
        self.now += 100


class FakeHost:
    """Stands in for a RemoteHost and for the client of its daemon."""

    user, is_root = "admin", False

    def __init__(self, world: FakeWorld, facts: HostFacts) -> None:
        self._world, self.facts, self.name, self.daemon = world, facts, facts.name, self
        self.destination = SshDestination(facts.hostname, self.user)
        self.certificates: dict[str, str] = {}

    def _change(self, description: str, **changes: Any) -> None:
        self._world.change(f"{self.facts.hostname} {description}", lambda: self._update(**changes))

    def _update(self, **changes: Any) -> None:
        self.facts = replace(self.facts, **changes)

    def upload(self, data: bytes, path: str) -> None:
        self._change("upload")

    def run_step(self, operation: str, *arguments: str, report: object) -> None:
        match operation:
            case "add_apt_archive":
                self._change(operation)
            case "install_packages":
                self._change(operation, has_venv=True, python="/usr/bin/python3")
            case "stage":
                assert self.facts.has_venv
                self._change(operation, releases=frozenset(arguments))
            case "activate":
                assert arguments[0] in self.facts.releases
                is_development = "--dev" in arguments or self.facts.is_development
                daemon = DaemonFacts(f"id-{self.facts.hostname}", is_development=is_development)
                self._change(operation, current_release=arguments[0], shoald="shoald", daemon=daemon)
            case "grant_access":
                assert self.facts.shoald, "the setup creates the group"
                self._change(operation, can_use_socket=True)

    def run(self, operation: str) -> str:
        self._world.check_connection()
        if operation == "leave":
            assert self._world.nodes[self.facts.node_id]["Spec"]["Role"] == "worker"
            self._change(operation, daemon=DaemonFacts(f"new-{self.facts.node_id}"))
        return ""

    def get(self, path: str, **_: object) -> Any:
        world, daemon = self._world, self.facts.daemon
        world.check_connection()
        if daemon is None or not self.facts.can_use_socket:
            raise ConnectError("cannot connect")
        if path == "/info":
            swarm = {"NodeID": daemon.node_id, "NodeAddr": daemon.address}
            return {"Swarm": swarm, "Development": daemon.is_development, "SystemTime": datetime.now(UTC).isoformat()}
        if path == STORE_LOCATION_PATH:
            return world.store
        if path == STORE_CERTIFICATES_PATH:
            return self.certificates
        if not daemon.address:
            return [self._new_node("manager")]
        if world.nodes[daemon.node_id]["Spec"]["Role"] != "manager":
            raise ApiError(503, "This node is not a swarm manager")
        with world.lock:
            responses = {f"/nodes/{id}": node for id, node in world.nodes.items()} | {"/nodes": [*world.nodes.values()]}
        responses |= {"/swarm": {"JoinTokens": {"Worker": JOIN_TOKEN}}, "/tasks": []}
        if path.endswith("/volumes"):
            return [world.volume_states.pop(0)] if world.volume_states else []
        return node_data_response(Warnings=world.node_data) if "node-data" in path else responses[path]

    def post(self, path: str, body: Any, **_: object) -> Any:
        world = self._world
        world.check_connection()
        if path.endswith("/checkup"):
            findings = world.overlay_findings if "DataPathNodes" in body else world.doctor_findings
            return {"nodes": [*world.roles()], "findings": findings}
        if path.endswith("/update"):
            node = world.nodes[path.split("/")[2]]
            status = self._manager_status() if body["Role"] == "manager" else None
            world.change_node(f"update {node['ID']}", lambda: node.update(Spec=body, ManagerStatus=status))
        elif path == MIGRATE_PATH:
            world.change("migrate", lambda: world.store.update(body))
        elif path == STORE_CERTIFICATES_PATH:
            world.change(f"{self.facts.hostname} certificates", lambda: self.certificates.update(body))
        else:
            world.change(f"{self.facts.hostname} {path}", lambda: self._enter_cluster(body))
        return None

    def delete(self, path: str, **_: object) -> None:
        self._world.check_connection()
        node_id = path.split("/")[2]
        if node_id not in self._world.nodes:
            raise ApiError(404, f"node {node_id} not found")
        self._world.change_node(f"delete {path}", lambda: self._world.nodes.pop(node_id))

    def _enter_cluster(self, request: dict[str, Any]) -> None:
        if self.facts.is_in_cluster:
            raise CliError("This node is already part of a swarm")
        is_first = "Spec" in request
        assert is_first or (request["JoinToken"] == JOIN_TOKEN and request["RemoteAddrs"])
        labels = request["Spec"]["Labels"] if is_first else {}
        self._update(daemon=replace(self.facts.daemon, address=request["AdvertiseAddr"], cluster_labels=labels))
        self._world.nodes[self.facts.node_id] = self._new_node("manager" if is_first else "worker")

    def _new_node(self, role: str) -> dict[str, Any]:
        return {
            "ID": self.facts.node_id,
            "Version": {"Index": 1},
            "Spec": {"Role": role},
            "Description": {
                "Hostname": self.facts.hostname,
                "Engine": {"EngineVersion": NODE_VERSION},
                "DataPath": "10.0.0.1",
            },
            "Status": {"State": "ready"},
            "ManagerStatus": self._manager_status() if role == "manager" else None,
        }

    def _manager_status(self) -> dict[str, str]:
        return {"Addr": "10.0.0.1:2377", "Reachability": "reachable"}
