"""Decides whether a command without files may run a finished job again, from the manual's rule alone."""

from tests.comparison.history import NodeHistory
from tests.comparison.project import MAIN_FILE, RESTORE_FILE


def is_job_due(job: str, node: NodeHistory) -> bool:
    """Return whether the job's files have enabled it, and are the default files, the only ones, or have a running service."""
    if job not in node.enabled:
        return False

    files = node.deploys[job].files
    if files != {RESTORE_FILE}:  # an earlier deploy of that file with others does not make its job theirs
        files = _add_files_deployed_together(files, node)
    if MAIN_FILE in files:
        return True

    records = {service: record for service, record in node.records.items() if node.command.is_in_project(service)}
    if files == {RESTORE_FILE}:  # a `down` of the application does not make the restore job a migration
        is_alone = node.stack_files[node.command.project] == files
    else:
        is_alone = all(record.declaring <= files for record in records.values())
    if is_alone:
        return True

    published = {service for service in node.enabled if node.before.ports.get(service)}
    running = records.keys() & {*node.before.running, *node.now.running, *published}
    return any(records[service].enabling and records[service].enabling <= files for service in running)


def _add_files_deployed_together(files: frozenset[str], node: NodeHistory) -> frozenset[str]:
    groups = [deploy.files for service, deploy in node.deploys.items() if node.command.is_in_project(service)]
    return files.union(*(group for group in groups if group & files))
