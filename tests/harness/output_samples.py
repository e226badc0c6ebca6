"""Compares a sample of output in the manual with the real output.

A sample is an excerpt: its lines must appear consecutively in the output. Spacing and empty lines are ignored.

| In the sample | Matches |
|---|---|
| `…` on its own line | Any number of lines |
| `…` within a line | Any text, or an empty cell |
| An ID or digest: 8 or more lowercase letters and digits, with a digit before a letter | Any ID |
| A date with a time, or a phrase such as `4 seconds ago` | Any date, or any such phrase |
| A number with a unit, such as `1.5s`, `12MiB` or `3%` | Any number with a unit |
| A node's name | Any node's name, because the scheduler chooses the node |

Everything else, including counts, must be equal.
"""

import re

_OMISSION = "…"
_NODE = r"\b(?:node|manager|worker)\d\b"
_DATE = r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d(?::[\d.]+)?(?:Z|[+-]\d\d:\d\d)?"
_AGE = r"\b(?i:\d+|less than a|about an?) [a-z]+ ago\b"
_QUANTITY = r"\b\d[\d.]* ?(?:%|(?:m?s|[kKMG]?i?B)\b)"
_WILDCARDS = {  # maps the pattern of a part of the sample to that of the output
    _NODE: _NODE,
    _DATE: _DATE,
    _AGE: _AGE,
    _QUANTITY: _QUANTITY,
    r"\b(?=[a-z0-9]*\d[a-z])[a-z0-9]{8,}\b": "[a-z0-9]{8,}",
    f" {_OMISSION}(?= |$)": "(?: .*)?",
    _OMISSION: ".*",
}
_ANY_WILDCARD = re.compile("|".join(f"({pattern})" for pattern in _WILDCARDS))


def _split_lines(text: str) -> list[str]:
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def _build_line_pattern(line: str) -> str:
    if line == _OMISSION:
        return r"(?:.*\n)*?"

    replacements = [*_WILDCARDS.values()]
    pattern = ""
    position = 0
    for match in _ANY_WILDCARD.finditer(line):
        assert match.lastindex is not None
        pattern += re.escape(line[position : match.start()]) + replacements[match.lastindex - 1]
        position = match.end()
    return pattern + re.escape(line[position:]) + r"\n"


def matches_sample(sample: str, output: str) -> bool:
    """Return whether `output` contains the sample. A sample that consists only of omissions matches nothing."""
    if not sample.replace(_OMISSION, "").strip():
        return False

    pattern = "".join(map(_build_line_pattern, _split_lines(sample)))
    text = "".join(f"{line}\n" for line in _split_lines(output))
    return re.search(f"^{pattern}", text, re.MULTILINE) is not None
