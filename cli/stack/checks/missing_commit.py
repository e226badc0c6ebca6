"""Stops a deploy that would undo the commit from which the same project last deployed a service. The first matching rule decides.

1. A followed commit passes, and so does a checkout that includes the deployed commit.
2. An ancestor of the deployed commit stops.
3. A shallow clone has no history to compare, so it stops only if its commit was made earlier.
4. The checkout that last deployed can amend or rebase its branch.
5. A clone with the remote's newer head of the same branch passes, because that branch was force-pushed.
6. Any other clone stops.

A deploy that changes nothing undoes nothing, and always passes.
"""

from __future__ import annotations

from collections.abc import Collection
from datetime import datetime
from typing import TYPE_CHECKING

from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.checks.takeover import check_takeover
from cli.stack.deployed.stack import DeployedStack
from common.text.commits import SHORT_COMMIT_LENGTH

if TYPE_CHECKING:
    from common.responses.stacks import OwnDeployJson


def check_missing_commit(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    project = checkout.project
    if project.is_followed or not checkout.commit or check_takeover(checkout, stack):
        return []
    orphans = stack.removed_orphans
    deploys = _list_last_deploys(stack, [*(project.only or project.compose["services"]), *orphans])
    deploy = next((each for each in deploys if _would_undo(checkout, each)), None)
    if deploy is None or not _changes_stack(stack):
        return []

    commit = deploy["Commit"][:SHORT_COMMIT_LENGTH]
    text = (
        f"Stack {project.name} was deployed from commit {commit} ({deploy['Subject']}), which this checkout does not "
        "include, so this deploy would undo it"
    )
    if orphans:
        text += f" and remove {', '.join(orphans)}"
    text += f". {_advise_update(checkout, deploy)} To return to an earlier release, use `shoal rollback`."
    return [Finding(escape_control_chars(text), Severity.STOP)]


def _advise_update(checkout: Checkout, deploy: OwnDeployJson) -> str:
    if _is_on_same_branch(checkout, deploy):
        return "Run `git pull` first."
    branch = deploy["History"]["Branches"][0]
    return f"Merge branch {branch} first. If it was squashed or rebased into this one, nothing is undone."


def is_behind_service(checkout: Checkout, stack: DeployedStack, service: str, *, has_build_of_commit: bool) -> bool:
    """Return whether the checkout has no newer code: it is a clean one of the commit that deployed the service, or older.

    A deploy without builds can keep an earlier commit's image. It counts only if the image is on record as a build of its commit.
    """
    deploy = next(iter(_list_last_deploys(stack, [service])), None)
    head = checkout.head
    if deploy is None:
        return False
    if deploy["Commit"] == checkout.commit:
        is_clean = checkout.source is not None and not checkout.source["Uncommitted"]
        return is_clean and (has_build_of_commit or not deploy["SkipsBuilds"])
    if head.includes(deploy["Commit"]):
        return False
    return head.is_ancestor_of(deploy["Commit"], deploy["History"]) or head.is_older_than(deploy["History"])


def _list_last_deploys(stack: DeployedStack, services: Collection[str]) -> list[OwnDeployJson]:
    """Return the last deploy of each service, newest first, unless it had no commit."""
    deploys = stack.require_selection().get("OwnDeploys", ())
    return [each for each in deploys if each["Commit"] and not {*each["Services"]}.isdisjoint(services)]


def _would_undo(checkout: Checkout, deploy: OwnDeployJson) -> bool:
    head = checkout.head
    history = deploy["History"]
    if head.includes(deploy["Commit"]):
        return False
    if head.is_ancestor_of(deploy["Commit"], history):
        return True
    if head.is_shallow:
        return head.is_older_than(history)
    if _is_amended(checkout, deploy):
        return False

    since = history["CommittedAt"] or datetime.fromisoformat(deploy["At"]).timestamp()  # 0.8.0 records no commit time
    return not head.has_newer_remote_head(history, since)


def _is_amended(checkout: Checkout, deploy: OwnDeployJson) -> bool:
    if not checkout.identity.matches(deploy["Checkout"]) or checkout.head.is_older_than(deploy["History"]):
        return False
    return _is_on_same_branch(checkout, deploy)


def _is_on_same_branch(checkout: Checkout, deploy: OwnDeployJson) -> bool:
    """An unknown branch counts as the same."""
    deployed = {*deploy["History"]["Branches"]}
    current = checkout.head.history["Branches"]
    return not deployed or not current or not deployed.isdisjoint(current)


def _changes_stack(stack: DeployedStack) -> bool:
    if stack.path_plan and any(delivery.is_changed for delivery in stack.path_plan.deliveries):
        return True
    return any(step["Action"] != "keep" for step in stack.planned_steps)
