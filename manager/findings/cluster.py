"""Finds the problems that belong to no single service, stack, volume or node. The cost does not depend on their number."""

from __future__ import annotations

from collections.abc import Iterator

from common.model import (
    BackupTarget,
    ClusterCredentials,
    Node,
    Receiver,
)
from common.protocol.checkup import ERROR, WARNING
from manager.findings.expiry import cluster_expiry_findings
from manager.findings.finding import Finding, Kind
from manager.findings.nodes import is_unreachable_manager
from manager.findings.overdue import cluster_backup_findings, format_last_success
from manager.state.backups.backup_repositories import find_repository_hosts
from manager.state.lookup import node_name, summarize_names, unique_node_name
from manager.state.status.causes import Cause, CauseKind
from manager.store.base import StoreView


def cluster_findings(view: StoreView, *, uses_raft: bool) -> Iterator[Finding]:
    if uses_raft:
        yield from check_quorum(view)
    yield from cluster_expiry_findings(view)
    yield from check_receivers(view)
    yield from check_accounts(view)
    yield from cluster_backup_findings(view)
    yield from check_backup_hosts(view)


def check_quorum(view: StoreView) -> Iterator[Finding]:
    managers = view.find(Node, "manager", "true")
    unreachable = sorted(filter(is_unreachable_manager, managers), key=node_name)
    if not unreachable:
        return

    spare = len(managers) - len(unreachable) - (len(managers) // 2 + 1)
    risk = "one more failure will lose quorum" if spare <= 0 else f"the cluster can tolerate losing {spare} more"
    names = summarize_names([node_name(node) for node in unreachable])
    text = f"{len(unreachable)} of {len(managers)} managers are unreachable ({names}): {risk}"
    lost = " ".join(unique_node_name(view, node) for node in unreachable)
    hint = f"bring them back online; if they are lost, run `shoal node demote {lost}` and replace them with `shoal node promote`"
    yield Finding(Kind.MANAGERS, ERROR if spare <= 0 else WARNING, "", text, hint)


def check_receivers(view: StoreView) -> Iterator[Finding]:
    for receiver in view.all(Receiver):
        if receiver.error:
            name = receiver.spec.name
            text = f"notifications to {name} {_describe_failure(receiver)}"
            remedy = f"send a test notification with `shoal notify test {name}`"
            yield Finding(Kind.RECEIVER, WARNING, name, text, remedy, cause=Cause(CauseKind.RECEIVER_FAILING))


def check_accounts(view: StoreView) -> Iterator[Finding]:
    for account in sorted(view.all(ClusterCredentials), key=lambda account: account.spec.name):
        if account.error:
            name = account.spec.name
            text = f"the cluster's credentials for {name} {_describe_failure(account)}"
            hint = f"replace them with `shoal registry login {name}`; until then, image pulls for new tasks may fail"
            yield Finding(
                Kind.REGISTRY_CREDENTIALS, WARNING, "", text, hint, cause=Cause(CauseKind.CREDENTIALS_FAILING, name)
            )


def _describe_failure(failing: Receiver | ClusterCredentials) -> str:
    last_success = format_last_success(failing.last_success_at, "not recorded")
    return f"have been failing since {failing.failing_since:%Y-%m-%d %H:%M} UTC{last_success}: {failing.error}"


def check_backup_hosts(view: StoreView) -> Iterator[Finding]:
    """Report the `nodes:` targets with removed nodes that could not be replaced."""
    for target in view.all(BackupTarget):
        name = target.spec.name
        count = len(find_repository_hosts(view, target.spec))
        if count < len(target.spec.node_ids):
            yield Finding(
                Kind.BACKUP_TARGET,
                WARNING,
                name,
                f"backup target {name} has {count} of its {len(target.spec.node_ids)} nodes left in the cluster",
                f"choose its nodes with `shoal volume target update {name} --repository nodes:NODE,NODE`",
            )
