"""Hides the values of environment variables in plans, which often end up in the logs of CI jobs."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Literal

import click

if TYPE_CHECKING:
    from common.responses.plans import FieldChange, Plan, Step


MASK = "***"
_SIDES: tuple[Literal["Old", "New"], ...] = ("Old", "New")
_VARIABLE_FIELD = re.compile(r"environment\..+|.+\.Env")  # of the container, or of a hook
_COMMAND_FIELD = re.compile(r"command|entrypoint|healthcheck\.Test|.+\.Command")
_PUBLIC_FIELD = re.compile(r"(keep )?image|ports|networks|secrets|configs|volumes|environment")  # only names
_QUOTING = re.compile(r"""[\s"'\\]""")  # splitting a command removes these characters
_SHELL_OPERATOR = re.compile(r"[;&|<>]")  # and ends the command at one of these
MIN_SECRET_LENGTH = 6  # shorter values, such as "1" or "true", occur in commands by chance

show_values_option = click.option(
    "--show-values", is_flag=True, help="Show the values of environment variables in the plan"
)


def mask_plan_values(plan: Plan, stored: Iterable[str] = ()) -> Plan:
    """Return a copy of the plan without the variables' values, including where a command repeats them.

    A field that contains one of the `stored` values is masked on both sides, because its old value may be an earlier password.
    """
    hidden = [value for value in stored if len(value) >= MIN_SECRET_LENGTH]
    values = {
        field.get(side, "")
        for step in plan["Steps"]
        for field in step.get("Fields", ())
        for side in _SIDES
        if _VARIABLE_FIELD.fullmatch(field["Name"])
    }
    secrets = sorted((value for value in values if len(value) >= MIN_SECRET_LENGTH), key=len, reverse=True)
    return {**plan, "Steps": [_mask_step(step, secrets, hidden) for step in plan["Steps"]]}


def _mask_step(step: Step, secrets: Collection[str], hidden: Collection[str]) -> Step:
    masked = step.copy()
    for key in ("Fields", "Shown"):
        if key in step:
            masked[key] = [_mask_field(field, secrets, hidden) for field in step.get(key, ())]
    return masked


def _mask_field(field: FieldChange, secrets: Collection[str], hidden: Collection[str]) -> FieldChange:
    is_public = _PUBLIC_FIELD.fullmatch(field["Name"])
    is_hidden = not is_public and any(_reveals_value(field.get(side, ""), hidden) for side in _SIDES)
    masked = field.copy()
    for side in _SIDES:
        text = field.get(side)
        if not text:
            continue
        if is_hidden or _VARIABLE_FIELD.fullmatch(field["Name"]):
            masked[side] = MASK
        elif _COMMAND_FIELD.fullmatch(field["Name"]):
            for secret in secrets:
                text = text.replace(secret, MASK)
            masked[side] = MASK if _reveals_value(text, secrets) else text
    return masked


def _reveals_value(text: str, values: Collection[str]) -> bool:
    """Return whether a field contains one of the values, also after it was split into arguments and encoded as a JSON list."""
    joined = ""
    with suppress(ValueError):
        if text.startswith("["):
            joined = _QUOTING.sub("", "".join(map(str, json.loads(text))))

    for value in values:
        unquoted = _QUOTING.sub("", value)
        start = _SHELL_OPERATOR.split(unquoted)[0]
        if value in text or (unquoted and unquoted in joined) or (start and joined.endswith(start)):
            return True
    return False
