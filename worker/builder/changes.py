"""Applies the `changes` of import and commit: Dockerfile instructions that affect only the image config."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from common.errors import InvalidArgument
from common.model.container import ContainerConfig
from worker.builder.dockerfile.lines import split_dockerfile_lines
from worker.builder.dockerfile.parse import parse_instruction
from worker.builder.stagestate import BuildStageState

_ALLOWED_KEYWORDS = (
    "CMD", "ENTRYPOINT", "ENV", "EXPOSE", "HEALTHCHECK", "LABEL", "ONBUILD", "STOPSIGNAL", "USER", "VOLUME", "WORKDIR",
)  # fmt: skip


def apply_dockerfile_changes(config: ContainerConfig, changes: Iterable[str]) -> ContainerConfig:
    """Return the config with instructions such as "ENV A=b" applied. Raises InvalidArgument naming the invalid one."""
    state = BuildStageState(config, {}, {}, "\\")
    for text in changes:
        directives, lines = split_dockerfile_lines(text)
        for line in lines:
            if line.keyword not in _ALLOWED_KEYWORDS:
                raise InvalidArgument(
                    f"{line.keyword} is not a valid change command: use one of {', '.join(_ALLOWED_KEYWORDS)}"
                )
            try:
                state.apply(parse_instruction(line, directives.escape))
            except InvalidArgument as error:
                raise InvalidArgument(f"invalid change {line.text!r}: {error.message}") from None
    return state.config


def merge_commit_config(
    container: ContainerConfig, changes: Sequence[str], override: ContainerConfig | None
) -> ContainerConfig:
    """Return the image config for `docker commit`: the container's config, then `override`, then `changes`."""
    merged = container
    if override is not None:
        empty = ContainerConfig()
        overrides = {
            name: value
            for name in override.__struct_fields__
            if (value := getattr(override, name)) != getattr(empty, name)
        }
        merged = msgspec.structs.replace(container, **overrides)
    return apply_dockerfile_changes(merged, changes)
