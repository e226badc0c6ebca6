"""Suggests corrections for misspelled names."""

from __future__ import annotations

from collections.abc import Collection

_MAX_WORD_LENGTH = 40  # comparing longer words is slow


def closest_match(word: str, known: Collection[str]) -> str:
    """Return the closest word in `known`, or "" if none is close. Case and the difference between _ and - are ignored."""
    from difflib import get_close_matches  # imported lazily: needed only for errors

    folded = {_normalize(one): one for one in known}
    word = _normalize(word[:_MAX_WORD_LENGTH])
    near = get_close_matches(word, folded, 1) or [one for one in folded if sorted(one) == sorted(word)]
    return folded[near[0]] if near else ""


def did_you_mean(word: str, known: Collection[str]) -> str:
    """Return a "did you mean" suffix for an error message, or an empty string if nothing is close."""
    near = closest_match(word, known)
    return f": did you mean {near!r}?" if near else ""


def _normalize(word: str) -> str:
    return word.lower().replace("_", "-")
