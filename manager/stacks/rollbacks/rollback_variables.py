"""Decides which variables a stack's rollback deploys.

A rollback of code keeps the current stored values and untracked secrets. Only if there is no code to roll back, it undoes their change.
Any other value can be a credential or a part of the release, so the plan names it, and the client asks.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from common.compose.spelling import with_current_key_names
from common.compose.variables import plain_key
from common.model import Deployment, Revision, ServiceSpec, Stack
from common.model.stack import FAILED, VariableTemplate
from manager.stacks.deploys.apply_variables import record_variables
from manager.stacks.deploys.live_specs import patch_live_specs
from manager.stacks.deploys.partial_deploy import find_running_deployments
from manager.stacks.deploys.planner import PlannedDeploy
from manager.stacks.deploys.template_authors import authorize_new_values
from manager.stacks.plans.plan import DeployPlan
from manager.stacks.revisions import deployment_from_revision, read_service_files
from manager.stacks.separate_files import SeparateFiles, without_service_suffix
from manager.stacks.service_files import split_by_files
from manager.stacks.variables.rotated_values import (
    describe_restored_values,
    find_rotations,
    with_rotated_values,
    with_untracked_secrets,
)
from manager.stacks.variables.variable_templates import find_differences, find_stored_values, find_used_values
from manager.stacks.variables.variables import read_stored_variables, store_variables, with_restorable_values
from manager.state.vault import Vault
from manager.store.base import StoreView


class RollbackVariables:
    """Provides the `deployment` and the services' own `files` that roll a stack back to `target`, and completes its plan."""

    def __init__(self, view: StoreView, stack: Stack, target: Revision, vault: Vault, author: str) -> None:
        self._view = view
        self._stack = stack
        self._vault = vault
        self._number = target.number
        self._deployed_at = target.at
        self._stored = read_stored_variables(view, stack.spec.name, vault)
        self._separate = SeparateFiles(
            deployment_from_revision(stack, target, vault, author),
            read_service_files(stack, target, vault),
            deployment_from_revision(stack, stack.current_revision, vault, author),
            read_service_files(stack, stack.current_revision, vault),
        )
        self._target = self._separate.target
        self._current = self._separate.current
        self._deployed = self._find_deployed_values()

        self._is_undo = self._differs_only_in_variables()
        self._result = self._target
        if not self._is_undo:
            self._result = with_rotated_values(self._target, self._current, self._find_kept_values())
        if not _has_same_code(self._result, self._current):
            self._result = with_untracked_secrets(self._result, self._current)
        self.deployment, self.files = self._separate.join(self._result)

    def find_live_specs(self) -> dict[str, ServiceSpec]:
        """If the rollback only undoes `env apply`, return the live specs with the earlier values, so that it changes nothing else."""
        if not self._is_undo or not self._stack.current_revision.variables:
            return {}
        target, files = self._separate.join(self._target)
        specs: dict[str, ServiceSpec] = {}
        for running in find_running_deployments(self._view, self._stack, self._target.project["services"], self._vault):
            keys = [key for key in running.only if _image_of(running, key) == _image_of(self._target, key)]
            for part in split_by_files(target, keys, files):
                specs |= patch_live_specs(self._view, self._stack.spec.name, replace(running, only=part.only), part)
        return specs

    def _find_deployed_values(self) -> dict[str, str]:
        """After a partial deploy, services can disagree about a variable. The value that is still stored is the newer one."""
        stored = _with_plain_keys(self._stored)
        pairs = [pair for template in self._current.templates.values() for pair in find_stored_values(template).items()]
        return dict(pairs) | {key: value for key, value in pairs if stored.get(key) == value}

    def _differs_only_in_variables(self) -> bool:
        later = [revision for revision in self._stack.revisions if revision.number > self._number]
        is_complete = len(later) == self._stack.current_revision.number - self._number  # the history can have gaps
        if not later or not is_complete or _image_digests(self._target) != _image_digests(self._current):
            return False
        if all(revision.variables for revision in later):
            return True
        if len(later) > 1:
            return False
        rotated = with_rotated_values(self._target, self._current, self._deployed)
        rotated = self._separate.with_unchanged_files(rotated)  # the deploy may have left some services alone
        is_same_project = with_current_key_names(rotated.project) == with_current_key_names(self._current.project)
        return is_same_project and rotated.contents == self._current.contents

    def _find_kept_values(self) -> dict[str, str]:
        """A change that waits to be applied keeps waiting, unless it may correct a deploy that has failed."""
        stored = _with_plain_keys(self._stored)
        if self._stack.current_revision.status == FAILED:
            return stored
        used = _collect(self._current, find_used_values)
        names = {*used, *(name for template in self._current.templates.values() for name in template.values)}
        waiting = {key for key in names if used.get(key) != stored.get(key)}
        return {key: value for key, value in stored.items() if key not in waiting} | self._deployed

    def authorize(self, rollback: PlannedDeploy) -> None:
        """Raise PolicyViolation if the current values give the target's files more than their author can set."""
        target, _ = self._separate.join(self._target)
        authorize_new_values(self._view, self._stack.spec.name, target, self.deployment, rollback.changes)

    def complete(self, rollback: PlannedDeploy) -> PlannedDeploy:
        """Add the notes and, for an undo, the changes to the stored values, without which the next deploy would revert it."""
        plan = rollback.plan
        changes = rollback.changes
        notes = [*plan.notes]
        stored = self._restore_stored_values() if self._is_undo else self._stored
        if names := sorted(find_differences(self._stored, stored)):
            notes.append(f"Stored variables return to their values in revision {self._number}: {', '.join(names)}")
            storing = store_variables(self._view, self._stack.spec.name, stored, self._vault, self._target.author)
            changes = [*record_variables(changes, names), *storing]
            plan = replace(plan, restored_variables=names, restored_revision=self._number)

        used = _collect(self._result, find_used_values)
        if kept := sorted(find_differences(_collect(self._target, find_used_values), used)):
            notes.append(f"Stored variables keep their current values: {', '.join(kept)}")
        if newer := [key for key, value in _with_plain_keys(stored).items() if used.get(key, value) != value]:
            notes.append(f"The next deploy uses other stored values than this revision: {', '.join(newer)}")
        if secrets := self._find_kept_secrets():
            notes.append(f"Secrets that are not in Git keep their current data: {', '.join(secrets)}")
        restored = self._find_restored_values(plan, stored) - {*map(plain_key, names)}
        plan = with_restored_values(replace(plan, notes=notes), sorted(restored))
        return rollback._replace(plan=plan, changes=changes)

    def _find_kept_secrets(self) -> list[str]:
        untracked = (where for where, template in self._result.templates.items() if template.untracked)
        kept = (where for where in untracked if self._result.contents.get(where) != self._target.contents.get(where))
        return [*dict.fromkeys(map(without_service_suffix, kept))]

    def _find_restored_values(self, plan: DeployPlan, stored: Mapping[str, str]) -> set[str]:
        """Return the secrets and the variables that change to anything but their stored value."""
        templates = self._result.templates
        values = _with_plain_keys(stored)
        rotations = find_rotations(templates.values(), _collect(self._current, find_used_values))
        names = {rotation.key for rotation in rotations if rotation.old != values.get(rotation.key)}
        replaced = {step.key for step in plan.steps if any(field.name == "content" for field in step.fields)}
        replaced -= {use.where for use in self.files}
        for where in replaced | self._separate.find_changed(self.files):
            is_from_file = not self.deployment.templates.get(where, VariableTemplate()).settings
            if is_from_file and where.startswith("secrets."):
                names.add(where)
        return names

    def _restore_stored_values(self) -> dict[str, str]:
        """A variable that was set again since it was deployed keeps its value."""
        restored = {**self._stored}
        keys = {plain_key(key): key for key in restored}
        earlier = self._collect_earlier(find_used_values)
        for name in find_differences(self._collect_earlier(find_stored_values), self._deployed):
            key = keys.get(name, name)
            if restored.get(key) not in (self._deployed.get(name), None):
                continue
            if name in earlier:
                restored[key] = earlier[name]
            else:
                restored.pop(key, None)
        return with_restorable_values(self._view, self._stack.spec.name, restored, self._deployed_at, self._vault)

    def _collect_earlier(self, find: Callable[[VariableTemplate], dict[str, str]]) -> dict[str, str]:
        """Return the target's values. One that has changed since outranks that of a service which deploys have left alone."""
        values = _collect(self._target, find)
        for where, template in self._target.templates.items():
            current = find(self._current.templates.get(where, template))
            values |= {key: value for key, value in find(template).items() if current.get(key) != value}
        return values


def with_restored_values(plan: DeployPlan, names: list[str]) -> DeployPlan:
    if not names:
        return plan
    return replace(plan, restored_values=names, notes=[*plan.notes, f"WARNING: {describe_restored_values(names)}"])


def _has_same_code(target: Deployment, current: Deployment) -> bool:
    return (
        with_current_key_names(target.project) == with_current_key_names(current.project)
        and _image_digests(target) == _image_digests(current)
        and with_untracked_secrets(target, current).contents == current.contents
    )


def _collect(deployment: Deployment, find: Callable[[VariableTemplate], dict[str, str]]) -> dict[str, str]:
    return {key: value for template in deployment.templates.values() for key, value in find(template).items()}


def _with_plain_keys(stored: Mapping[str, str]) -> dict[str, str]:
    return {plain_key(key): value for key, value in stored.items()}


def _image_digests(deployment: Deployment) -> dict[str, str]:
    return {service: image.digest for service, image in deployment.images.items()}


def _image_of(deployment: Deployment, service: str) -> tuple[object, ...]:
    return deployment.project["services"].get(service, {}).get("image"), deployment.images.get(service)
