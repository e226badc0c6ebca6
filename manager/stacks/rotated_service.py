"""Keeps the current stored values in the rollback of one service, whose target is a spec instead of a revision."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import TypeVar

from msgspec.structs import replace

from common.errors import Conflict
from common.model import ContainerSpec, Revision, Service, ServiceSpec
from common.model.service import ConfigReference, SecretReference
from manager.stacks.revisions import unseal_templates
from manager.stacks.rotated_values import Rotation, carry_rotations, find_release_variables, find_rotations
from manager.stacks.variable_templates import find_stored_values
from manager.state.progress_lookup import find_running_revision, find_service_stack
from manager.state.vault import Vault
from manager.store.base import StoreView

_Reference = TypeVar("_Reference", SecretReference, ConfigReference)


def keep_rotated_values(view: StoreView, vault: Vault, service: Service, target: ServiceSpec) -> ServiceSpec:
    """Return `target` with the stored values that the service runs with. Raises Conflict if only its stack can be rolled back."""
    stack = find_service_stack(view, service)
    old = target.task_template.container_spec
    current = service.spec.task_template.container_spec
    if stack is None or old is None or current is None:
        return target

    running = find_running_revision(stack, service)
    templates = unseal_templates(stack, running, vault)
    pinned = find_release_variables(templates.values())
    values = {
        key: value
        for each in templates.values()
        for key, value in find_stored_values(each).items()
        if key not in pinned
    }
    if not values:
        return target

    history = [unseal_templates(stack, revision, vault) for revision in stack.revisions]
    rotations = find_rotations([template for each in history for template in each.values()], values)
    kept = _with_rotated_settings(old, current, rotations)
    for where, name in _list_secrets_and_configs(stack.spec.name, running):
        versions = [each[where] for each in history if where in each]
        if not find_rotations(versions, values):
            continue
        updated = _with_current_content(kept, current, where, name)
        if updated != kept and any(each.settings != versions[0].settings for each in versions):
            raise Conflict(
                f"the earlier {where} may contain a stored value that has changed: run `shoal rollback {stack.spec.name}`"
            )
        kept = updated

    restored = replace(target, task_template=replace(target.task_template, container_spec=kept))
    if kept != old and restored.task_template == service.spec.task_template:
        raise Conflict(
            f"the last update of service {service.spec.name} changed only stored variables: set them with `shoal env set --apply`, "
            f"or choose a revision with `shoal rollback --to REVISION {stack.spec.name}`"
        )
    return restored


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


def _list_secrets_and_configs(stack: str, revision: Revision) -> Iterator[tuple[str, str]]:
    """Yield the key of each one's template, and its name in the cluster."""
    for section in ("secrets", "configs"):
        for key, entry in revision.project.get(section, {}).items():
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
