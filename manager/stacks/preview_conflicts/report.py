"""Checks a whole project against a preview's rules before it is planned, so the result needs no images."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.auth import caller
from common.compose.service_names import is_pre_start_job
from common.compose.spelling import with_current_names
from common.model import (
    Config,
    ConfigSpec,
    ContainerSpec,
    Deployment,
    Network,
    NetworkSpec,
    Secret,
    SecretSpec,
    ServiceSpec,
)
from common.previews import PREVIEW_HOST_VARIABLE, preview_hostname
from manager.stacks.plans.plan import DeployRejected
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.preview_conflicts.object_fixes import fix_declared_object
from manager.stacks.preview_conflicts.override_file import OverrideFile
from manager.stacks.preview_conflicts.service_fixes import ServiceFixer
from manager.store.base import StoreView
from manager.validation.confinement_policy import PolicyViolation, Violation
from manager.validation.normalization import normalize_spec
from manager.validation.preview_limits import count_max_tasks, describe_excess_tasks, limit_violations
from manager.validation.preview_policy import PreviewPolicy, find_preview_policy, middleware_violations
from manager.validation.service_limits import check_service_size
from manager.validation.traefik import collect_planned_middlewares, with_imported_middlewares

OVERRIDE_FILE = "compose.preview.yaml"


class _Conflict(NamedTuple):
    text: str
    is_resolved: bool


def check_preview_conflicts(view: StoreView, prepared: PreparedDeployment) -> None:
    """Raise PolicyViolation with all conflicts if the stack is a preview. Raises DeployRejected if its files are invalid."""
    policy = find_preview_policy(view, prepared.name, caller.current_caller())
    if policy is None:
        return
    if prepared.translated.errors:
        raise DeployRejected(prepared.translated.errors)

    file = OverrideFile(with_current_names(prepared.deployment.project))
    specs = _prepare_specs(view, policy, prepared.services)
    conflicts = [*_resolve_services(file, policy, specs), *_resolve_objects(file, policy, prepared)]
    if conflicts:
        lines = _format_report(file, policy, [*dict.fromkeys(conflicts)], prepared.deployment)
        raise PolicyViolation("\n".join(lines), ("stack", prepared.name))


def _prepare_specs(
    view: StoreView, policy: PreviewPolicy, services: Mapping[str, ServiceSpec]
) -> dict[str, ServiceSpec]:
    """Return the specs as admission passes them to the policy."""
    middlewares = collect_planned_middlewares(services.values())
    specs = {}
    for key, requested in services.items():
        check_service_size(replace(requested, traefik=True), ServiceSpec())  # the fixes parse Traefik's labels
        spec = normalize_spec(view, requested, ServiceSpec())
        spec = with_imported_middlewares(view, spec, None, policy.identity, middlewares)
        specs[key] = policy.confine(_with_names_as_file_ids(spec))
    return specs


def _with_names_as_file_ids(spec: ServiceSpec) -> ServiceSpec:
    container = spec.task_template.container_spec or ContainerSpec()
    container = replace(
        container,
        secrets=[replace(each, secret_id=each.secret_name) for each in container.secrets],
        configs=[replace(each, config_id=each.config_name) for each in container.configs],
    )
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def _resolve_services(
    file: OverrideFile, policy: PreviewPolicy, specs: Mapping[str, ServiceSpec]
) -> Iterator[_Conflict]:
    fixer = ServiceFixer(file, policy, specs)
    for key, spec in specs.items():
        violations = _list_violations(policy, spec)
        remaining: Sequence[Violation]
        if is_pre_start_job(key):  # the file has no such service, and a fix of its owner covers what it inherits
            owners = (specs[name] for name in specs if is_pre_start_job(key, name))
            inherited = {each.reason for owner in owners for each in _list_violations(policy, owner)}
            remaining = [each for each in violations if each.field == "image" or each.reason not in inherited]
        else:
            remaining = fixer.fix(key, violations)
        unresolved = {violation.reason for violation in remaining}
        for violation in violations:
            yield _Conflict(f"services.{key} {violation.reason}", violation.reason not in unresolved)

    tasks = sum(map(count_max_tasks, specs.values()))
    if tasks > policy.group.max_tasks:
        fits = fixer.scale_down() <= policy.group.max_tasks
        yield _Conflict(f"the preview {describe_excess_tasks(policy.group, tasks)}", fits)


def _list_violations(policy: PreviewPolicy, spec: ServiceSpec) -> list[Violation]:
    return [*policy.spec_violations(spec), *middleware_violations(spec), *limit_violations(spec, policy.group)]


def _resolve_objects(file: OverrideFile, policy: PreviewPolicy, prepared: PreparedDeployment) -> Iterator[_Conflict]:
    for section, key, declared in _list_declared_objects(prepared):
        for violation in policy.object_violations(declared):
            is_resolved = fix_declared_object(file, policy, section, key, violation)
            yield _Conflict(f"{section}.{key} {violation.reason}", is_resolved)


def _list_declared_objects(prepared: PreparedDeployment) -> Iterator[tuple[str, str, Network | Secret | Config]]:
    for key, request in prepared.translated.networks.items():
        yield "networks", key, Network(id="", spec=convert_json_object(request, NetworkSpec))
    for key, request in prepared.translated.secrets.items():
        yield "secrets", key, Secret(id="", spec=convert_json_object(request, SecretSpec))
    for key, request in prepared.translated.configs.items():
        yield "configs", key, Config(id="", spec=convert_json_object(request, ConfigSpec))


def _format_report(
    file: OverrideFile, policy: PreviewPolicy, conflicts: Sequence[_Conflict], deployment: Deployment
) -> Iterator[str]:
    hostname = preview_hostname(policy.stack, policy.group.domain)
    override = file.render({PREVIEW_HOST_VARIABLE: hostname, "COMPOSE_PROJECT_NAME": policy.stack})

    yield f"the project cannot run as preview {policy.stack} of group {policy.group.name}:"
    for conflict in conflicts:
        remark = " [not resolved by the file below]" if override and not conflict.is_resolved else ""
        yield f"  {_escape_control_characters(conflict.text)}{remark}"
    if not override:
        return

    files = _list_compose_files(deployment)
    assignments = [f"{name}=VALUE" for name in dict.fromkeys(file.required_variables)]
    if OVERRIDE_FILE in files:
        yield f"\nReview these settings, and merge them into {OVERRIDE_FILE}:\n"
    else:
        yield f"\nReview this override file, and commit it as {OVERRIDE_FILE}:\n"
        assignments.insert(0, shlex.quote(f"COMPOSE_FILE={':'.join((*files, OVERRIDE_FILE))}"))

    yield from (f"# {_escape_control_characters(note)}" for note in dict.fromkeys(file.notes))
    yield override
    if assignments:
        yield "\nThen run this once for the group, and deploy without -f from the compose file's directory:"
        yield f"  shoal env set -p {policy.group.name} {' '.join(assignments)}"


def _list_compose_files(deployment: Deployment) -> list[str]:
    origin = deployment.origin
    if origin is None or not origin.files:
        return ["compose.yaml"]
    return [name for name in origin.files if name not in (origin.env_files or ())]


def _escape_control_characters(text: str) -> str:
    return text if text.isprintable() else repr(text)[1:-1]
