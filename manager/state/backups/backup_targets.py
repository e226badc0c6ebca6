"""Converts backup targets between their stored form and the forms that nodes and users receive."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
from msgspec.structs import asdict, replace

from common.backup_keys import BackupKey, generate_cluster_passphrase, parse_backup_key
from common.errors import InvalidArgument
from common.ids import random_object_id
from common.masking import mask_credentials
from common.model import BackupTarget, BackupTargetSpec, Cluster, Node, Target, VolumePlacement
from common.model.target import NODES_PREFIX, SealedTarget
from common.net.tunnel_api import NodeLocation
from manager.state.backups.backup_repositories import find_repository_hosts
from manager.state.lookup import node_name, require_object
from manager.state.vault import Vault
from manager.store.base import StoreView


def resolve_backup_target_nodes(view: StoreView, target: Target) -> Target:
    """Replace the node names in the target's repository with node IDs. Raises NotFound or InvalidArgument."""
    if not target.repository.startswith(NODES_PREFIX):
        return target
    names = [name.strip() for name in target.repository.removeprefix(NODES_PREFIX).split(",")]
    if not all(names):
        raise InvalidArgument(
            f"invalid repository {target.repository!r}: a node name is empty; use the form {NODES_PREFIX}node2,node3"
        )
    return replace(
        target, repository=NODES_PREFIX + ",".join(dict.fromkeys(require_object(view, Node, name).id for name in names))
    )


def seal_backup_target(vault: Vault, target: Target, id: str = "", passphrase: str = "") -> BackupTarget:
    """Encrypt a target. `passphrase` completes its key, if that is only a password."""
    id = id or random_object_id()
    spec = BackupTargetSpec(
        name=target.name, repository=mask_credentials(target.repository), variables=sorted(target.environment)
    )
    key = parse_backup_key(target.key)
    fields = asdict(replace(target, key=key.password))
    content = SealedTarget(**fields, cluster_passphrase=key.passphrase or passphrase)
    return _seal_content(vault, BackupTarget(id=id, spec=spec), content)


def unseal_backup_key(vault: Vault, target: BackupTarget) -> BackupKey:
    """Return the whole key, which must not reach a worker. Raises Unavailable."""
    content = _unseal_content(vault, target)
    return BackupKey(content.key, content.cluster_passphrase)


def with_new_passphrase(vault: Vault, target: BackupTarget) -> BackupTarget:
    content = replace(_unseal_content(vault, target), cluster_passphrase=generate_cluster_passphrase())
    return _seal_content(vault, target, content)


def _seal_content(vault: Vault, target: BackupTarget, content: SealedTarget) -> BackupTarget:
    sealed = vault.seal(target.id, msgspec.msgpack.encode(content))
    return replace(target, sealed=sealed, has_passphrase=bool(content.cluster_passphrase))


def _unseal_content(vault: Vault, target: BackupTarget) -> SealedTarget:
    return msgspec.msgpack.decode(vault.unseal(target.id, target.sealed), type=SealedTarget)


def unseal_backup_target(view: StoreView, unseal: Callable[[str, bytes], bytes], target: BackupTarget) -> Target:
    """Decrypt a target, without its passphrase, and add the addresses of its nodes. Raises Unavailable."""
    decrypted = msgspec.msgpack.decode(unseal(target.id, target.sealed), type=Target)
    if target.spec.node_ids:  # removed nodes are replaced only in the spec
        decrypted = replace(decrypted, repository=target.spec.repository)
    return replace(decrypted, nodes=backup_repository_nodes(view, target.spec))


def backup_repository_nodes(view: StoreView, spec: BackupTargetSpec) -> list[NodeLocation]:
    """Return the nodes that store the repository, skipping those that have left the cluster."""
    nodes = find_repository_hosts(view, spec)
    return [
        NodeLocation(node_id=node.id, host=node_name(node), address=node.description.peer_address) for node in nodes
    ]


def with_node_names(view: StoreView, spec: BackupTargetSpec) -> BackupTargetSpec:
    nodes = backup_repository_nodes(view, spec)
    return replace(spec, repository=NODES_PREFIX + ",".join(node.host for node in nodes)) if nodes else spec


def find_backup_target(view: StoreView, name: str) -> BackupTarget | None:
    return next((target for target in view.find(BackupTarget, "name", name) if target.spec.name == name), None)


def is_backup_target_missing(view: StoreView, name: str) -> bool:
    """Return whether the target is known not to exist. A standalone node, which has no CA, keeps its targets outside the store."""
    return any(cluster.root_ca for cluster in view.all(Cluster)) and not find_backup_target(view, name)


def volumes_using_backup_target(view: StoreView, name: str) -> list[VolumePlacement]:
    placements = (
        placement
        for placement in view.all(VolumePlacement)
        if placement.spec.backup and placement.spec.backup.to == name
    )
    return sorted(placements, key=lambda placement: placement.spec.name)
