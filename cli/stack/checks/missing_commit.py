"""Reports a checkout that is behind the stack."""

from __future__ import annotations

from cli.escape import escape_control_chars
from cli.names.dependencies import find_dependencies
from cli.names.services import compose_service_name
from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.repository import describe_missing_commit, lacks_commit
from cli.stack.checkout.user import deploying_user
from cli.stack.checks.finding import Finding
from cli.stack.deployed.stack import DeployedStack


def check_missing_commit(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    """Users can amend or leave the commits that they deployed themselves."""
    project = checkout.project
    if project.is_followed or _is_own_deploy(checkout, stack):
        return []
    warning = describe_missing_commit(project, checkout.commit, stack.summary.get("Source"))
    return [Finding(escape_control_chars(warning))] if warning else []


def find_services_of_missing_commits(checkout: Checkout, stack: DeployedStack) -> frozenset[str]:
    """Return the removable services that a commit which this checkout lacks may have added.

    A service that a deploy has kept still runs that commit, although the stack's last deploy is then the checkout's own.
    """
    if check_missing_commit(checkout, stack):
        return stack.removable_services
    candidates = stack.removable_services - stack.other_services
    if checkout.project.is_followed or not candidates or not stack.detail:
        return frozenset()

    revision = stack.detail["Revisions"][-1]
    sources = {key: revision.get("ServiceSources", {}).get(key, revision.get("Source")) for key in candidates}
    commits = {key: source["Commit"] for key, source in sources.items() if source}
    foreign = (key for key in commits if not _was_deployed_here(checkout, stack, key))
    missing = {key for key in foreign if lacks_commit(checkout.project, checkout.commit, commits[key])}
    services = [service for service in stack.services if compose_service_name(service) in missing]
    needed = find_dependencies(services, stack.services, only_blocking=False)
    return candidates.intersection(map(compose_service_name, (*services, *needed)))


def _was_deployed_here(checkout: Checkout, stack: DeployedStack, key: str) -> bool:
    directory = stack.summary.get("Directories", {}).get(key)
    if directory == checkout.project.files.directory and stack.summary.get("By") == deploying_user():
        return True
    sources = stack.recorded_objects.get(f"services.{key}", {}).get("Sources", ())
    return any(checkout.identity.matches(source.get("Checkout", "")) for source in sources)


def _is_own_deploy(checkout: Checkout, stack: DeployedStack) -> bool:
    origin = stack.summary.get("Origin") or {}
    author = stack.summary.get("By") or ""
    user = deploying_user()
    if checkout.identity.matches(origin.get("Checkout", "")):
        return author.rpartition("@")[0] == user.rpartition("@")[0]  # the hostname may have changed
    return origin.get("Directory") == checkout.project.files.directory and author == user
