"""Tests the option --data-path-encryption of `cluster create` against simulated hosts."""

from cli.provision.encryption import WIREGUARD_PORT
from tests.unit.cli.provision.fakes import FakeWorld
from tests.unit.cli.provision.test_commands import CREATE, NODE2, Cluster, cluster, set_facts, world

__all__ = ["cluster", "world"]  # fixtures


def test_vpn_on_the_wireguard_port_requires_the_opt_out(world: FakeWorld, cluster: Cluster) -> None:
    set_facts(world, NODE2, used_ports=frozenset({WIREGUARD_PORT}))
    code, output = cluster(*CREATE)
    assert (code, world.changes) == (1, [])
    assert "shoal cluster create --data-path-encryption=off" in output
    assert "stop the process" not in output

    assert cluster(*CREATE, "--data-path-encryption=off")[0] == 0


def test_kernel_without_ipv6_is_found_before_anything_is_installed(world: FakeWorld, cluster: Cluster) -> None:
    set_facts(world, NODE2, lacks_ipv6=True)
    code, output = cluster(*CREATE)
    assert (code, world.changes) == (1, [])
    assert "without ipv6.disable=1" in output

    assert cluster(*CREATE, "--data-path-encryption=off")[0] == 0


def test_device_of_a_node_that_has_just_left_is_not_taken_for_a_vpn(world: FakeWorld, cluster: Cluster) -> None:
    set_facts(world, NODE2, used_ports=frozenset({WIREGUARD_PORT}), has_wireguard_device=True)
    code, output = cluster(*CREATE)
    assert code == 0, output


def test_repeated_create_does_not_ignore_another_value(cluster: Cluster) -> None:
    cluster(*CREATE, "--data-path-encryption=off")
    code, output = cluster(*CREATE, "--data-path-encryption=on")
    assert code == 1
    assert "shoal swarm update --data-path-encryption=on" in output
