"""Which known word somebody meant who wrote another one."""

from __future__ import annotations

from collections.abc import Collection

_MAX_WORD_LENGTH = 40  # characters: comparing takes long for longer ones


def closest_match(word: str, known: Collection[str]) -> str:
    """The nearest of `known`; "" where none is near. Capitals, and _ for -, are no difference."""
    from difflib import get_close_matches  # only for errors: daemons do without

    folded = {_normalize(one): one for one in known}
    word = _normalize(word[:_MAX_WORD_LENGTH])
    near = get_close_matches(word, folded, 1) or [one for one in folded if sorted(one) == sorted(word)]
    return folded[near[0]] if near else ""


def did_you_mean(word: str, known: Collection[str]) -> str:
    """What an error message about `word` ends with: the name that was meant, where one is near."""
    near = closest_match(word, known)
    return f": did you mean {near!r}?" if near else ""


def _normalize(word: str) -> str:
    return word.lower().replace("_", "-")
