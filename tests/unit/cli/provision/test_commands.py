"""Runs `cluster create`, `add` and `remove` against simulated hosts."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from cli import contexts
from cli.api.errors import ApiError
from cli.main import run_command_line
from cli.provision.facts import DaemonFacts, Port
from tests.unit.cli.provision.fakes import JOIN_TOKEN, FakeWorld, debian_host

NODE1, NODE2, NODE3, NODE4 = (f"admin@node{number}" for number in range(1, 5))
CREATE = ("create", NODE1, NODE2, NODE3)
THREE_MANAGERS = {"node1": "manager", "node2": "manager", "node3": "manager"}
Cluster = Callable[..., tuple[int, str]]


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> FakeWorld:
    for client in ("SHOAL", "DOCKER"):
        monkeypatch.setenv(f"{client}_CONFIG", str(tmp_path / client))
        monkeypatch.delenv(f"{client}_HOST", raising=False)
        monkeypatch.delenv(f"{client}_CONTEXT", raising=False)
    return FakeWorld(4, monkeypatch)


@pytest.fixture
def cluster(world: FakeWorld, capsys: pytest.CaptureFixture[str]) -> Cluster:
    """Return a function that runs a `shoal cluster` command, and returns its exit code and output."""

    def run(*arguments: str) -> tuple[int, str]:
        return run_command_line(["cluster", *arguments]), "".join(capsys.readouterr())

    return run


def context_hosts() -> set[str]:
    context = contexts.load_context(contexts.current_context())
    return {url.removeprefix("ssh://") for url in contexts.context_addresses(context)}


def set_facts(world: FakeWorld, name: str, **changes: object) -> None:
    world.hosts[name].facts = replace(world.hosts[name].facts, **changes)


def test_create_makes_three_managers_and_selects_their_context(world: FakeWorld, cluster: Cluster) -> None:
    code, output = cluster(*CREATE, NODE4)
    assert code == 0, output
    assert world.roles() == {**THREE_MANAGERS, "node4": "worker"}
    assert context_hosts() == {NODE1, NODE2, NODE3}
    assert JOIN_TOKEN not in output


def test_create_and_add_end_with_what_their_hosts_lack(world: FakeWorld, cluster: Cluster) -> None:
    world.doctor_findings = [
        {"node": "node1", "topic": "programs", "text": "no backups", "next": "enable EPEL"},
        {"node": "node2", "topic": "programs", "text": "no init", "next": "enable CRB"},
        {"node": "node1", "topic": "managers", "text": "unrelated", "next": ""},
    ]
    code, output = cluster("create", NODE1)
    assert code == 0
    assert "node1: no backups: enable EPEL" in output
    assert "unrelated" not in output

    _, output = cluster("add", NODE2)
    assert "node2: no init" in output
    assert "no backups" not in output


def test_repeated_create_changes_nothing(world: FakeWorld, cluster: Cluster) -> None:
    cluster(*CREATE)
    world.changes.clear()
    assert (cluster(*CREATE)[0], world.changes) == (0, [])


def test_dry_run_shows_the_plan_and_changes_nothing(world: FakeWorld, cluster: Cluster) -> None:
    code, output = cluster(*CREATE, "--dry-run")
    assert (code, world.changes, contexts.list_contexts()) == (0, [], [])
    assert "10.0.0.1 manager install, add user to group shoal, create cluster" in " ".join(output.split())


@pytest.mark.parametrize("changes", range(1, 24))
def test_create_resumes_after_any_change(world: FakeWorld, cluster: Cluster, changes: int) -> None:
    world.change_limit = changes
    assert cluster(*CREATE)[0] == 1
    world.change_limit = float("inf")
    code, output = cluster(*CREATE)
    assert code == 0, output
    assert (world.roles(), context_hosts()) == (THREE_MANAGERS, {NODE1, NODE2, NODE3})
    repeated = {change for change in world.changes if world.changes.count(change) > 1}
    assert all("upload" in change or "update" in change for change in repeated)


@pytest.mark.parametrize("changes", range(1, 5))
def test_remove_resumes_after_any_change(world: FakeWorld, cluster: Cluster, changes: int) -> None:
    cluster(*CREATE)
    world.change_limit = len(world.changes) + changes
    assert cluster("remove", NODE1)[0] == 1
    world.change_limit = float("inf")
    code, output = cluster("remove", NODE1)
    assert code == 0, output
    assert (world.roles(), context_hosts()) == ({"node2": "manager", "node3": "manager"}, {NODE2, NODE3})
    assert not world.hosts[NODE1].facts.is_in_cluster


@pytest.mark.parametrize(
    ("name", "changes", "message"),
    [
        (NODE1, {"daemon": DaemonFacts("x", "10.0.0.1"), "shoald": "shoald"}, "is already in another cluster"),
        (NODE3, {"daemon": DaemonFacts("x", "10.0.0.3"), "shoald": "shoald"}, "is already in another cluster"),
        (
            NODE3,
            {"daemon": DaemonFacts("x", object_kinds=("services",)), "shoald": "shoald"},
            "has services of its own",
        ),
        (NODE3, {"used_ports": {Port(7946, "tcp")}}, "port 7946/tcp is in use"),
        (NODE3, {"clock_offset": (900.0, 901.0)}, "this node's clock is 900 seconds ahead"),
        (NODE3, {"machine_id": "1"}, f"is the same host as {NODE1}"),
        (NODE3, {"architecture": "armv7l"}, "architecture armv7l is not supported"),
        (NODE3, {"interface_addresses": (("eth0", "fd00::3"),)}, None),
    ],
)
def test_one_unsuitable_host_stops_all_changes(
    world: FakeWorld, cluster: Cluster, name: str, changes: dict[str, object], message: str | None
) -> None:
    set_facts(world, name, **changes)
    code, output = cluster(*CREATE)
    assert (code, world.changes) == (1, [])
    assert (f"ERROR: {name}: {message}" if message else "admin@node3 only IPv6") in output


def test_first_host_keeps_its_services(world: FakeWorld, cluster: Cluster) -> None:
    set_facts(world, NODE1, daemon=DaemonFacts("x", object_kinds=("services",)), shoald="shoald")
    assert cluster(*CREATE)[0] == 0


def test_host_without_python_is_checked_again_after_getting_it(world: FakeWorld, cluster: Cluster) -> None:
    set_facts(world, NODE2, python="", default_python_version="")
    code, output = cluster(*CREATE)
    assert (code, world.changes[0], output.count("HOSTNAME")) == (0, "node2 install_packages", 2)


def test_ubuntu_22_04_gets_python_only_with_consent(world: FakeWorld, cluster: Cluster) -> None:
    set_facts(world, NODE1, os_id="ubuntu", os_version="22.04", python="", default_python_version="3.10.12")
    code, output = cluster("create", NODE1)
    assert (code, world.changes) == (1, [])
    assert "third-party archive ppa:deadsnakes/ppa" in output

    code, output = cluster("create", "--yes", NODE1)
    assert (code, world.changes[:2]) == (0, ["node1 add_apt_archive", "node1 install_packages"]), output


def test_create_does_not_extend_a_cluster_with_other_nodes(world: FakeWorld, cluster: Cluster) -> None:
    cluster("create", NODE1, NODE2)
    world.changes.clear()
    code, output = cluster("create", NODE1, NODE3)
    assert (code, world.changes) == (1, [])
    assert "use `shoal cluster add`" in output


def test_create_does_not_overwrite_the_context_of_other_hosts(world: FakeWorld, cluster: Cluster) -> None:
    contexts.save_context(contexts.new_context("cluster", ["ssh://elsewhere"]))
    code, output = cluster(*CREATE)
    assert (code, world.changes) == (1, [])
    assert "choose another name with --name" in output


def test_failed_overlay_test_fails_the_command_but_keeps_the_context(world: FakeWorld, cluster: Cluster) -> None:
    world.overlay_findings = [{"level": "error", "node": "node2", "text": "no packets arrive", "next": "open 4789/udp"}]
    code, output = cluster(*CREATE)
    assert (code, context_hosts()) == (1, {NODE1, NODE2, NODE3})
    assert "ERROR: node2: no packets arrive: open 4789/udp" in output


def test_entry_of_a_crashed_join_is_removed(world: FakeWorld, cluster: Cluster) -> None:
    cluster("create", NODE1)
    description = {"Hostname": "node2"}
    world.nodes["x"] = {
        "ID": "x",
        "Spec": {"Role": "worker"},
        "Description": description,
        "Status": {"State": "unknown"},
    }
    assert cluster("create", NODE1, NODE2)[0] == 0
    assert "x" not in world.nodes


@pytest.mark.parametrize(
    ("arguments", "managers"),
    [
        ((NODE2,), {NODE1}),
        ((NODE2, NODE3, NODE4), {NODE1, NODE2, NODE3}),
        (("--managers", "1", NODE2, NODE3), {NODE1}),
        (("--managers", "2", NODE2), {NODE1, NODE2}),
    ],
)
def test_add_promotes_only_to_reach_three_managers_or_on_request(
    world: FakeWorld, cluster: Cluster, arguments: tuple[str, ...], managers: set[str]
) -> None:
    cluster("create", NODE1)
    code, output = cluster("add", *arguments)
    assert code == 0, output
    assert {f"admin@{name}" for name, role in world.roles().items() if role == "manager"} == managers == context_hosts()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("create", NODE1, NODE1), "is listed twice"),
        (("create", "--managers", "3", NODE1, NODE2), "the cluster can have 1 to 2 managers"),
        (("create", "--managers", "0", NODE1), "invalid --managers 0"),
        (("create", "--advertise-addr", "eth9", NODE1), "matches --advertise-addr eth9"),
        (("create", "--advertise-addr", "node9=eth0", NODE1), "node9 is not one of the hosts"),
        (("create", "--advertise-addr", "10.0.0.1", NODE1, NODE2), "an address belongs to one host"),
        (("create", NODE1, "admin@node9"), "admin@node9 is unreachable"),
    ],
)
def test_invalid_arguments_are_rejected(
    world: FakeWorld, cluster: Cluster, arguments: tuple[str, ...], message: str
) -> None:
    code, output = cluster(*arguments)
    assert (code, world.changes) == (1, [])
    assert message in output


def test_last_manager_is_not_removed(world: FakeWorld, cluster: Cluster) -> None:
    cluster("create", NODE1, NODE2)
    world.changes.clear()
    code, output = cluster("remove", NODE1)
    assert (code, world.changes) == (1, [])
    assert "no manager would remain" in output


def test_nodes_are_added_and_removed_if_an_election_fails_every_change(world: FakeWorld, cluster: Cluster) -> None:
    world.node_change_errors = [ApiError(503, "the leader changed; the change may still commit later")] * 100
    code, output = cluster(*CREATE)
    assert (code, world.roles()) == (0, THREE_MANAGERS), output

    code, output = cluster("remove", NODE1)
    assert (code, world.roles()) == (0, {"node2": "manager", "node3": "manager"}), output


def test_remove_does_not_repeat_a_rejected_change(world: FakeWorld, cluster: Cluster) -> None:
    cluster(*CREATE)
    world.node_change_errors = [ApiError(403, "access denied")]
    code, output = cluster("remove", NODE1)
    assert (code, world.roles()) == (1, THREE_MANAGERS)
    assert "access denied" in output


@pytest.mark.parametrize("obstacle", ["data", "unreachable"])
def test_remove_needs_force_for_unique_data_or_an_unreachable_host(
    world: FakeWorld, cluster: Cluster, obstacle: str
) -> None:
    cluster("create", NODE1, NODE2)
    world.changes.clear()
    if obstacle == "data":
        world.node_data = ["volume db exists only on node node2"]
    else:
        del world.hosts[NODE2]
    code, output = cluster("remove", NODE2)
    assert (code, world.changes) == (1, [])
    assert "--force" in output
    assert (cluster("remove", "--force", NODE2)[0], world.roles()) == (0, {"node1": "manager"})


def test_remove_ignores_a_volume_without_a_placement(world: FakeWorld, cluster: Cluster) -> None:
    cluster("create", NODE1, NODE2)
    world.volume_states = [{"Name": "spare", "Home": ""}]
    assert (cluster("remove", NODE2)[0], world.roles()) == (0, {"node1": "manager"})


def test_remove_waits_for_the_final_sync_of_a_volume(world: FakeWorld, cluster: Cluster) -> None:
    cluster("create", NODE1, NODE2)
    world.volume_states = [{"Home": "node2", "Moving": "node1"}] * 5
    assert (cluster("remove", "--force", NODE2)[0], world.volume_states) == (0, [])


def test_third_server_makes_all_three_managers(world: FakeWorld, cluster: Cluster) -> None:
    cluster("create", NODE1)
    cluster("add", NODE2)
    code, output = cluster("add", NODE3)
    assert (code, world.roles()) == (0, THREE_MANAGERS), output
    assert context_hosts() == {NODE1, NODE2, NODE3}


def test_larger_cluster_promotes_existing_workers_only_on_request(world: FakeWorld, cluster: Cluster) -> None:
    cluster(*CREATE, "--managers", "1")
    cluster("add", NODE4)
    assert [*world.roles().values()].count("manager") == 1
    cluster("add", "--managers", "3", NODE4)
    assert [*world.roles().values()].count("manager") == 3


def reinstall_node3(world: FakeWorld) -> None:
    node = world.nodes.pop("id-node3")
    node["Spec"]["Labels"]["zone"] = "c"
    world.nodes["former"] = {**node, "ID": "former", "Status": {"State": "down"}}
    world.hosts[NODE3].facts = debian_host(3)
    world.changes.clear()


@pytest.mark.parametrize("changes", range(5, 13))
def test_reinstalled_manager_replaces_its_node_after_any_interruption(
    world: FakeWorld, cluster: Cluster, changes: int
) -> None:
    cluster(*CREATE)
    reinstall_node3(world)
    world.change_limit = changes
    cluster("add", NODE3)
    world.change_limit = float("inf")
    code, output = cluster("add", NODE3)
    assert (code, len(world.nodes), world.roles()) == (0, 3, THREE_MANAGERS), output
    assert world.nodes["id-node3"]["Spec"]["Labels"]["zone"] == "c"


def test_reinstalled_host_does_not_replace_the_only_holder_of_a_volume(world: FakeWorld, cluster: Cluster) -> None:
    cluster(*CREATE)
    reinstall_node3(world)
    world.node_data = ["volume db exists only on node node3"]
    code, output = cluster("add", NODE3)
    assert (code, world.changes) == (1, [])
    assert "volume db exists only" in output


def test_broken_node_is_removed_only_with_force(world: FakeWorld, cluster: Cluster) -> None:
    cluster("create", NODE1, NODE2)
    set_facts(world, NODE2, daemon=None, has_cluster_identity=True, stored_node_id="id-node2")
    code, output = cluster("remove", NODE2)
    assert (code, f"shoal cluster add {NODE2}" in output) == (1, True)
    assert (cluster("remove", "--force", NODE2)[0], world.roles()) == (0, {"node1": "manager"})


@pytest.mark.parametrize("data_version", ["", "0.7.0"])
@pytest.mark.parametrize("running", [{"daemon": DaemonFacts("old")}, {"has_running_containers": True}])
def test_running_host_of_an_unsupported_release_is_refused_before_any_change(
    world: FakeWorld, cluster: Cluster, data_version: str, running: dict[str, object]
) -> None:
    set_facts(world, NODE2, shoald="shoald", stored_node_id="old", data_version=data_version, **running)
    code, output = cluster(*CREATE)
    assert (code, world.changes) == (1, [])
    assert "upgrade it to 0.8.0 first" in output

    set_facts(world, NODE2, daemon=None, has_running_containers=False)
    code, output = cluster(*CREATE)
    assert code == 0, output


def test_add_refuses_a_cluster_with_an_unsupported_release(
    world: FakeWorld, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.unit.cli.provision.fakes.NODE_VERSION", "29.7.0+shoal.0.7.0")
    cluster("create", NODE1)
    world.changes.clear()
    code, output = cluster("add", NODE2)
    assert (code, world.changes) == (1, [])
    assert "manager node1 is older than Shoal 0.8.0: upgrade it to 0.8.0 first" in output


def test_create_dev_makes_a_development_node_that_no_host_can_join(world: FakeWorld, cluster: Cluster) -> None:
    set_facts(world, NODE1, used_ports=frozenset({Port(2377, "tcp"), Port(51820, "udp")}))
    code, output = cluster("create", "--dev", NODE1)
    assert code == 0, output
    assert "development node" in output
    assert world.hosts[NODE1].facts.is_development

    world.changes.clear()
    for repeated in (("create", "--dev", NODE1), ("create", NODE1)):
        assert cluster(*repeated)[0] == 0
    for enlarging in (("add", NODE2), ("create", NODE1, NODE2)):
        code, output = cluster(*enlarging)
        assert code == 1
        assert "cannot be part of a larger cluster" in output
    assert world.changes == []


def test_stopped_development_node_is_not_added_to_a_cluster(world: FakeWorld, cluster: Cluster) -> None:
    cluster("create", NODE1)
    world.changes.clear()
    set_facts(world, NODE2, has_dev_setting=True)
    code, output = cluster("add", NODE2)
    assert (code, world.changes) == (1, [])
    assert f"{NODE2} is a development node" in output


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ((NODE2, NODE3), "--dev takes one host"),
        ((NODE2, "--volume-pool=file"), "creates no volume pool"),
        ((NODE2, "--data-path-encryption=on"), "omit --data-path-encryption"),
        ((NODE1,), "already in a cluster"),
    ],
)
def test_create_dev_refuses_before_any_change(
    world: FakeWorld, cluster: Cluster, arguments: tuple[str, ...], error: str
) -> None:
    cluster("create", NODE1)
    world.changes.clear()
    code, output = cluster("create", "--dev", "--name=local", *arguments)
    assert code != 0
    assert error in output
    assert world.changes == []


@pytest.mark.parametrize(
    ("flags", "probe", "message"),
    [
        (["--store=etcd://db:1"], ("refused", False), "cannot use etcd (refused)"),
        (["--store=etcd://db:1"], ("", True), "prefix /shoal is already in use"),
        (["--store=etcd://db"], None, "expected HOST:PORT"),
        (["--store=etcd://db:1", "--store-ca=/dev/null"], None, "not a PEM file"),
        (["--store-prefix=/a"], None, "require --store"),
    ],
)
def test_unusable_etcd_changes_nothing(
    world: FakeWorld, cluster: Cluster, monkeypatch: pytest.MonkeyPatch, flags: list[str], probe: object, message: str
) -> None:
    monkeypatch.setattr("cli.provision.store._probe_from", lambda *_: probe)
    code, output = cluster(*CREATE, *flags)
    assert (bool(code), message in output, world.changes) == (True, True, []), output


def test_interrupted_create_on_etcd_resumes_and_only_managers_get_certificates(
    world: FakeWorld, cluster: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr("cli.provision.store._probe_from", lambda *_: ("", "migrate" in world.changes))
    (tmp_path / "ca").write_text("-----BEGIN CERTIFICATE-----")
    create = "create", NODE1, "--store=etcd://db:1", f"--store-ca={tmp_path / 'ca'}"
    world.change_limit = 7
    assert (cluster(*create)[0], world.changes[-1]) == (1, "migrate"), world.changes

    world.change_limit = float("inf")
    assert cluster(*create)[0] == 0
    assert cluster("add", NODE2, NODE3, NODE4)[0] == 0
    assert world.changes.count("migrate") == 1
    assert [name for name, host in world.hosts.items() if host.certificates] == [NODE1, NODE2, NODE3]
