"""Suggests corrections for misspelled names."""

from __future__ import annotations

from collections.abc import Collection

_MAX_WORD_LENGTH = 40  # comparing longer words is slow


def most_similar(word: str, candidates: Collection[str], cutoff: float = 0.6) -> list[str]:
    """Return the best candidate whose similarity, from 0 to 1, reaches `cutoff`. The list is empty if there is none."""
    import difflib  # only errors need it

    return difflib.get_close_matches(word, candidates, n=1, cutoff=cutoff)


def closest_match(word: str, candidates: Collection[str]) -> str:
    """Return the closest word in `candidates`, or "" if none is close. Case and the difference between _ and - are ignored."""
    folded = {_normalize(name): name for name in candidates}
    word = _normalize(word[:_MAX_WORD_LENGTH])
    matches = most_similar(word, folded) or [name for name in folded if sorted(name) == sorted(word)]
    return folded[matches[0]] if matches else ""


def did_you_mean(word: str, candidates: Collection[str]) -> str:
    """Return a "did you mean" suffix for an error message, or an empty string if nothing is close."""
    closest = closest_match(word, candidates)
    return f": did you mean {closest!r}?" if closest else ""


def is_near_miss(word: str, expected: str) -> bool:
    """Return whether `word` is within one typo of `expected`: a missing, extra or wrong letter, or two adjacent letters swapped."""
    if abs(len(word) - len(expected)) > 1:
        return False
    word, expected = _normalize(word), _normalize(expected)
    common = next(
        (n for n, (a, b) in enumerate(zip(word, expected, strict=False)) if a != b), min(len(word), len(expected))
    )
    left, right = word[common:], expected[common:]
    return right in (left[1:], right[:1] + left, right[:1] + left[1:], left[:2][::-1] + left[2:])


def _normalize(word: str) -> str:
    return word.lower().replace("_", "-")
