"""Decides which variables a stack's rollback deploys.

A rollback of code keeps the current stored values. Only if there is no code to roll back, it undoes the change of the variables.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from common.compose.spelling import with_current_key_names
from common.compose.variables import plain_key
from common.model import Deployment, Revision, Stack
from common.model.stack import FAILED, VariableTemplate
from manager.stacks.apply_variables import record_variables
from manager.stacks.planner import PlannedDeploy
from manager.stacks.revisions import deployment_from_revision
from manager.stacks.rotated_values import with_rotated_values
from manager.stacks.variable_templates import find_differences, find_stored_values, find_used_values
from manager.stacks.variables import read_stored_variables, store_variables
from manager.state.vault import Vault
from manager.store.base import StoreView


class RollbackVariables:
    """Provides the `deployment` that rolls a stack back to `target`, and completes its plan."""

    def __init__(self, view: StoreView, stack: Stack, target: Revision, vault: Vault, author: str) -> None:
        self._view = view
        self._stack = stack
        self._vault = vault
        self._number = target.number
        self._stored = read_stored_variables(view, stack.spec.name, vault)
        self._target = deployment_from_revision(stack, target, vault, author)
        self._current = deployment_from_revision(stack, stack.current_revision, vault, author)
        self._deployed = self._find_deployed_values()

        self._is_undo = self._differs_only_in_variables()
        self.deployment = self._target
        if not self._is_undo:
            self.deployment = with_rotated_values(self._target, self._current, self._find_kept_values())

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
        is_same_project = with_current_key_names(rotated.project) == with_current_key_names(self._current.project)
        return is_same_project and rotated.contents == self._current.contents

    def _find_kept_values(self) -> dict[str, str]:
        """A change that waits to be applied keeps waiting, unless it may correct a deploy that has failed."""
        stored = _with_plain_keys(self._stored)
        if self._stack.current_revision.status == FAILED:
            return stored
        waiting = {*_collect(self._current, find_used_values)}
        waiting.update(name for template in self._current.templates.values() for name in template.values)
        return {key: value for key, value in stored.items() if key not in waiting} | self._deployed

    def complete(self, rollback: PlannedDeploy) -> PlannedDeploy:
        """Add the notes and, for an undo, the changes to the stored values, without which the next deploy would revert it."""
        plan, changes = rollback
        notes = [*plan.notes]
        stored = self._restore_stored_values() if self._is_undo else self._stored
        if names := sorted(find_differences(self._stored, stored)):
            notes.append(f"Stored variables return to their values in revision {self._number}: {', '.join(names)}")
            storing = store_variables(self._view, self._stack.spec.name, stored, self._vault, self._target.author)
            changes = [*record_variables(changes, names), *storing]
            plan = replace(plan, restored_variables=names)

        used = _collect(self.deployment, find_used_values)
        if kept := sorted(find_differences(_collect(self._target, find_used_values), used)):
            notes.append(f"Stored variables keep their current values: {', '.join(kept)}")
        if newer := [key for key, value in _with_plain_keys(stored).items() if used.get(key, value) != value]:
            notes.append(f"The next deploy uses other stored values than this revision: {', '.join(newer)}")
        return PlannedDeploy(replace(plan, notes=notes), changes)

    def _restore_stored_values(self) -> dict[str, str]:
        """A variable that was set again since it was deployed keeps its value."""
        restored = {**self._stored}
        keys = {plain_key(key): key for key in restored}
        earlier = _collect(self._target, find_used_values)
        for name in find_differences(_collect(self._target, find_stored_values), self._deployed):
            key = keys.get(name, name)
            if restored.get(key) not in (self._deployed.get(name), None):
                continue
            if name in earlier:
                restored[key] = earlier[name]
            else:
                restored.pop(key, None)
        return restored


def _collect(deployment: Deployment, find: Callable[[VariableTemplate], dict[str, str]]) -> dict[str, str]:
    return {key: value for template in deployment.templates.values() for key, value in find(template).items()}


def _with_plain_keys(stored: Mapping[str, str]) -> dict[str, str]:
    return {plain_key(key): value for key, value in stored.items()}


def _image_digests(deployment: Deployment) -> dict[str, str]:
    return {service: image.digest for service, image in deployment.images.items()}
