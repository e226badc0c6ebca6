"""Words the finding about services that a command would remove, and that a terminal and a strict stack keep. `shoal down` uses it too."""

from __future__ import annotations

from collections.abc import Collection

from cli.escape import escape_control_chars
from cli.stack.checks.finding import Finding, Removal, Severity
from common.strict import advise_strict


def describe_removal(
    stack: str, keys: Collection[str], reason: str, *, is_strict: bool, remedy: str = "pass --remove-orphans"
) -> list[Finding]:
    """`reason` is a clause about the services, and `remedy` removes them from a strict stack."""
    if not keys:
        return []
    services = f"{', '.join(sorted(keys))}, {reason}"
    pronoun = "it" if len(keys) == 1 else "them"
    if is_strict:
        warning = f"Keeping {services}, because stack {stack} is strict. To remove {pronoun}, {remedy}."
    else:
        warning = f"This removes {services}. {advise_strict(stack, f'keep {pronoun}')}"

    removal = Removal(frozenset(keys), escape_control_chars(warning), is_strict)
    return [Finding(escape_control_chars(f"This would remove {services}."), Severity.CHOICE, removal=removal)]
