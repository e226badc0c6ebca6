"""Keeps the current stored values and untracked secrets in the rollback of one service, whose target is a spec instead of a revision."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import TypeVar

from msgspec.structs import replace

from common.compose.service_names import compose_service_key
from common.errors import Conflict
from common.model import ContainerSpec, Revision, Service, ServiceSpec, Stack
from common.model.service import ConfigReference, SecretReference
from common.model.stack import VariableTemplate
from manager.stacks.revisions import read_service_files, unseal_templates
from manager.stacks.variables.rotated_values import (
    Rotation,
    carry_rotations,
    find_release_variables,
    find_rotations,
    find_supplied_names,
)
from manager.stacks.variables.variable_templates import find_stored_values, find_used_values
from manager.state.lookup import require_object
from manager.state.progress_lookup import find_running_revision, find_service_stack
from manager.state.vault import Vault
from manager.store.base import Change, StoreView

_Reference = TypeVar("_Reference", SecretReference, ConfigReference)


def keep_rotated_values(vault: Vault, view: StoreView, service: Service, target: ServiceSpec) -> ServiceSpec:
    """Return `target` with the rotated values that the service runs with. Raises Conflict if only its stack can be rolled back."""
    stack = find_service_stack(view, service)
    old = target.task_template.container_spec
    current = service.spec.task_template.container_spec
    if stack is None or old is None or current is None:
        return target

    history = _ValueHistory(stack, service, vault)
    with_variables = history.carry_stored_values(old, current)
    kept = history.carry_untracked_secrets(with_variables, current)
    template = replace(target.task_template, container_spec=kept)
    if template != service.spec.task_template:
        return replace(target, task_template=template)
    if with_variables == old:
        return target  # there is no code to roll back
    raise Conflict(
        f"the last update of service {service.spec.name} changed only stored variables: set them with `shoal env set --apply`, "
        f"or choose a revision with `shoal rollback --to REVISION {stack.spec.name}`"
    )


def find_restored_values(vault: Vault, view: StoreView, changes: Iterable[Change]) -> list[str]:
    """Return the variables and secrets to which the `changes` of a rollback give an earlier value."""
    names: set[str] = set()
    for restored in (change.object for change in changes if isinstance(change.object, Service)):
        service = require_object(view, Service, restored.id)
        stack = find_service_stack(view, service)
        old = restored.spec.task_template.container_spec
        current = service.spec.task_template.container_spec
        if stack and old and current:
            names.update(_ValueHistory(stack, service, vault).find_differing_values(old, current))
    return sorted(names)


class _ValueHistory:
    """Compares a service's `current` container with an `old` one, using the values that its stack's revisions have recorded."""

    def __init__(self, stack: Stack, service: Service, vault: Vault) -> None:
        running = find_running_revision(stack, service)
        self._stack = stack.spec.name
        key = compose_service_key(service.spec.name, service.spec.labels)
        self._key = f"services.{key}"
        self._files = dict(_list_secrets_and_configs(stack.spec.name, running, key))
        self._running = _read_templates(stack, running, key, vault)
        self._revisions = [_read_templates(stack, revision, key, vault) for revision in stack.revisions]
        self._templates = [template for each in self._revisions for template in each.values()]

    def _collect_values(self, find: Callable[[VariableTemplate], dict[str, str]]) -> dict[str, str]:
        """After a partial deploy, services can disagree about a variable, so this service's own values come last."""
        templates = [*self._running.values(), self._running.get(self._key, VariableTemplate())]
        pinned = find_release_variables(templates)
        return {key: value for each in templates for key, value in find(each).items() if key not in pinned}

    def carry_stored_values(self, old: ContainerSpec, current: ContainerSpec) -> ContainerSpec:
        values = self._collect_values(find_stored_values)
        kept = _with_rotated_settings(old, current, find_rotations(self._templates, values))
        kept = _with_supplied_variables(kept, current, find_supplied_names(self._running.get(self._key), values))
        for where, name in self._files.items():
            versions = [each[where] for each in self._revisions if where in each]
            if not find_rotations(versions, values):
                continue
            updated = _with_current_content(kept, current, where, name)
            if updated != kept and any(each.settings != versions[0].settings for each in versions):
                raise Conflict(
                    f"the earlier {where} may contain a stored value that has changed: run `shoal rollback {self._stack}`"
                )
            kept = updated
        return kept

    def carry_untracked_secrets(self, old: ContainerSpec, current: ContainerSpec) -> ContainerSpec:
        for where, name in self._files.items():
            if where in self._running and self._running[where].untracked:
                old = _with_current_content(old, current, where, name)
        return old

    def find_differing_values(self, old: ContainerSpec, current: ContainerSpec) -> Iterator[str]:
        values = self._collect_values(find_used_values)
        for rotation in find_rotations(self._templates, values):
            if _with_rotated_settings(old, current, [rotation]) != old:
                yield rotation.key
        for where, name in self._files.items():
            may_be_credential = where.startswith("secrets.") or where in self._running
            if may_be_credential and _with_current_content(old, current, where, name) != old:
                yield where


def _with_supplied_variables(
    old: ContainerSpec, current: ContainerSpec, supplied: Collection[tuple[str, str]]
) -> ContainerSpec:
    """Take over the variables that the cluster now supplies, and for which the old container had a default."""
    entries = {name: f"{name}={value}" for name, value in supplied if f"{name}={value}" in current.env}
    return replace(old, env=[entries.get(entry.partition("=")[0], entry) for entry in old.env])


def _with_rotated_settings(
    old: ContainerSpec, current: ContainerSpec, rotations: Collection[Rotation]
) -> ContainerSpec:
    entries = {entry.partition("=")[0]: entry for entry in current.env}
    kept = replace(
        old,
        env=[carry_rotations(entry, entries.get(entry.partition("=")[0]), rotations) for entry in old.env],
        command=carry_rotations(old.command, current.command, rotations),
        args=carry_rotations(old.args, current.args, rotations),
    )
    if old.healthcheck and current.healthcheck:
        test = carry_rotations(old.healthcheck.test, current.healthcheck.test, rotations)
        kept = replace(kept, healthcheck=replace(old.healthcheck, test=test))
    return kept


def _read_templates(stack: Stack, revision: Revision, service: str, vault: Vault) -> dict[str, VariableTemplate]:
    """Return the revision's templates, with those of the service's own secrets and configs."""
    templates = unseal_templates(stack, revision, vault)
    for use, version in read_service_files(stack, revision, vault).items():
        if use.service == service:
            templates.pop(use.where, None)
            templates |= {use.where: version.template} if version.template else {}
    return templates


def _list_secrets_and_configs(stack: str, revision: Revision, service: str) -> Iterator[tuple[str, str]]:
    """Yield the key of each one's template, and its name in the cluster."""
    files = [file for file in revision.service_files if file.service == service]
    for section in ("secrets", "configs"):
        own = {file.key: file.definition for file in files if file.section == section}
        for key, entry in {**revision.project.get(section, {}), **own}.items():
            yield f"{section}.{key}", entry.get("name") or f"{stack}_{key}"


def _with_current_content(old: ContainerSpec, current: ContainerSpec, where: str, name: str) -> ContainerSpec:
    if where.startswith("secrets."):
        secrets = [each for each in current.secrets if each.secret_name == name]
        return replace(old, secrets=[_find_same_file(each, secrets) for each in old.secrets])
    configs = [each for each in current.configs if each.config_name == name]
    return replace(old, configs=[_find_same_file(each, configs) for each in old.configs])


def _find_same_file(old: _Reference, current: Sequence[_Reference]) -> _Reference:
    for each in current:
        if old.file and each.file and each.file.name == old.file.name:
            return replace(each, file=old.file)
    return old
