"""Suggests corrections for misspelled names."""

from __future__ import annotations

from collections.abc import Collection

_MAX_WORD_LENGTH = 40  # comparing longer words is slow


def closest_match(word: str, candidates: Collection[str]) -> str:
    """Return the closest word in `candidates`, or "" if none is close. Case and the difference between _ and - are ignored."""
    from difflib import get_close_matches  # imported lazily: needed only for errors

    folded = {_normalize(name): name for name in candidates}
    word = _normalize(word[:_MAX_WORD_LENGTH])
    matches = get_close_matches(word, folded, 1) or [name for name in folded if sorted(name) == sorted(word)]
    return folded[matches[0]] if matches else ""


def did_you_mean(word: str, candidates: Collection[str]) -> str:
    """Return a "did you mean" suffix for an error message, or an empty string if nothing is close."""
    closest = closest_match(word, candidates)
    return f": did you mean {closest!r}?" if closest else ""


def _normalize(word: str) -> str:
    return word.lower().replace("_", "-")
