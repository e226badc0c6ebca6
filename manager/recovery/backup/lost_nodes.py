"""Replaces all nodes of a restored cluster with the node that recovered its data.

Afterward, the state refers only to data that this node has: it is the primary of the restored volumes, and the registry lists only
the restored images. Services whose data was not restored are stopped, so that they do not start on empty volumes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from common.model import (
    Cluster,
    ClusterBackupStatus,
    Node,
    RegistryContent,
    Service,
    Task,
    VolumePlacement,
)
from common.protocol.cluster_backup import RecoveredData
from common.protocol.node_access import SSH_ADDRESS_LABEL, SSH_RESOLVED_LABEL
from manager.auth.ca.removal import node_removal_changes
from manager.registry.mutations import delete_lost_content
from manager.state.backups.backup_targets import find_backup_target, seal_backup_target, unseal_backup_key
from manager.state.backups.rehearsal import REHEARSAL_REASON
from manager.state.services.repin import move_pin
from manager.state.tasks.runs import RUNNING, evaluate_job_run, list_job_runs, stop_active_runs
from manager.state.vault import Vault
from manager.state.volumes.slot_pins import all_pins, describe_pin_reasons
from manager.state.volumes.volume_lineage import choose_volume_data
from manager.state.volumes.volume_losses import record_primary_removal, record_volume_loss
from manager.store.base import Change, DeleteObject, PutObject, StoreView

LOSS_CAUSE = "all nodes were lost"
_LOGIN_LABELS = (SSH_ADDRESS_LABEL, SSH_RESOLVED_LABEL)  # they name the lost machine


def replace_lost_nodes(view: StoreView, vault: Vault, node_id: str, recovered: RecoveredData) -> Iterator[Change]:
    """Yield the changes that leave `node_id`, which must be in the view, as the only node."""
    lost = [node for node in view.all(Node) if node.id != node_id]
    for change in node_removal_changes(view, *lost):
        if isinstance(change.object, Cluster):
            yield from _resume_cluster_backups(view, vault, change.object, recovered)
        else:
            yield change
    yield from _inherit_labels(view, node_id, lost, recovered.hostname)
    # Finished tasks stay, because they record which jobs have completed.
    yield from (DeleteObject(task) for task in view.all(Task) if not task.status.state.terminal)
    for service in view.all(Service):
        if (updated := _resume_service(view, service, recovered)) != service:
            yield PutObject(updated)
    for placement in view.all(VolumePlacement):
        yield PutObject(_reassign_volume(view, placement, node_id, recovered))
    yield from _reassign_pins(view, node_id)
    yield from _reassign_registry_content(view, node_id, recovered.blobs)


def _resume_service(view: StoreView, service: Service, recovered: RecoveredData) -> Service:
    if recovered.is_rehearsal and service.job_status:
        runs = [evaluate_job_run(view, service, run) if run.state == RUNNING else run for run in list_job_runs(service)]
        if any(run.state == RUNNING for run in runs):
            runs = stop_active_runs(runs, view.now, REHEARSAL_REASON)
            service = replace(service, job_status=replace(service.job_status, runs=runs))

    if service.spec.name in recovered.stopped_services:
        return replace(service, stopped=True)
    if service.spec.depends_on:  # wait for the dependencies again
        return replace(service, unblocked_generation=(0, 0))
    return service


def _resume_cluster_backups(
    view: StoreView, vault: Vault, cluster: Cluster, recovered: RecoveredData
) -> Iterator[Change]:
    """Start a new series of backups in the repository that the user named, which may be a copy or have new credentials."""
    *earlier, branch = cluster.backup_branches
    if recovered.point_in_time:
        branch = replace(branch, inherits_until=min(recovered.point_in_time, branch.started_at))

    plan = cluster.backup_plan
    yield PutObject(
        replace(
            cluster,
            backup_plan=replace(plan, since=view.now) if plan and not recovered.is_rehearsal else None,
            backup_branches=[*earlier, branch],
            backup_id=branch.id,
            is_rehearsal=recovered.is_rehearsal,
            blocks_outbound=recovered.blocks_outbound,
            backup_status=ClusterBackupStatus(),
            recoveries=cluster.recoveries + 1,
        )
    )
    if plan is not None:
        passphrase = ""
        if old := find_backup_target(view, plan.schedule.to):
            passphrase = unseal_backup_key(vault, old).passphrase
            yield DeleteObject(old)
        yield PutObject(
            seal_backup_target(vault, replace(recovered.source, name=plan.schedule.to), passphrase=passphrase)
        )


def _inherit_labels(view: StoreView, node_id: str, lost: Sequence[Node], hostname: str) -> Iterator[Change]:
    """Give the node the labels of the lost node with the same host name, so that placement constraints still match."""
    node, namesakes = view.get(Node, node_id), (node for node in lost if node.description.hostname == hostname)
    if node and (predecessor := max(namesakes, key=lambda node: node.created_at, default=None)):
        labels = {key: value for key, value in predecessor.spec.labels.items() if key not in _LOGIN_LABELS}
        yield PutObject(replace(node, spec=replace(node.spec, labels=labels)))


def _reassign_pins(view: StoreView, node_id: str) -> Iterable[Change]:
    """Pin everything to the node. Services with host paths are stopped until the user has restored those paths."""
    node = view.get(Node, node_id)
    assert node is not None
    pins = (pin for pin in all_pins(view) if pin.node_id != node_id and (pin.id or describe_pin_reasons(view, pin)))
    return {change.object.id: change for pin in pins for change in move_pin(view, pin, node)}.values()


def _reassign_volume(
    view: StoreView, placement: VolumePlacement, node_id: str, recovered: RecoveredData
) -> VolumePlacement:
    if volume := recovered.volumes.get(placement.spec.name):
        losses = record_volume_loss(view, placement, LOSS_CAUSE, volume.taken_at).losses
        losses = [replace(loss, from_backup=True) if loss.epoch == placement.epoch else loss for loss in losses]
        placement = choose_volume_data(view, placement, node_id)
        placement = replace(placement, epoch=max(placement.epoch, volume.epoch), losses=losses)
    elif placement.spec.name in recovered.recreated_volumes:
        placement = replace(placement, lineage="")
    elif not placement.spec.reprovision:
        placement = record_primary_removal(view, placement, LOSS_CAUSE)
    return replace(placement, replicas=[], states={}, move_target="", revert_to="", closed=False, unverified=False)


def _reassign_registry_content(view: StoreView, node_id: str, restored: set[str]) -> Iterator[Change]:
    lost = []
    for content in view.all(RegistryContent):
        if content.id in restored:
            yield PutObject(replace(content, holders=[node_id], assigned_nodes=[node_id]))
        else:
            lost.append(content)
    yield from delete_lost_content(view, *lost)
