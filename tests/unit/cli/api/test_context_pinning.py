"""Tests how a context selects a daemon, verifies its cluster and learns its managers."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from cli import contexts, node_addresses
from cli.api.client import DaemonClient
from cli.api.errors import ApiError, ConnectError
from cli.api.ssh import SshDestination, parse_ssh_destination
from cli.endpoint import ConnectionOptions
from cli.main import run_command_line
from cli.membership_target import changing_cluster, follow_restored_cluster, select_own_node
from cli.provision.saved_context import find_logins
from cli.session import CliSession
from common.model import Cluster
from common.protocol.node_access import SSH_ADDRESS_LABEL, SSH_RESOLVED_LABEL

STANDALONE = {"NodeID": "fresh", "ControlAvailable": True, "Cluster": {"ID": "implicit"}}
ALIASES = {"mine": "a", "shared": "b", "clashing": "elsewhere"}


class FakeServers:
    """Responds for hosts that have one-letter names. A host without an entry in `infos` is unreachable."""

    def __init__(self) -> None:
        self.infos: dict[str, Any] = {}
        self.nodes: dict[str, list[dict[str, Any]]] = {}
        self.requests: list[str] = []

    def form(self, cluster: str, managers: str, workers: str = "", generation: int = 1) -> None:
        ids = {host: f"{cluster}-{host}{generation}" for host in managers + workers}
        nodes = [
            {"ID": ids[host], "Spec": {"Role": "worker"}, "Description": {"Peers": f"{host}:7946"}} for host in ids
        ]
        for node in nodes[: len(managers)]:
            node.update(Spec={"Role": "manager"}, ManagerStatus={"Reachability": "reachable"})
        self.infos |= {host: {"NodeID": id} for host, id in ids.items()}
        for host in managers:
            self.nodes[host] = nodes
            self.infos[host] |= {
                "ControlAvailable": True,
                "Cluster": {"ID": cluster, "TLSInfo": {"TrustRoot": "PEM"}},
                "RemoteManagers": [{"NodeID": ids[manager]} for manager in managers],
                "Nodes": len(ids),
            }

    def get(self, host: str, path: str) -> Any:
        self.requests.append(host + path)
        host = ALIASES.get(host, host)
        info = self.infos.get(host, ConnectError(f"{host} is unreachable"))
        if isinstance(info, Exception):
            raise info
        return {"Swarm": info} if path == "/info" else self.nodes[host]


@pytest.fixture(autouse=True)
def servers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeServers:
    def resolve(login: SshDestination) -> SshDestination:
        return login._replace(host=ALIASES.get(login.host, login.host), user=login.user or "root")

    fake = FakeServers()
    fake.form("prod", "abc", "d")
    monkeypatch.setenv("SHOAL_CONFIG", str(tmp_path))
    monkeypatch.setattr(DaemonClient, "get", lambda client, path: fake.get(client._endpoint.ssh.host, path))
    monkeypatch.setattr(node_addresses, "resolve_ssh_destination", resolve)
    monkeypatch.setattr(node_addresses, "_can_resolve", lambda host: len(host) == 1)
    return fake


def new_session() -> CliSession:
    return CliSession(ConnectionOptions(context="prod"))


def selected_host() -> str:
    return new_session().endpoint.ssh.host


def use_context(*hosts: str, verb: str = "create", options: str = "") -> str:
    fields = ",".join(f"host=ssh://root@{host}" for host in hosts) + options
    assert run_command_line(["context", verb, "prod", "--docker", fields]) == 0
    return selected_host()


def listed_hosts() -> list[str]:
    return [url.partition("@")[2] for url in contexts.context_addresses(contexts.load_context("prod"))]


@pytest.mark.parametrize(
    ("first", "reason"),
    [
        (ConnectError("refused"), "refused"),
        (ApiError(503, "starting"), "starting"),
        ({"ControlAvailable": False}, "is not a manager"),
        ({"Error": "no leader"}, "no leader"),
        (STANDALONE, "is not part of a cluster"),
    ],
)
def test_working_manager_is_selected_and_tried_first_next_time(
    servers: FakeServers, first: Any, reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    servers.infos["a"] = first if isinstance(first, Exception) else servers.infos["a"] | first
    assert use_context(*"abc") == "b"
    assert reason in capsys.readouterr().err

    servers.requests.clear()
    assert selected_host() == "b"
    assert servers.requests == ["b/info"]
    assert capsys.readouterr().err == ""
    assert listed_hosts() == ["b", "c", "a"]


def test_every_failure_is_listed_if_no_manager_responds(servers: FakeServers) -> None:
    servers.infos.clear()
    with pytest.raises(ConnectError, match=r"(?s)a is unreachable.*b is unreachable.*c is unreachable"):
        use_context(*"abc")


def test_manager_that_moved_to_another_cluster_is_dropped(servers: FakeServers) -> None:
    use_context(*"abc")
    servers.form("prod", "bc")
    servers.form("staging", "a")
    assert selected_host() == "b"
    assert listed_hosts() == ["b", "c"]


@pytest.mark.parametrize(("managers", "workers"), [("a", ""), ("z", "a")])
def test_other_cluster_is_refused_until_the_context_is_updated(
    servers: FakeServers, managers: str, workers: str
) -> None:
    use_context("a")
    servers.infos.clear()
    servers.form("staging", managers, workers)
    with pytest.raises(ConnectError, match="reaches no node of its cluster"):
        selected_host()
    with pytest.raises(ConnectError, match="reaches no node of its cluster"):
        select_own_node(new_session(), allow_standalone=True)
    assert use_context("a", verb="update") == "a"


def test_addresses_of_different_clusters_pin_neither(servers: FakeServers) -> None:
    servers.form("staging", "a")
    with pytest.raises(ConnectError, match="different clusters"):
        use_context(*"abc")


def test_managers_are_learned_and_forgotten_while_aliases_stay(servers: FakeServers) -> None:
    use_context("mine")
    assert listed_hosts() == ["mine", "b", "c"]
    servers.form("prod", "ade", "b")
    selected_host()
    assert listed_hosts() == ["mine", "d", "e"]


def test_worker_that_was_promoted_since_the_last_command_is_found(servers: FakeServers) -> None:
    servers.form("prod", "a", "bc")
    use_context("a")
    servers.form("prod", "abc")
    del servers.infos["a"]
    assert selected_host() == "b"


@pytest.mark.parametrize("state", [{"Error": "no leader"}, {"LocalNodeState": "locked", "Cluster": None}])
def test_unavailable_manager_is_selected_for_repair(servers: FakeServers, state: dict[str, Any]) -> None:
    use_context(*"abc")
    servers.infos |= {"a": STANDALONE, "b": {"NodeID": "prod-b1"}, "c": servers.infos["c"] | state}
    assert selected_host() == "c"

    servers.form("prod", "c", "d")  # as after --force-new-cluster
    selected_host()
    assert listed_hosts() == ["c"]


def test_reinstalled_server_accepts_only_a_restore(servers: FakeServers) -> None:
    use_context(*"abc")
    servers.infos = {"b": STANDALONE}
    with pytest.raises(ConnectError, match="b is not part of a cluster"):
        selected_host()

    servers.infos["d"] = {"NodeID": "prod-d1"}
    session = new_session()
    select_own_node(session, allow_standalone=True)
    assert session.endpoint.ssh.host == "b"

    servers.form("prod", "b", generation=2)
    assert selected_host() == "b"
    assert listed_hosts() == ["b"]


@pytest.mark.parametrize("options", ["", ",host=ssh://root@b"])
def test_context_follows_a_new_server_into_the_recovered_cluster(servers: FakeServers, options: str) -> None:
    servers.infos = {}
    servers.form("new", "a")
    use_context("a", options=options)
    session = new_session()
    select_own_node(session, allow_standalone=True)

    servers.form("recovered", "a")
    follow_restored_cluster(session)
    assert selected_host() == "a"

    servers.form("other", "a")
    with pytest.raises(ConnectError, match="belongs to another cluster"):
        selected_host()


def test_restored_copy_does_not_replace_the_running_cluster(servers: FakeServers) -> None:
    use_context(*"abc")
    servers.form("prod", "bc")
    servers.form("prod", "a", generation=2)
    assert selected_host() == "b"
    assert listed_hosts() == ["b", "c"]


def test_rehearsal_is_never_selected(servers: FakeServers) -> None:
    use_context(*"abc")
    servers.infos.clear()
    servers.form("prod", "a", generation=2)
    servers.infos["a"]["Cluster"] |= msgspec.to_builtins(Cluster(id="prod", is_rehearsal=True))
    with pytest.raises(ConnectError, match="rehearsal of prod"):
        selected_host()


def test_context_of_one_node_returns_to_it(servers: FakeServers, capsys: pytest.CaptureFixture[str]) -> None:
    use_context("a")
    del servers.infos["a"]
    assert selected_host() == "b"
    assert "instead of ssh://root@a" in capsys.readouterr().err
    servers.form("prod", "abc", "d")
    assert selected_host() == "a"


def test_context_of_one_node_makes_that_node_leave_and_stays_with_it(servers: FakeServers) -> None:
    use_context("a")
    servers.form("prod", "bc", "a")
    assert selected_host() == "b"
    session = new_session()
    with changing_cluster(session):
        assert session.endpoint.ssh.host == "a"
        servers.infos["a"] = STANDALONE
    assert selected_host() == "a"


def test_context_of_a_worker_works_silently(capsys: pytest.CaptureFixture[str]) -> None:
    assert use_context("d") == "d"
    assert capsys.readouterr().err == ""


def test_pinning_can_be_turned_off(servers: FakeServers) -> None:
    assert use_context("a", options=",pin=false") == "a"
    assert servers.requests == []


def test_logins_are_known_without_a_manager(servers: FakeServers) -> None:
    use_context("mine")
    logins = find_logins(new_session())
    assert [login.host for login in logins.values()] == ["mine", "b", "c", "d"]
    servers.infos.clear()
    assert find_logins(new_session()) == logins


@pytest.mark.parametrize(
    ("own", "original", "resolved", "expected"),
    [
        ("root@a", "unknown", "admin@b:2222", "admin@b:2222"),
        ("root@a", "shared", "root@b", "root@shared"),
        ("root@a", "clashing", "root@b", "root@b"),
        ("ci@a", "root@b", "root@b", "ci@b"),
        ("root@a:2222", "unknown", "", "root@[fd00::2]:2222"),
        ("root@a", "not an address", "", "root@[fd00::2]"),
        ("first", "behind-jump-host", "", "behind-jump-host"),
    ],
)
def test_recorded_login_is_adapted_to_this_machine(own: str, original: str, resolved: str, expected: str) -> None:
    nodes = [
        {"ID": "1", "Spec": {"Labels": {SSH_ADDRESS_LABEL: "first", SSH_RESOLVED_LABEL: "root@a"}}},
        {
            "ID": "2",
            "Spec": {"Labels": {SSH_ADDRESS_LABEL: original, SSH_RESOLVED_LABEL: resolved}},
            "Description": {"Peers": "[fd00::2]:7946"},
        },
    ]
    assert str(node_addresses.derive_logins(nodes, parse_ssh_destination(own), "1")["2"]) == expected


@pytest.mark.parametrize(
    ("own", "expected"), [("root@192.0.2.1", "root@192.0.2.2:2222"), ("root@203.0.113.1", "root@203.0.113.2:2222")]
)
def test_logins_follow_the_cluster_addresses_if_the_own_login_does(own: str, expected: str) -> None:
    recorded = {"1": "root@203.0.113.1", "2": "root@203.0.113.2:2222"}
    nodes = [
        {
            "ID": id,
            "Spec": {"Labels": {SSH_ADDRESS_LABEL: login, SSH_RESOLVED_LABEL: login}},
            "ManagerStatus": {"Addr": f"192.0.2.{id}:2377"},
        }
        for id, login in recorded.items()
    ]
    assert str(node_addresses.derive_logins(nodes, parse_ssh_destination(own), "1")["2"]) == expected
