"""Removes a container's output and the command lines of its hooks from an error, because they can contain any credential.

Workers append them to a few fixed phrases (worker/agent/tasks/rules.py, worker/engine/lifecycle/commands.py), and managers embed
those errors in other messages. Matching the phrases also covers stored errors.
"""

from __future__ import annotations

import re
from collections.abc import Callable

_HOOK = r"\b(?:pre|post|on)_[a-z]+[ ](?:command|hook)"
_QUOTED = r"""'(?:[^'\\\n]|\\.)*'?|"(?:[^"\\\n]|\\.)*"?"""  # a length limit may have cut off the closing quote
_HOOK_COMMAND = re.compile(rf"({_HOOK}) (?:{_QUOTED})")

_HOOK_FAILURE = rf"{_HOOK}(?: (?:{_QUOTED}))?(?: in container \S+)? exited with status -?\d+"
_FAILURE = rf"non-zero exit \(-?\d+\)|unhealthy container|{_HOOK_FAILURE}"
_CAUSE = r"unhealthy container|its node failed|out of memory \(the (?:limit is|node ran out)[^)\n]*\)"
_PORT_TIMEOUT = r"timed out waiting for (?:port \d+|a Unix socket)"
_MANAGER_SUFFIX = r"(?: \((?:update|rollback) (?:paused|rolled back)\))?(?:; deployed from commit .*)?$"
_OUTPUT = re.compile(
    rf"(?P<failure>(?:{_FAILURE})(?:: (?:{_CAUSE})(?=: |{_MANAGER_SUFFIX}))?)"
    rf"(?P<output>: (?P<timeout>{_PORT_TIMEOUT})?.*?(?={_MANAGER_SUFFIX}))?",
    re.MULTILINE,
)
_HOOK_MARKERS = (b"_start command ", b"_stop command ", b"_copy hook ")
_MARKERS = (b"non-zero exit (", b"unhealthy container", *_HOOK_MARKERS)


def omit_container_output(text: str) -> str:
    """Return the text for a place that outlives the container's log or has other readers, such as a chat."""
    text = _HOOK_COMMAND.sub(r"\1", text)
    return _OUTPUT.sub(_replace_output, text)


def may_quote_container(data: bytes) -> bool:
    """Return whether encoded text may have a container's output or a hook's command. This is fast, even for megabytes."""
    return any(marker in data for marker in _MARKERS)


def mask_container_output(text: str, mask: Callable[[str], str]) -> str:
    """Apply `mask` to the parts that `omit_container_output` removes."""
    text = _HOOK_COMMAND.sub(lambda match: match[1] + mask(match[0].removeprefix(match[1])), text)
    return _OUTPUT.sub(lambda match: match["failure"] + mask(match["output"] or ""), text)


def _replace_output(match: re.Match[str]) -> str:
    if not match["output"]:
        return match["failure"]
    return f"{match['failure']}: {match['timeout'] or '[output omitted]'}"
