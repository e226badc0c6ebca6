"""Rotates the cluster encryption key. Rotation is needed because former managers know the current key.

1. The manager that received the request generates the new key, and the store records only its digest. The other managers renew their
   certificates until a renewal delivers the key. Their nodes then persist the key.

2. Once all live managers have the key, all data is re-encrypted in batches. Managers can decrypt with either key.

3. The new key becomes the cluster key. A manager that was down gets the key as in step 1, and any data that it encrypted with the old
   key is re-encrypted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta
from functools import partial
from itertools import islice
from typing import Any

from msgspec.structs import replace

from common.model import (
    Cluster,
    Node,
    Stack,
)
from common.model.cluster_backups import CLUSTER_BACKUP_PASSPHRASE_CONTEXT
from common.model.kinds import STORED_KINDS
from common.model.node import JoinSecrets, RootCA
from common.model.web import WEB_SECRET_CONTEXTS
from manager.auth.ca import authority, removal, tokens
from manager.auth.ca.rotation import desired_cluster_key_digest, managers_missing_next_key
from manager.loops.base import Requeue
from manager.state.field_paths import map_field
from manager.state.images import pull_credentials
from manager.state.stacks import revision_contents
from manager.state.vault import Vault
from manager.store.base import Change, ObjectChange, PutObject, StoredObject, StoreView

QUEUE_KEY = "cluster key"
BATCH_SIZE = 100  # objects re-encrypted per commit
KEY_POLL_INTERVAL = timedelta(seconds=1)  # until the local node passes the new key to this manager
FINAL_SWEEP_DELAY = timedelta(minutes=1)  # by then, in-flight writes with the old key have finished


class KeyRotationLoop:
    name = "cluster key"
    serial = False
    kinds = (Cluster, Node)

    def __init__(self, vault: Vault) -> None:
        self._vault = vault

    def keys(self, change: ObjectChange) -> Iterable[str]:
        if isinstance(change.after, Cluster):
            return [QUEUE_KEY] if change.after.next_key else []
        return [QUEUE_KEY] if _manager_key_state(change.before) != _manager_key_state(change.after) else []

    def start(self, view: StoreView) -> Iterable[str]:
        return [QUEUE_KEY]

    def reconcile(self, view: StoreView, key: str) -> list[Change | Requeue]:
        cluster = next(iter(view.all(Cluster)), None)
        if cluster is None or not desired_cluster_key_digest(cluster):
            return []
        if cluster.next_key and managers_missing_next_key(cluster, view.all(Node)):
            return []
        new_key = self._vault.find_key(desired_cluster_key_digest(cluster))
        if new_key is None:
            return [Requeue(QUEUE_KEY, view.now + KEY_POLL_INTERVAL)]
        if batch := [*islice(_reencrypt_objects(view, self._vault, new_key), BATCH_SIZE)]:
            return [*batch, Requeue(QUEUE_KEY, view.now)]
        sealed = replace(
            _reencrypt_cluster(cluster, self._vault, new_key), key=desired_cluster_key_digest(cluster), next_key=""
        )
        return [PutObject(sealed), Requeue(QUEUE_KEY, view.now + FINAL_SWEEP_DELAY)] if sealed != cluster else []


def _manager_key_state(node: Any) -> Any:
    """Return the fields that determine whether rotation waits for a manager, or None for any other object."""
    if not isinstance(node, Node) or removal.effective_role(node) != "manager":
        return None
    return node.description.known_keys, node.status.state


def _reencrypt_objects(view: StoreView, vault: Vault, key: bytes) -> Iterator[PutObject]:
    """Re-encrypt every object that is not yet encrypted with `key`. Plaintext stays in memory."""
    for kind, declared in STORED_KINDS.items():
        if declared.encrypted or declared.pull_credentials:
            for item in view.all(kind):
                if (updated := _reencrypt_object(item, vault, key)) != item:
                    yield PutObject(updated)


def _reencrypt_object(item: StoredObject, vault: Vault, key: bytes) -> StoredObject:
    declared = STORED_KINDS[type(item)]
    for path in declared.encrypted:
        item = map_field(item, path, partial(vault.reseal, item.id, key=key))
    for path in declared.pull_credentials:
        item = map_field(item, path, partial(vault.reseal, pull_credentials.credentials_seal_id(item.id), key=key))
    if isinstance(item, Stack):
        item = revision_contents.reseal_stack_contents(item, vault, key)
    return item


def _reencrypt_cluster(cluster: Cluster, vault: Vault, key: bytes) -> Cluster:
    rotation = cluster.root_rotation
    secrets = {
        role: vault.reseal(tokens.join_secret_seal_id(role), getattr(cluster.join_secrets, role), key)
        for role in tokens.JOIN_ROLES
    }
    plan = cluster.backup_plan
    return replace(
        cluster,
        backup_plan=plan
        and replace(plan, passphrase=vault.reseal(CLUSTER_BACKUP_PASSPHRASE_CONTEXT, plan.passphrase, key)),
        volume_restores=[
            replace(restore, sealed_target=vault.reseal(restore.id, restore.sealed_target, key))
            for restore in cluster.volume_restores
        ],
        join_secrets=JoinSecrets(**secrets),
        unlock_key=vault.reseal(cluster.id, cluster.unlock_key, key),
        root_ca=_reencrypt_root_ca(cluster.root_ca, vault, key),
        root_rotation=rotation and replace(rotation, root=_reencrypt_root_ca(rotation.root, vault, key)),
        web=replace(
            cluster.web,
            **{name: vault.reseal(id, getattr(cluster.web, name), key) for name, id in WEB_SECRET_CONTEXTS.items()},
        ),
    )


def _reencrypt_root_ca(root: RootCA | None, vault: Vault, key: bytes) -> RootCA | None:
    if root is None:
        return None
    return replace(root, sealed_key=vault.reseal(authority.root_key_seal_id(root.certificate), root.sealed_key, key))
