"""Warns that a restored database has the password of its backup, if a stored password is newer than that backup."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import datetime

from common.compose.variables import plain_key
from common.model import EPOCH, Service
from common.model.stack import VariableTemplate
from common.model.volume_restore import RESTORED, VolumeRestore
from manager.stacks.revisions import find_stack, unseal_templates
from manager.stacks.variables.variable_scope import find_variables_record
from manager.stacks.variables.variable_templates import find_stored_values
from manager.state.lookup import stack_name_of, summarize_names
from manager.state.services.rerun_facts import service_key
from manager.state.vault import Vault
from manager.store.base import StoreView

_PASSWORD_NAME = re.compile(r"PASS|PWD", re.IGNORECASE)


def describe_changed_passwords(view: StoreView, vault: Vault, restore: VolumeRestore) -> str:
    """Return a warning for a successful restore, or ""."""
    if restore.state != RESTORED or restore.taken_at == EPOCH:
        return ""
    services = filter(None, (view.get(Service, id) for id in restore.services))
    names = {name for each in services for name in _list_passwords_set_after(view, vault, each, restore.taken_at)}
    if not names:
        return ""
    return (
        f"this backup is older than the stored value of {summarize_names(sorted(names))}. If volume {restore.volume} "
        "holds a database, it has the password of the backup again: set it as in docs/guides/postgres.md"
    )


def _list_passwords_set_after(view: StoreView, vault: Vault, service: Service, time: datetime) -> Iterator[str]:
    stack = find_stack(view, stack_name_of(service))
    record = find_variables_record(view, stack_name_of(service))
    if stack is None or not stack.revisions or record is None:
        return

    templates = unseal_templates(stack, stack.current_revision, vault)
    used = find_stored_values(templates.get(f"services.{service_key(service)}", VariableTemplate()))
    for variable in record.variables:
        if variable.at > time and plain_key(variable.key) in used and _PASSWORD_NAME.search(variable.name):
            yield variable.name
