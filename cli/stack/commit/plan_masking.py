"""Hides the values of environment variables in plans, which often end up in the logs of CI jobs."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Literal

import click

from common.masking import MASK
from common.value_masking import replace_values, reveals_value, select_secrets

if TYPE_CHECKING:
    from common.responses.plans import FieldChange, Plan, Step


_SIDES: tuple[Literal["Old", "New"], ...] = ("Old", "New")
_VARIABLE_FIELD = re.compile(r"environment\..+|.+\.Env")  # of the container, or of a hook
_COMMAND_FIELD = re.compile(r"command|entrypoint|healthcheck\.Test|.+\.Command")
_PUBLIC_FIELD = re.compile(r"(keep )?image|ports|networks|secrets|configs|volumes|environment")  # only names

show_values_option = click.option(
    "--show-values", is_flag=True, help="Show the values of environment variables in the plan"
)


def mask_plan_values(plan: Plan, stored: Iterable[str] = ()) -> Plan:
    """Return a copy of the plan without the variables' values, including where a command repeats them.

    A field that contains one of the `stored` values is masked on both sides, because its old value may be an earlier password.
    """
    hidden = select_secrets(stored)
    values = {
        field.get(side, "")
        for step in plan["Steps"]
        for field in step.get("Fields", ())
        for side in _SIDES
        if _VARIABLE_FIELD.fullmatch(field["Name"])
    }
    secrets = select_secrets(values)
    return {**plan, "Steps": [_mask_step(step, secrets, hidden) for step in plan["Steps"]]}


def _mask_step(step: Step, secrets: Collection[str], hidden: Collection[str]) -> Step:
    masked = step.copy()
    for key in ("Fields", "Shown"):
        if key in step:
            masked[key] = [_mask_field(field, secrets, hidden) for field in step.get(key, ())]
    return masked


def _mask_field(field: FieldChange, secrets: Collection[str], hidden: Collection[str]) -> FieldChange:
    is_public = _PUBLIC_FIELD.fullmatch(field["Name"])
    is_hidden = not is_public and any(reveals_value(field.get(side, ""), hidden) for side in _SIDES)
    masked = field.copy()
    for side in _SIDES:
        text = field.get(side)
        if not text:
            continue
        if is_hidden or _VARIABLE_FIELD.fullmatch(field["Name"]):
            masked[side] = MASK
        elif _COMMAND_FIELD.fullmatch(field["Name"]):
            text = replace_values(text, secrets)
            masked[side] = MASK if reveals_value(text, secrets) else text
    return masked
