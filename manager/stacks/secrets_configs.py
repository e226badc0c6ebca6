"""Plans a stack's secrets and configs.

Changed content creates a new object with the same name, and services are updated to use it.

The old object is renamed and retained for as long as a service uses it or could roll back to it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from msgspec.structs import replace

from common.api.parse import convert_json_object
from common.auth import caller
from common.compose.errors import ComposeError
from common.compose.names import STACK_LABEL
from common.model import Config, ConfigSpec, Secret, SecretSpec
from manager.stacks.plans.object_plan import ObjectDeployPlan
from manager.stacks.plans.ownership import is_owned_by_other_stack
from manager.stacks.plans.plan import DeployPlanStep
from manager.stacks.plans.spec_diff import FieldChange, diff_structs
from manager.state.references import find_references
from manager.state.scoped_view import view_for_caller
from manager.state.vault import Vault
from manager.store.base import PutObject, StoreView
from manager.store.resource_keys import ResourceKind
from manager.validation.confinement import check_stack_prefix
from manager.validation.secrets_configs import check_config, check_secret

SecretOrConfig = Secret | Config
_MAX_NAME_LENGTH = 64


class SecretOrConfigKind(NamedTuple):
    """The differences between secrets and configs. `seal` prepares a spec for storage; `data` returns the plaintext."""

    name: ResourceKind
    object_type: type[Any]
    spec: type[Any]
    check: Callable[[Any], None]
    seal: Callable[[str, Any], Any]
    data: Callable[[Any], bytes]


def secret_and_config_kinds(vault: Vault) -> Mapping[str, SecretOrConfigKind]:
    """Return the kinds, keyed by compose file section."""
    return {
        "secrets": SecretOrConfigKind(
            "secret",
            Secret,
            SecretSpec,
            check_secret,
            lambda id, spec: replace(spec, data=vault.seal(id, spec.data)),
            lambda secret: vault.unseal_secret(secret).spec.data,
        ),
        "configs": SecretOrConfigKind(
            "config", Config, ConfigSpec, check_config, lambda id, spec: spec, lambda config: bytes(config.spec.data)
        ),
    }


def plan_secret_or_config(
    view: StoreView, kind: SecretOrConfigKind, stack: str, key: str, request: dict[str, Any], data: bytes, id: str
) -> ObjectDeployPlan:
    """Plan one secret or config. `request` is the body of POST /secrets/create or /configs/create. Raises InvalidArgument."""
    spec = replace(convert_json_object(request, kind.spec), data=data)
    kind.check(spec)
    check_stack_prefix(view, kind.object_type, spec.name)
    step = DeployPlanStep(kind=kind.name, name=spec.name, key=f"{kind.name}s.{key}", action="keep")
    new = PutObject(kind.object_type(id=id, spec=kind.seal(id, spec)))
    existing: SecretOrConfig | None = next(iter(view.find(kind.object_type, "name", spec.name.lower())), None)
    if existing is None:
        return ObjectDeployPlan(replace(step, action="create"), (new,))
    if kind.data(existing) != data or existing.spec.templating != spec.templating:
        if not _can_replace(view, kind, existing, stack):
            raise ComposeError(
                f"{kind.name}s.{key}",
                f"{kind.name} {spec.name} already exists with different content and does not belong to this stack: "
                f"{_describe_remedy(view, kind, existing)}",
            )
        changed = FieldChange(name="content", old="old content", new="new content")
        return ObjectDeployPlan(
            replace(step, action="update", fields=[changed]), (PutObject(mark_superseded(existing)), new)
        )
    if is_owned_by_other_stack(view, existing, stack):
        return ObjectDeployPlan(step)
    if existing.spec.labels == spec.labels and not existing.pending_delete:
        return ObjectDeployPlan(step)
    fields = diff_structs(SecretSpec(labels=existing.spec.labels), SecretSpec(labels=spec.labels))
    updated = replace(existing, spec=replace(existing.spec, labels=spec.labels), pending_delete=False)
    return ObjectDeployPlan(replace(step, action="update", fields=fields), (PutObject(updated),))


def _can_replace(view: StoreView, kind: SecretOrConfigKind, existing: SecretOrConfig, stack: str) -> bool:
    """Return whether the stack may store other content under the name. A name is free once its owner has removed the object for good."""
    owner = existing.spec.labels.get(STACK_LABEL, "")
    if not is_owned_by_other_stack(view, existing, stack):
        return bool(owner)
    is_needed = any(reference.stack == owner for reference in find_references(view, kind.name, existing.id))
    return existing.pending_delete and not is_needed


def _describe_remedy(view: StoreView, kind: SecretOrConfigKind, existing: SecretOrConfig) -> str:
    remedy = "choose another name or declare it as external"
    owner = existing.spec.labels.get(STACK_LABEL)
    is_visible = view_for_caller(view, caller.current_caller()).get(kind.object_type, existing.id) is not None
    if owner and is_visible:
        remedy += f". Only stack {owner} can change it"
    return remedy


def mark_superseded(file: Any) -> Any:
    """Rename an object to free its name for a replacement, and mark it for deletion when unused."""
    max_length = _MAX_NAME_LENGTH - len(file.id) - 1
    return replace(file, spec=replace(file.spec, name=f"{file.spec.name[:max_length]}.{file.id}"), pending_delete=True)
