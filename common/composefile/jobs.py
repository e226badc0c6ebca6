"""Turns the top-level `jobs` into services.

A job with a schedule becomes a service with `x-shoal.schedule`. Any other job is no part of a deploy: a project has it among its
services only for a command that names it, such as `compose run`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from common.compose.dependency_graph import parse_depends_on
from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys, require_compose_map
from common.compose.names import EXTENSION_KEY
from common.compose.values import as_bool, as_list, as_str
from common.composefile.container_keys import CONTAINER_KEYS

Entry = dict[str, Any]
JOBS_KEY = "jobs"
JOB_KEYS = (
    *CONTAINER_KEYS,
    *("build", "depends_on", "expose", "healthcheck", "ports", "profiles", "stdin_open", "triggers", "tty"),
)
_SCHEDULE_KEYS = ("concurrency", "cron", "missed_fires", "timezone")
_SKIP_DEADLINE = "1m"  # with `missed_fires: skip`, a run that is later than this counts as missed


class Job(NamedTuple):
    """Holds a job as the files define it, and as a service. That service does not depend on the `required_jobs`."""

    definition: Entry
    service: Entry
    is_scheduled: bool
    required_jobs: list[str]


def parse_jobs(definitions: Mapping[str, Entry], services: Mapping[str, Entry]) -> dict[str, Job]:
    """Raises ComposeError."""
    for name in definitions:
        if name in services:
            raise ComposeError(f"jobs.{name}", "a service has the same name: rename one of them")
    if definitions:
        _check_no_service_depends_on_jobs(services, definitions)
    return {name: _parse_job(name, definitions) for name in definitions}


def list_jobs_to_run(jobs: Mapping[str, Job], name: str, *, with_dependencies: bool) -> list[str]:
    """Return the job after those that it depends on. Raises ComposeError if one must not be run manually."""
    ordered: dict[str, None] = {}
    chain = [name]
    while chain:
        required = jobs[chain[-1]].required_jobs if with_dependencies else []
        pending = next((other for other in required if other not in ordered), None)
        if pending is None:
            ordered[chain.pop()] = None
        elif pending in chain:
            raise ComposeError(f"jobs.{chain[-1]}.depends_on", f"dependency cycle: {' → '.join([*chain, pending])}")
        else:
            chain.append(pending)

    for key in ordered:
        manual = jobs[key].definition["triggers"].get("manual")
        where = f"jobs.{key}.triggers.manual"
        if manual is not None and not as_bool(manual, where):
            raise ComposeError(where, "the job must not be run manually: remove the key to allow it")
    return [*ordered]


def _check_no_service_depends_on_jobs(services: Mapping[str, Entry], jobs: Mapping[str, Entry]) -> None:
    for name, service in services.items():
        where = f"services.{name}.depends_on"
        for other in parse_depends_on(service.get("depends_on"), where):
            if other in jobs:
                raise ComposeError(
                    where, f"a service cannot depend on job {other}: make it a service or a pre_start hook"
                )


def _parse_job(name: str, definitions: Mapping[str, Entry]) -> Job:
    where = f"jobs.{name}"
    definition = check_compose_keys(definitions[name], JOB_KEYS, where)
    schedule = _parse_triggers(definition.get("triggers"), f"{where}.triggers")
    service = {key: value for key, value in definition.items() if key != "triggers"}

    dependencies = parse_depends_on(definition.get("depends_on"), f"{where}.depends_on")
    required_jobs = [other for other in dependencies if other in definitions]
    if required_jobs and schedule:
        raise ComposeError(
            f"{where}.depends_on",
            f"not supported: a schedule starts only its own job, so move the command of {required_jobs[0]} into this one",
        )
    if required_jobs:
        service["depends_on"] = {other: options for other, options in dependencies.items() if other not in definitions}

    if schedule:
        extension = require_compose_map(service.get(EXTENSION_KEY), f"{where}.{EXTENSION_KEY}")
        service[EXTENSION_KEY] = {**extension, "schedule": schedule}
    return Job(definition, service, bool(schedule), required_jobs)


def _parse_triggers(value: Any, where: str) -> Entry:
    """Return the job's `x-shoal.schedule`, or {} if it has no schedule."""
    triggers = check_compose_keys(value, ("manual", "schedule"), where)
    schedules = as_list(triggers.get("schedule"), f"{where}.schedule")
    if not schedules and triggers.get("manual") is None:
        raise ComposeError(where, "a job needs a trigger: set `manual: true`, or a schedule")
    if len(schedules) > 1:
        raise ComposeError(f"{where}.schedule", "not supported: a job has one schedule, so add a job that extends it")
    return _parse_schedule(schedules[0], f"{where}.schedule[0]") if schedules else {}


def _parse_schedule(value: Any, where: str) -> Entry:
    entry = check_compose_keys(value if isinstance(value, dict) else {"cron": value}, _SCHEDULE_KEYS, where)
    if entry.get("cron") in (None, ""):
        raise ComposeError(where, "cron is required")

    concurrency = as_str(entry.get("concurrency"), f"{where}.concurrency")
    if concurrency == "queue":
        raise ComposeError(f"{where}.concurrency", "not supported: runs do not queue up, so use forbid")
    if concurrency not in ("", "forbid"):
        raise ComposeError(f"{where}.concurrency", f"unknown policy {concurrency!r}: use forbid")

    missed_fires = as_str(entry.get("missed_fires"), f"{where}.missed_fires")
    if missed_fires not in ("", "one", "skip"):
        raise ComposeError(f"{where}.missed_fires", f"unknown policy {missed_fires!r}: use one or skip")

    schedule = {"cron": entry["cron"], "overlap": "forbid"}
    if entry.get("timezone"):
        schedule["timezone"] = entry["timezone"]
    if missed_fires == "skip":
        schedule["start_deadline"] = _SKIP_DEADLINE
    return schedule
