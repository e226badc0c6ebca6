"""Checks whether hosts can join a cluster that encrypts the traffic between its nodes. All functions are pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cli.provision.facts import HostFacts, Port
from cli.provision.findings import Finding
from cli.provision.nodes import ClusterFacts

WIREGUARD_PORT = Port(51820, "udp")


def check_encryption(hosts: Sequence[HostFacts], cluster: ClusterFacts, requested: bool | None) -> Iterator[Finding]:
    """Check the hosts and the value of --data-path-encryption, which is None if the option is omitted."""
    if requested is not None and requested != cluster.is_encrypted:
        value = "on" if requested else "off"
        yield Finding(
            "",
            "the cluster already exists with another --data-path-encryption: omit the option, and then run "
            f"`shoal swarm update --data-path-encryption={value}`",
        )
    if not cluster.is_encrypted:
        return

    command = "swarm update" if cluster.nodes else "cluster create"
    for facts in hosts:
        if facts.lacks_ipv6 and not facts.is_in_cluster:
            yield Finding(
                facts.name,
                "encryption between nodes needs IPv6 in the kernel: boot the host without ipv6.disable=1, or use "
                f"`shoal {command} --data-path-encryption=off`",
            )
        is_used_by_shoal = facts.is_in_cluster or facts.has_wireguard_device
        if WIREGUARD_PORT in facts.used_ports and not is_used_by_shoal:
            yield Finding(
                facts.name,
                f"encryption between nodes needs port {WIREGUARD_PORT}, which a VPN probably uses: move the VPN to "
                f"another port, or, if it connects the nodes, use `shoal {command} --data-path-encryption=off`",
            )
