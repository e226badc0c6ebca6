"""Decides whether a command runs a finished or canceled job again. This module has no clock and no I/O, and changes nothing.

A job has *finished* if all of its tasks have ended for good. It is *canceled* if it has no restart policy, and a `stop` or `kill` named it
while it ran, or `create` has only created it. Such a job runs again only in these cases:

1. The command names it.
2. The command's files enable it.
3. The command has no files, the last deploy of the job's project enabled it, and that project has a running service
   that the job does not depend on. A restore's database or object store therefore never counts.
   A service that the command starts counts as running, and so does an enabled one that has a published port or a route.
   A command for a stack is a request for its main project, so that project needs no running service.
4. A named or enabled service needs it, directly or through other services.

Any other service starts as the command requests, with one exception:

5. A service that would wait forever for a skipped job is skipped too.

The decision only prevents starts. manager/state/services/rerun_facts.py gathers the facts.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple


class RunState(Enum):
    RUNNING = auto()  # or about to run, as a scheduled job is
    STOPPED = auto()  # but neither finished nor canceled
    FINISHED = auto()
    FAILED = auto()  # finished, with an error
    CANCELED = auto()


ENDED_STATES = (RunState.FINISHED, RunState.FAILED, RunState.CANCELED)


class SkipReason(Enum):
    NOT_ENABLED = auto()
    IDLE_PROJECT = auto()
    UNRECORDED_PROFILES = auto()


class ServiceRunFacts(NamedTuple):
    """Describes one service of a stack. All sets hold compose keys.

    - `was_enabled`: whether the last deploy of its project enabled it, or None if that deploy recorded no profiles.
    - `project`: the services of its project. None stands for the whole stack.
    - `is_in_main_project`: see manager/state/main_project.py.
    - `dependencies`: all services that it declares as such.
    - `needs`: the dependencies that have to run for its new tasks.
    """

    key: str
    state: RunState
    was_enabled: bool | None = True
    project: frozenset[str] | None = None
    is_in_main_project: bool = False
    is_exposed: bool = False
    dependencies: frozenset[str] = frozenset()
    needs: frozenset[str] = frozenset()


class RerunRequest(NamedTuple):
    """Describes a command by compose keys.

    - `covered`: the services that it would start, restart or update.
    - `enabled`: the services that its files enable, or None if it has no files.
    - `is_deploy`: a deploy records the jobs that it skips, and no service waits for those.
    """

    covered: frozenset[str]
    named: frozenset[str] = frozenset()
    enabled: frozenset[str] | None = None
    is_deploy: bool = False


def find_skipped_jobs(request: RerunRequest, services: Sequence[ServiceRunFacts]) -> dict[str, SkipReason]:
    """Return the covered services that must not start, with the reason for each. `services` are all that the stack has."""
    covered = {service.key: service for service in services if service.key in request.covered}
    enabled = request.enabled
    if enabled is None:
        enabled = _find_enabled_in_running_projects(request, services)
    allowed = _with_needed(request.named | enabled, covered)

    optional = [service for service in covered.values() if service.key not in allowed]
    jobs = {service.key: _choose_reason(request, service) for service in optional if service.state in ENDED_STATES}
    if request.is_deploy:
        return jobs

    waiting = {}
    for service in optional:
        awaited = _with_needed([service.key], covered) & jobs.keys()
        if awaited and service.state is RunState.STOPPED:
            waiting[service.key] = jobs[min(awaited)]
    return jobs | waiting


def _find_enabled_in_running_projects(request: RerunRequest, services: Sequence[ServiceRunFacts]) -> frozenset[str]:
    running = {service.key for service in services if _counts_as_running(request, service)}
    by_key = {service.key: service for service in services}
    enabled = (service for service in services if service.was_enabled)
    return frozenset(service.key for service in enabled if _is_project_active(service, running, by_key))


def _is_project_active(service: ServiceRunFacts, running: set[str], services: Mapping[str, ServiceRunFacts]) -> bool:
    if service.is_in_main_project or service.key in running:
        return True
    members = running if service.project is None else running & service.project
    dependencies = _follow(service.dependencies, services, lambda each: each.dependencies)
    return bool(members - dependencies)


def _counts_as_running(request: RerunRequest, service: ServiceRunFacts) -> bool:
    if service.state is RunState.RUNNING:
        return True
    if service.key not in request.covered:
        return False
    if service.state is RunState.STOPPED or service.key in request.named:
        return True
    return service.is_exposed and bool(service.was_enabled)


def _with_needed(keys: Iterable[str], covered: Mapping[str, ServiceRunFacts]) -> set[str]:
    """Return the covered services among `keys`, and those that they need."""
    return _follow(keys, covered, lambda service: service.needs)


def _follow(
    keys: Iterable[str], services: Mapping[str, ServiceRunFacts], edges: Callable[[ServiceRunFacts], Iterable[str]]
) -> set[str]:
    found = set()
    pending = [*keys]
    while pending:
        key = pending.pop()
        if key in services and key not in found:
            found.add(key)
            pending += edges(services[key])
    return found


def _choose_reason(request: RerunRequest, job: ServiceRunFacts) -> SkipReason:
    if request.enabled is not None:
        return SkipReason.NOT_ENABLED
    if job.was_enabled is None:
        return SkipReason.UNRECORDED_PROFILES
    return SkipReason.IDLE_PROJECT if job.was_enabled else SkipReason.NOT_ENABLED


def describe_skipped_jobs(skipped: Mapping[str, SkipReason]) -> list[str]:
    """Return one note for each reason."""
    groups = {reason: [key for key in skipped if skipped[key] is reason] for reason in SkipReason}
    return [_describe_reason(reason, keys) for reason, keys in groups.items() if keys]


def _describe_reason(reason: SkipReason, keys: Collection[str]) -> str:
    pronoun = "it" if len(keys) == 1 else "them"
    causes = {
        SkipReason.NOT_ENABLED: f"no active profile or file enables {pronoun}",
        SkipReason.IDLE_PROJECT: f"no service that was deployed with {pronoun} is running, except for dependencies",
        SkipReason.UNRECORDED_PROFILES: "the stack's profiles are unknown until one `shoal up` records them",
    }
    return f"not running {', '.join(sorted(keys))} again: {causes[reason]}; name {pronoun} to run {pronoun}"
