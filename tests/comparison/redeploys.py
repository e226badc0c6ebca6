"""Translates `env apply` and `rollback` for Compose, which has neither, into `up` commands with the files of earlier deploys."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from tests.comparison.command import split_service_name
from tests.comparison.coverage import FileRecord
from tests.comparison.deploys import Deploy
from tests.comparison.history import NodeHistory
from tests.comparison.jobs import is_job_due
from tests.comparison.project import RESTORE_JOB


@dataclass
class Redeploy:
    password: str
    deploys: dict[str, Deploy]
    started: set[str]  # the other services of `deploys` only get a container
    removed: set[str] = field(default_factory=set)
    enabled: set[str] = field(default_factory=set)
    records: dict[str, FileRecord] = field(default_factory=dict)  # those that a rollback restores


def plan_apply(node: NodeHistory, stack: str, password: str) -> Redeploy | None:
    """Return None if the node has to refuse, because an update would wait for a stopped dependency."""
    deploys = {service: each for service, each in _list_deploys(node, stack).items() if each.has_password}
    started = deploys.keys() & node.before.running.keys()
    if not all(map(node.before.runs_dependencies, started)):
        return None

    job = f"{stack}_{RESTORE_JOB}"
    if job in deploys and is_job_due(job, node):
        started.add(job)
    return Redeploy(password, deploys, started)


def plan_rollback(node: NodeHistory, stack: str, distance: int, password: str) -> Redeploy | None:
    """Return None if there is no such revision, or if a server is stopped, for which Compose has no matching state."""
    revisions = node.revisions.get(stack, [])
    current = _list_deploys(node, stack)
    job = f"{stack}_{RESTORE_JOB}"
    if len(revisions) <= distance or not current or current.keys() - node.before.running.keys() - {job}:
        return None

    target, *later = revisions[-1 - distance :]
    if all(revision.has_only_changed_password for revision in later):
        password = target.password
    elif target.password and not password:
        return None  # the services would get a value that is not stored
    restored = target.deploys.keys()
    return Redeploy(
        password, target.deploys, restored - {job}, current.keys() - restored, target.enabled, target.records
    )


def _list_deploys(node: NodeHistory, stack: str) -> dict[str, Deploy]:
    return {service: each for service, each in node.deploys.items() if split_service_name(service)[0] == stack}


def prepare_compose_commands(plan: Redeploy, stack: str, directory: Path) -> Iterator[list[str]]:
    """Yield the arguments of each command, after writing the files that it reads to `directory`."""
    if plan.removed:
        yield ["-p", stack, "rm", "-f", "-s", *(split_service_name(service)[1] for service in plan.removed)]

    groups = defaultdict(list)
    for service, deploy in plan.deploys.items():
        groups[deploy.documents, deploy.env_file, service in plan.started].append(split_service_name(service)[1])

    directory.mkdir(exist_ok=True)
    for (documents, env_file, is_started), keys in groups.items():
        options = ["-p", stack, "--project-directory", ".", "--env-file", str(directory / ".env")]
        (directory / ".env").write_text(env_file)
        for number, document in enumerate(documents):
            path = directory / f"{number}.yaml"
            path.write_text(document)
            options += ["-f", str(path)]
        yield [*options, "up", "-d" if is_started else "--no-start", "--no-deps", *keys]
