"""Lists the build settings that the deploy role forbids. The builder enforces them, but stops at the first."""

from __future__ import annotations

from collections.abc import Iterator

from cli.compose.find import ComposeProject
from cli.stack.build.config import plan_builds


def list_build_needs(project: ComposeProject) -> Iterator[str]:
    for name, build in plan_builds(project).items():
        subject = f"services.{name}.build is not allowed to"
        for network in sorted(build.list_networks() - {"default", "none"}):
            yield f"{subject} use network {network}"
        if build.query["t"]:
            yield f"{subject} set tags outside the stack's repositories"
        if build.may_download():
            yield f"{subject} ADD a URL or a Git repository (download it with RUN instead)"
