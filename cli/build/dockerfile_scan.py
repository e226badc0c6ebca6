"""Finds the images and context paths that a Dockerfile reads, without building it.

Only the daemon parses Dockerfiles completely. This scan errs on the side of reporting too many paths, and never fails.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from common.text.git_addresses import is_scp_address

WHOLE_CONTEXT = "."
_COMMENT_OR_BLANK_LINE = re.compile(r"^[ \t]*(#.*)?\r?\n", re.MULTILINE)
_LINE_CONTINUATION = re.compile(r"\\[ \t]*\r?\n")
_ESCAPE_DIRECTIVE = re.compile(r"^#\s*escape\s*=\s*`", re.MULTILINE | re.IGNORECASE)
_FLAG = re.compile(r"--([\w-]+)(?:=(\S*))?\s+")
_VARIABLE = re.compile(r"\$(?:(\w+)|\{(\w+)(?::?-([^}]*))?\})")
_NEEDS_EXPANSION = re.compile(r"""[$"'\\]""")


class DockerfileReferences(NamedTuple):
    """Holds what a Dockerfile refers to. `images` may include named contexts, and `paths` may have wildcards."""

    images: list[str]
    paths: list[str]


class _Instruction(NamedTuple):
    keyword: str
    flags: list[tuple[str, str]]
    words: list[str]


def scan_dockerfile(
    text: str, build_args: Mapping[str, str | None], *, expands_paths: bool = False
) -> DockerfileReferences:
    """A path with a variable counts as the whole context. `expands_paths` substitutes an ARG, although an ENV could override it."""
    images: list[str] = []
    paths = [WHOLE_CONTEXT] if _ESCAPE_DIRECTIVE.search(text) else []
    stages: set[str] = set()
    variables: dict[str, str] = {}
    stage_variables: dict[str, str] = {}
    for keyword, flags, words in _split_instructions(text):
        sources = [value for name, value in flags if name == "from"]
        if keyword == "ARG" and not images:
            _declare_variables(words, build_args, variables)
        elif keyword == "ARG" and expands_paths:
            _declare_variables(words, {**build_args, **_select_inherited(words, variables)}, stage_variables)
        elif keyword == "FROM":
            stage_variables = {}
            sources = [_expand(word, variables) for word in words[:1]]
        elif keyword in ("COPY", "ADD") and not sources:
            paths += _expand_known(words[:-1], stage_variables)
        elif keyword == "RUN":
            mounted = _scan_mounts(flags)
            sources += mounted.images
            paths += mounted.paths

        images += (source for source in sources if source.lower() not in stages)
        if keyword == "FROM":
            stages.update(word.lower() for word in words[2:3])
    return DockerfileReferences(images, [*map(_normalize_path, paths)])


def may_download(text: str, build_args: Mapping[str, str | None]) -> bool:
    """Return whether an ADD has a URL or a Git address, or a source that starts with a variable of unknown value."""
    variables: dict[str, str] = {}
    for keyword, _, words in _split_instructions(text):
        if keyword == "ARG":
            _declare_variables(words, {**_select_inherited(words, variables), **build_args}, variables)
        elif keyword == "ENV":
            _declare_variables(words, {}, variables)
        elif keyword == "ADD":
            sources = [source.strip("\"'") for source in _expand_known(words[:-1], variables)]
            if any(source.startswith("$") or "://" in source or is_scp_address(source) for source in sources):
                return True
    return False


def list_run_networks(text: str) -> set[str]:
    runs = (flags for keyword, flags, _ in _split_instructions(text) if keyword == "RUN")
    return {value for flags in runs for name, value in flags if name == "network"}


def _declare_variables(words: list[str], build_args: Mapping[str, str | None], variables: dict[str, str]) -> None:
    for word in words:
        name, _, default = word.partition("=")
        variables[name] = build_args.get(name) or _expand(default.strip("\"'"), variables)


def _select_inherited(words: list[str], variables: Mapping[str, str]) -> dict[str, str]:
    """Return the global variables that a stage's ARG names without a default."""
    return {word: variables[word] for word in words if word in variables}


def _scan_mounts(flags: list[tuple[str, str]]) -> DockerfileReferences:
    mounted = DockerfileReferences([], [])
    for mount in (_parse_mount(value) for name, value in flags if name == "mount"):
        if "from" in mount:
            mounted.images.append(mount["from"])
        elif mount.get("type", "bind").lower() == "bind" or "$" in mount["type"]:
            mounted.paths.append(mount.get("source") or mount.get("src") or WHOLE_CONTEXT)
    return mounted


def _split_instructions(text: str) -> Iterator[_Instruction]:
    """Yield the instructions. The lines of a heredoc are included, which can only add references."""
    joined = _LINE_CONTINUATION.sub("", _COMMENT_OR_BLANK_LINE.sub("", text))
    for line in joined.splitlines():
        parts = line.split(maxsplit=1)
        if parts and parts[0].upper() == "ONBUILD":
            parts = parts[-1].split(maxsplit=1)
        if len(parts) < 2:
            continue

        keyword, rest = parts
        flags = []
        while flag := _FLAG.match(rest):
            flags.append((flag[1], flag[2] or ""))
            rest = rest[flag.end() :]
        yield _Instruction(keyword.upper(), flags, _split_words(rest))


def _split_words(text: str) -> list[str]:
    if text.startswith("["):
        with suppress(ValueError):
            return [str(word) for word in json.loads(text)]
    return text.split()


def _parse_mount(text: str) -> dict[str, str]:
    fields = (field.strip("\"'").partition("=") for field in text.split(","))
    return {name.lower(): value for name, _, value in fields}


def _expand(text: str, variables: Mapping[str, str]) -> str:
    return _VARIABLE.sub(lambda match: variables.get(match[1] or match[2]) or match[3] or "", text)


def _expand_known(paths: list[str], variables: Mapping[str, str]) -> list[str]:
    return [_VARIABLE.sub(lambda match: variables.get(match[1] or match[2]) or match[0], path) for path in paths]


def _normalize_path(path: str) -> str:
    if _NEEDS_EXPANSION.search(path):
        return WHOLE_CONTEXT
    return posixpath.normpath("/" + path.lstrip("/")).lstrip("/") or WHOLE_CONTEXT
