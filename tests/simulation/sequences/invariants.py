"""Counts how often each invariant applies, so that an exemption cannot silently turn one off."""

import ast
from collections import Counter
from pathlib import Path

from tests.simulation.sequences.target import Violation

APPLIED: Counter[str] = Counter()
_CHECKS = ("require", "eventually", "check_deployed", "check_succeeds", "check_exit_code")


def require(condition: object, invariant: str, detail: object) -> None:
    APPLIED[invariant] += 1
    if not condition:
        raise Violation(invariant, detail() if callable(detail) else detail)


def list_invariants() -> list[str]:
    """Return the names that this package passes to its checks."""
    names = set()
    for path in Path(__file__).parent.glob("*.py"):
        calls = (node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, ast.Call))
        for call in calls:
            if ast.unparse(call.func).endswith(_CHECKS) and isinstance(call.args[1], ast.Constant):
                names.add(call.args[1].value)
    return sorted(names)
