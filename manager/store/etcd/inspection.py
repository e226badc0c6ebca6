"""Reads the state under an etcd prefix without writing to it, so that a manager can check a store before it opens it."""

from __future__ import annotations

from manager.store.etcd.applier import EtcdLogApplier
from manager.store.etcd.client import EtcdClient
from manager.store.etcd.keys import EtcdKeyLayout
from manager.store.log import ReplicatedStateMachine


async def read_etcd_state(client: EtcdClient, prefix: str, machine: ReplicatedStateMachine) -> int:
    """Apply the prefix's log, if any, to `machine`, and return the ID of the etcd cluster. Raises ShoalError."""
    keys = EtcdKeyLayout(prefix)
    response = await client.range(keys.pointer)
    if response.kvs:
        await EtcdLogApplier(client, keys, machine, lambda name, results: None).load()
    return response.header.cluster_id
