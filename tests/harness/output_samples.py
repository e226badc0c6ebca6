"""Compares a sample of output in the manual with the real output.

A sample is an excerpt: its lines must appear consecutively in the output. Spacing and empty lines are ignored.

| In the sample | Matches |
|---|---|
| `…` on its own line | Any number of lines |
| `…` within a line | Any text |
| An ID or digest: 7 or more lowercase letters and digits, with a digit | Any ID |
| A date with a time, or a phrase such as `4 seconds ago` | Any date, or any such phrase |
| A number with a unit, such as `1.5s`, `12MiB` or `3%` | Any number with a unit |
| A node's name | Any node's name, because the scheduler chooses the node |

Everything else, including counts, must be equal.
"""

import re

_OMISSION = "…"
_VARIABLE_PARTS = {
    "<node>": r"\b(?:node|manager|worker)\d\b",
    "<date>": r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d(?::[\d.]+)?(?:Z|[+-]\d\d:\d\d)?",
    "<age>": r"(?i:\d+|less than a|about an?) ?[a-z]+ ago\b",
    "<quantity>": r"\b\d[\d.]* ?(?:%|(?:m?s|[kKMG]?i?B)\b)",
    "<id>": r"\b(?=[a-z]*\d)[a-z0-9]{7,}\b",
}


def _normalize_lines(text: str) -> list[str]:
    for placeholder, pattern in _VARIABLE_PARTS.items():
        text = re.sub(pattern, placeholder, text)
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def _build_line_pattern(line: str) -> str:
    if line == _OMISSION:
        return r"(?:.*\n)*?"
    return ".*".join(map(re.escape, line.split(_OMISSION))) + r"\n"


def matches_sample(sample: str, output: str) -> bool:
    """Return whether `output` contains the sample. A sample that consists only of omissions matches nothing."""
    if not sample.replace(_OMISSION, "").strip():
        return False

    pattern = "".join(map(_build_line_pattern, _normalize_lines(sample)))
    text = "".join(f"{line}\n" for line in _normalize_lines(output))
    return re.search(f"^{pattern}", text, re.MULTILINE) is not None
