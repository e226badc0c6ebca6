"""Describes why a setting would change."""

from __future__ import annotations

from typing import NamedTuple

from cli.stack.checkout.settings import Setting


class Cause(NamedTuple):
    """Holds the lines before and after the affected settings.

    With `affects_stack`, it also stops a partial deploy of other services, whose files would replace the stack's ProjectOrigin.
    With `is_note`, it neither stops a script nor asks.
    """

    reason: str
    remedy: str
    affects_stack: bool = False
    stops_script: bool = True
    is_note: bool = False


class UnintendedChange(NamedTuple):
    cause: Cause
    setting: Setting
    variable: str = ""
