"""Delivers routes and published ports to a server that has bound its own name, as Compose does.

That traffic arrives at the task's ingress address, while the name resolves to its address on another network.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from ipaddress import ip_interface
from pathlib import Path

from common.model import Task
from common.net.tcp_sockets import TcpSocket
from worker.network.kernel import namespaces, nft

TABLE = "shoal_bound"


def find_bound_listeners(task: Task, ports: Collection[int], listeners: Sequence[TcpSocket]) -> list[TcpSocket]:
    """Return the listeners of those `ports` that are open only on the task's networks other than ingress."""
    attachments = task.networks_attachments
    others = [each for each in attachments if not (each.network and each.network.spec.ingress)]
    if len(others) == len(attachments):
        return []

    addresses = {ip_interface(address).ip for each in others for address in each.addresses}
    relevant = [each for each in listeners if each.local_port in ports and not each.local_address.is_loopback]
    reachable_ports = {each.local_port for each in relevant if each.local_address not in addresses}
    return [each for each in relevant if each.local_port not in reachable_ports]


def forward_to_listener(namespace: Path, interface: str, listener: TcpSocket) -> None:
    """Forward the listener's port from the ingress interface. Idempotent; call it in a pool thread. Raises NftError or OSError."""
    family = "ip" if listener.local_address.version == 4 else "ip6"
    chain = f"inet {TABLE} {family}_{listener.local_port}"
    match = f'iifname "{interface}" tcp dport {listener.local_port}'
    script = (
        f"add table inet {TABLE}\n"
        f"add chain {chain} {{ type nat hook prerouting priority dstnat; }}\n"
        f"flush chain {chain}\n"
        f"add rule {chain} {match} dnat {family} to {listener.local_address}\n"
    )
    namespaces.run_in_netns(namespace, lambda: nft.apply_nft_script(script))
