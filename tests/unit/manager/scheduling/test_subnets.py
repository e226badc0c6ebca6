"""Tests the allocation of several networks in one transaction."""

from common.model import IPAM, Cluster, IPAMPool, Network, NetworkSpec
from manager.scheduling.allocator.networks import allocate_networks
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store


async def test_networks_get_distinct_subnets_until_overlapping_pools_are_exhausted() -> None:
    cluster = Cluster(id="cluster", default_addr_pool=["10.0.0.0/23", "10.0.0.0/22"], subnet_size=24)
    automatic = [Network(id=name, spec=NetworkSpec(name=name, driver="overlay")) for name in "abcd"]
    ipam = IPAM(config=[IPAMPool(subnet="10.0.1.128/25")])
    networks = [*automatic, Network(id="fixed", spec=NetworkSpec(name="fixed", driver="overlay", ipam=ipam))]
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(cluster), *map(PutObject, networks)])
        allocated = [*allocate_networks(store.view(), networks)]
    subnets = {network.id: network.ipam.config[0].subnet for network in allocated}
    assert subnets == {"a": "10.0.2.0/24", "b": "10.0.3.0/24", "c": "10.0.0.0/24", "fixed": "10.0.1.128/25"}
    assert len({network.vni for network in allocated}) == 4
