"""Which known word somebody meant who wrote another one."""

from __future__ import annotations

from collections.abc import Collection

_LONGEST = 40  # characters: comparing takes long for longer ones


def meant(word: str, known: Collection[str]) -> str:
    """The nearest of `known`; "" where none is near. Capitals, and _ for -, are no difference."""
    from difflib import get_close_matches  # only for errors: daemons do without

    folded = {_folded(one): one for one in known}
    word = _folded(word[:_LONGEST])
    near = get_close_matches(word, folded, 1) or [one for one in folded if sorted(one) == sorted(word)]
    return folded[near[0]] if near else ""


def hint(word: str, known: Collection[str]) -> str:
    """What an error message about `word` ends with: the name that was meant, where one is near."""
    near = meant(word, known)
    return f": did you mean {near!r}?" if near else ""


def _folded(word: str) -> str:
    return word.lower().replace("_", "-")
