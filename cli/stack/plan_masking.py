"""Hides the values of environment variables in plans, which often end up in the logs of CI jobs."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any

import click

from cli.stack.plan import Plan

MASK = "***"
_VARIABLE_FIELD = re.compile(r"environment\..+|.+\.Env")  # of the container, or of a hook
_COMMAND_FIELD = re.compile(r"command|entrypoint|healthcheck\.Test|.+\.Command")
_MIN_SECRET_LENGTH = 6  # shorter values, such as "1" or "true", occur in commands by chance

show_values_option = click.option(
    "--show-values", is_flag=True, help="Show the values of environment variables in the plan"
)


def mask_plan_values(plan: Plan) -> Plan:
    """Return a copy of the plan without the variables' values, including where a command repeats them."""
    values = {
        field.get(side, "")
        for step in plan["Steps"]
        for field in step.get("Fields", ())
        for side in ("Old", "New")
        if _VARIABLE_FIELD.fullmatch(field["Name"])
    }
    secrets = sorted((value for value in values if len(value) >= _MIN_SECRET_LENGTH), key=len, reverse=True)
    steps = []
    for step in plan["Steps"]:
        masked = {
            key: [_mask_field(field, secrets) for field in step[key]] for key in ("Fields", "Shown") if key in step
        }
        steps.append(step | masked)
    return {**plan, "Steps": steps}


def _mask_field(field: dict[str, Any], secrets: Collection[str]) -> dict[str, Any]:
    masked = dict(field)
    for side in ("Old", "New"):
        if not field.get(side):
            continue
        if _VARIABLE_FIELD.fullmatch(field["Name"]):
            masked[side] = MASK
        elif _COMMAND_FIELD.fullmatch(field["Name"]):
            for secret in secrets:
                masked[side] = masked[side].replace(secret, MASK)
    return masked
