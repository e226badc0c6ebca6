"""Names the *strict* setting of a stack in messages. A strict stack gives scripts the outcome that a terminal has by default."""

from __future__ import annotations


def advise_strict(stack: str, outcome: str) -> str:
    """Return the sentence that ends a script's warning. `outcome` is what the setting does, such as "keep them"."""
    return f"To {outcome} in scripts, make the stack strict: `shoal stack strict on {stack}`."
