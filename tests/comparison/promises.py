"""Checks the rules of the manual for which Compose is no oracle, because it does not follow them."""

from collections.abc import Iterator
from functools import partial

from tests.comparison.history import NodeHistory
from tests.comparison.jobs import is_job_due
from tests.comparison.limits import is_named_in_output
from tests.comparison.mismatches import Check
from tests.comparison.project import RESTORE_FILE, RESTORE_JOB

_Promise = partial(Check, is_promise=True)


def check_promises(node: NodeHistory) -> Iterator[Check]:
    yield from _check_job_without_files(node)
    for service in sorted(node.list_needed_services()):
        yield _Promise("needed service", node.before.describe_state(service), node.now.describe_state(service), service)

    command = node.command
    if command.verb in ("up", "down") and not command.named and node.result.code == 0:
        yield from _check_undeclared_services(node)


def _check_job_without_files(node: NodeHistory) -> Iterator[Check]:
    """Compose runs the job whenever it starts a project without files."""
    job = f"{node.command.project}_{RESTORE_JOB}"
    if not node.command.is_start_without_files or job not in node.before.services or is_job_due(job, node):
        return

    aspect = "job of a restore file" if node.deploys[job].files == {RESTORE_FILE} else "job that is not due"
    intact = [token for token, is_intact in node.before.stored_tokens.items() if is_intact]
    yield _Promise(aspect, "not run", "not run" if all(map(node.now.stored_tokens.get, intact)) else "run")


def _check_undeclared_services(node: NodeHistory) -> Iterator[Check]:
    if "--remove-orphans" in node.command.flags:
        return

    uncovered = node.list_uncovered_services()
    for service in sorted(uncovered):
        yield _Promise("service of another file is named", True, is_named_in_output(service, node), service)

    if node.is_development:
        return
    needed = set().union(*(node.before.dependencies[service] for service in uncovered))
    for service in sorted(filter(node.is_orphan, node.before.services - needed)):
        yield _Promise("orphan", "absent", node.now.describe_state(service), service)
