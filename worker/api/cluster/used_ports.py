"""Tells the local manager who uses this node's ports, so that it can report conflicts before a service is changed."""

from __future__ import annotations

from common.net.registry_address import registry_listen_addresses
from common.protocol import used_ports
from common.settings import DaemonSettings
from worker.engine.container.container import TASK_LABEL
from worker.engine.containers import ContainerManager
from worker.network.assembly.networks import LocalNetworkManager


def used_ports_headers(
    settings: DaemonSettings, networks: LocalNetworkManager, containers: ContainerManager
) -> dict[str, str]:
    """Return headers that list the ports that services cannot publish, and those that Shoal releases to them.

    The manager already knows the ports of tasks.
    """
    owners = {
        f"{binding.host_port}/{text.partition('/')[2]}": container.name
        for container in containers.list()
        if container.active and TASK_LABEL not in container.labels and (sandbox := networks.find_sandbox(container.id))
        for text, bindings in sandbox.ports.items()
        for binding in bindings or ()
    }
    registry = registry_listen_addresses(settings.registry_listeners)
    exposed = [address.port for address in registry if not address.is_loopback]
    loopback = {address.port for address in registry if address.is_loopback}
    yielding = (loopback - networks.registry_sockets.conflicts) | networks.proxy_sockets.yielding_ports()
    return (
        used_ports.used_ports_header(owners, exposed)
        | used_ports.yielding_ports_header(yielding)
        | used_ports.proxy_ports_header(networks.proxy_sockets.exposed_ports())
    )
