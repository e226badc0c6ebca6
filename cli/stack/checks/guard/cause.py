"""Describes why a setting would change."""

from __future__ import annotations

from typing import NamedTuple

from cli.stack.checkout.settings import Setting
from cli.stack.checks.finding import Severity


class Cause(NamedTuple):
    """Holds the lines before and after the affected settings.

    With `affects_stack`, it also stops a partial deploy of other services, whose files would replace the stack's ProjectOrigin.
    """

    reason: str
    remedy: str
    affects_stack: bool = False
    severity: Severity = Severity.STOP


class UnintendedChange(NamedTuple):
    cause: Cause
    setting: Setting
    variable: str = ""
