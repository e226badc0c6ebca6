"""Rejects a deploy whose client has read a state of the stack that no longer exists, as after a slow build."""

from __future__ import annotations

import hashlib

import msgspec

from common.errors import Conflict
from common.model import Deployment, Stack
from common.reasons import ErrorCode
from manager.stacks.revisions import find_stack
from manager.stacks.variables.variable_templates import find_differences, find_stored_values, with_stored_values
from manager.stacks.variables.variables import read_stored_variables
from manager.state.lookup import summarize_names
from manager.state.vault import Vault
from manager.store.base import StoreView

_ID_LENGTH = 16


def identify_revision(stack: Stack | None) -> str:
    """Return an ID for what a client's checks read, or "" if nothing is deployed.

    The number is not enough: it starts again after `shoal down`, and an identical deploy records its checkout without a new one.
    """
    if stack is None or not stack.revisions:
        return ""
    revision = stack.current_revision
    facts = (revision.number, revision.at, revision.source, revision.templates, stack.origin)
    return hashlib.sha256(msgspec.msgpack.encode(facts, order="deterministic")).hexdigest()[:_ID_LENGTH]


def check_deploy_is_current(view: StoreView, name: str, deployment: Deployment, vault: Vault) -> None:
    """Raise Conflict if the stored variables or the revision have changed since the client read them.

    A client can check a new revision without building again, whereas new variables can change its builds.
    """
    if not deployment.build_attempt:  # gitops.py starts a commit's build again
        _check_variables_unchanged(view, name, deployment, vault)
    if deployment.checked_revisions and {*deployment.checked_revisions} != {identify_revision(find_stack(view, name))}:
        raise Conflict(
            f"stack {name} has changed since this deploy was checked: run the command again",
            code=ErrorCode.STALE_REVISION,
        )


def _check_variables_unchanged(view: StoreView, name: str, deployment: Deployment, vault: Vault) -> None:
    """Raise Conflict if the client read other values than the stored ones. A slow build must not undo a password change."""
    stored = read_stored_variables(view, name, vault)
    for template in deployment.templates.values():
        current = with_stored_values(template, stored)
        if stale := find_differences(find_stored_values(template), find_stored_values(current)):
            raise Conflict(
                f"stored variables of stack {name} changed after the project was read ({summarize_names(sorted(stale))}): "
                "run the command again",
                code=ErrorCode.STALE_PLAN,
            )
