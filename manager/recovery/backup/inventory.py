"""Lists the data outside the store that a cluster needs: its registry images and its volumes. All functions are pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress

from common.errors import InvalidArgument
from common.model import (
    BackupTarget,
    Cluster,
    Node,
    RegistryBlob,
    RegistryContent,
    RegistryManifest,
    RegistryTag,
    Secret,
    Service,
    Stack,
    User,
    VolumePlacement,
)
from common.model.registry import repository_object_id
from common.model.shared import Mount
from common.model.target import NODES_PREFIX
from common.protocol.cluster_recovery import BackupInventory, InventoryVolume
from common.specs.bind_mounts import writable_host_paths
from common.specs.project_mounts import is_unpinned_project_file
from common.specs.volume_placement import is_placeable_volume
from common.text.image_reference import parse_reference
from manager.registry.garbage_collection import reachable_manifest_ids
from manager.state.backups.backup_targets import unseal_backup_target
from manager.state.references import find_references
from manager.state.vault import Vault
from manager.state.volumes.reproducible import is_currently_reproducible
from manager.state.volumes.volumes import find_volume_placement, volumes_for_mount_source
from manager.store.base import StoreView


def needed_blob_sizes(view: StoreView) -> dict[str, int]:
    """Return the size, by digest, of all stored content of the images that a service or a rollback needs."""
    digests = set[str]()
    for id in reachable_manifest_ids(view, _needed_manifests(view)):
        if manifest := view.get(RegistryManifest, id):
            blobs = (view.get(RegistryBlob, repository_object_id(manifest.repository, d)) for d in manifest.blobs)
            digests |= {manifest.content, *(blob.content for blob in blobs if blob)}
    contents = (view.get(RegistryContent, digest) for digest in sorted(digests))
    return {content.id: content.size for content in contents if content and content.holders}


def _needed_manifests(view: StoreView) -> Iterator[RegistryManifest]:
    for digest in view.sizes(RegistryManifest, "digest"):
        if find_references(view, "image", f"@{digest}"):
            yield from view.find(RegistryManifest, "digest", digest)
    domains = _image_domains(view)
    for tag in view.all(RegistryTag):
        is_needed = any(find_references(view, "image", f"{domain}/{tag.repository}:{tag.tag}") for domain in domains)
        if is_needed and (manifest := view.get(RegistryManifest, repository_object_id(tag.repository, tag.digest))):
            yield manifest


def _image_domains(view: StoreView) -> set[str]:
    """Return the registry addresses that services use. Only the nodes know which of them are the cluster's registry."""
    domains = set[str]()
    for spec in (spec for service in view.all(Service) for spec in (service.spec, service.previous_spec) if spec):
        if container := spec.task_template.container_spec:
            with suppress(InvalidArgument):
                domains.add(parse_reference(container.image).domain)
    return domains


def list_backup_inventory(view: StoreView, vault: Vault) -> BackupInventory:
    """Describe the state in a backup. Raises Unavailable if `vault` lacks its keys."""
    own_targets = {cluster.backup_plan.schedule.to for cluster in view.all(Cluster) if cluster.backup_plan}
    services = [service for service in view.all(Service) if not service.pending_delete]
    return BackupInventory(
        counts={
            "nodes": view.count(Node),
            "stacks": view.count(Stack),
            "services": len(services),
            "secrets": view.count(Secret),
            "users": view.count(User),
            "images": len({manifest.id for manifest in _needed_manifests(view)}),
        },
        branches=[branch for cluster in view.all(Cluster) for branch in cluster.backup_branches],
        volumes=[*_list_volumes(view, services)],
        other_targets={
            target.spec.name: unseal_backup_target(view, vault.unseal, target)
            for target in view.all(BackupTarget)
            if target.spec.name not in own_targets and not target.spec.repository.startswith(NODES_PREFIX)
        },
        host_paths={
            service.spec.name: [*paths.values()]
            for service in services
            if (paths := writable_host_paths(service.spec.task_template))
        },
    )


def _is_recreated(view: StoreView, mount: Mount) -> bool:
    return is_unpinned_project_file(mount) and find_volume_placement(view, mount.source) is None


def _list_volumes(view: StoreView, services: list[Service]) -> Iterator[InventoryVolume]:
    """Yield the volumes that existed on any node."""
    dependents = defaultdict[str, set[str]](set)
    for service in services:
        container = service.spec.task_template.container_spec
        for mount in container.mounts if container else ():
            if (mount.external or is_placeable_volume(mount)) and not _is_recreated(view, mount):
                for name in volumes_for_mount_source(view, mount.source):
                    dependents[name].add(service.spec.name)
    names = {name for node in view.all(Node) for name in node.description.volumes or ()}
    for name in sorted(names | {placement.spec.name for placement in view.all(VolumePlacement)}):
        placement = find_volume_placement(view, name)
        is_reproducible = is_currently_reproducible(view, name)
        if placement is None:
            yield InventoryVolume(name=name, services=sorted(dependents[name]), is_reproducible=is_reproducible)
        elif not placement.pending_removal:
            yield InventoryVolume(
                name=name,
                lineage=placement.lineage,
                target=placement.spec.backup.to if placement.spec.backup else "",
                services=[] if placement.spec.reprovision else sorted(dependents[name]),
                is_reproducible=is_reproducible,
            )
