"""Tests which sandboxes the resolver serves as they connect to and disconnect from networks."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from worker.network.base import NetworkSandboxSpec
from worker.network.model.records import NetworkEndpoint, SandboxRecord
from worker.network.names.dns_sockets import DnsSockets
from worker.network.names.sandbox_dns import SandboxDns


def sandbox_on(*networks: str) -> SandboxRecord:
    endpoints = tuple(
        NetworkEndpoint(
            network_id=name, endpoint_id=name, interface="eth0", host_interface="veth0", mac="", ipv4="10.0.0.2/24"
        )
        for name in networks
    )
    return SandboxRecord(spec=NetworkSandboxSpec(container_id="c", name="c", hostname="c"), endpoints=endpoints)


async def test_dns_sockets_are_opened_when_moving_from_the_default_bridge_to_a_user_network(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    networks = {
        name: SimpleNamespace(id=name, name=name, subnets=[], embedded_dns=name != "bridge")
        for name in ("bridge", "mynet")
    }
    records = Mock(resolver_dir=tmp_path, namespaces_dir=tmp_path)
    dns = SandboxDns(records, Mock(get=networks.get), etc=Mock(), vips=Mock(), threads=Mock())
    open_sockets = AsyncMock(return_value=Mock(DnsSockets))
    monkeypatch.setattr(dns, "_open_sockets", open_sockets)
    await dns.start_serving(sandbox_on("bridge"))

    await dns.update(sandbox_on("bridge"), sandbox_on())
    assert not dns.resolver.is_serving("c")

    await dns.update(sandbox_on(), sandbox_on("mynet"))
    assert dns.resolver.is_serving("c")
    open_sockets.assert_awaited_once_with(sandbox_on("mynet"))


@pytest.mark.parametrize("is_blocked", [False, True])
async def test_queries_are_forwarded_only_with_outbound_access(tmp_path: Path, is_blocked: bool) -> None:
    network = SimpleNamespace(id="app", name="app", subnets=[], embedded_dns=True)
    etc = Mock(effective_resolv_conf=lambda _: SimpleNamespace(servers=["192.0.2.53"]))
    records = Mock(resolver_dir=tmp_path, namespaces_dir=tmp_path)
    dns = SandboxDns(records, Mock(get=lambda _: network), etc, Mock(), Mock(), lambda: is_blocked)
    dns.resolver = resolver = Mock(flush=AsyncMock())
    record = sandbox_on("app")

    await dns.start_serving(replace(record, endpoints=(replace(record.endpoints[0], gateway4="10.0.0.1"),)), Mock())

    servers = resolver.add_sandbox.call_args.args[1].upstreams
    assert servers == ([] if is_blocked else [("192.0.2.53", False)])
