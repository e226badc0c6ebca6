"""Stops a one-off command, such as a migration, whose image lacks the checkout's newer code.

Building it unasked would run unreleased code on production's data.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from cli.compose.find import ComposeProject
from cli.stack.build.code_digest import matches_code
from cli.stack.build.config import ServiceImageBuild, plan_builds
from cli.stack.build.inputs import BuildInputs
from cli.stack.build.records import BuildRecords
from cli.stack.checkout.shared_images import find_image_building_services, normalize_image_name
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.deployed_images import DeployedImage, Image, fetch_revisions, read_deployed_image
from cli.stack.deployed.node import DeployTargetNode
from common.composefile.bind_mounts import project_bind_sources
from common.revision_notes import ROLLBACK_NOTE_PREFIX

if TYPE_CHECKING:
    from common.responses.stacks import RevisionJson


def check_stale_image(
    node: DeployTargetNode, project: ComposeProject, reused: Mapping[str, Image], is_behind: Callable[[str, bool], bool]
) -> list[Finding]:
    """Check the only selected service. `is_behind` is `Deploy.is_behind_service`."""
    [name] = project.only
    builder = find_image_building_services(project).get(name, name)
    builds = plan_builds(project)
    if builder not in builds or _mounts_build_context(node, project, name, builds[builder]):
        return []

    revisions = fetch_revisions(node.client, project.name)
    deployed = read_deployed_image(revisions[-1], builder) if revisions else DeployedImage()
    records = BuildRecords(node, project, BuildInputs(project, builds), revisions)
    if name in reused:
        _, digest = reused[name]
        is_stale = bool(digest) and records.is_built_from_other_files(builder, digest)
    else:
        digest = deployed.digest
        image = normalize_image_name(str(project.compose["services"][builder].get("image") or ""))
        code = deployed.code if deployed.name and normalize_image_name(deployed.name) == image else ""
        is_stale = bool(code) and not matches_code(project, builds, builder, code)
    if not is_stale:
        return []

    is_exempt = node.is_development or _is_rolled_back_to(revisions, builder, digest)
    if is_exempt or is_behind(builder, records.is_built_from_commit(builder, digest)):
        text = f"this checkout differs from the image that {name} runs: pass --build to run the checkout's code"
        return [Finding(text, Severity.NOTE)]
    text = (
        f"The image of {name} lacks this checkout's changes, so the command would run the earlier code. "
        "Pass --build to run the checkout's code."
    )
    return [Finding(text, Severity.STOP)]


def _is_rolled_back_to(revisions: Sequence[RevisionJson], service: str, digest: str) -> bool:
    """Return whether the service runs this image because of a rollback. An automatic one adds no revision."""
    digests = [read_deployed_image(revision, service).digest for revision in revisions]
    if digest not in digests:
        return False
    if digests[-1] != digest:
        return True

    released = len(digests) - 1
    while released and digests[released - 1] == digest:
        released -= 1
    return revisions[released].get("Note", "").startswith(ROLLBACK_NOTE_PREFIX)


def _mounts_build_context(node: DeployTargetNode, project: ComposeProject, name: str, build: ServiceImageBuild) -> bool:
    """Return whether the command sees the checkout's own files, as it usually does in development."""
    compose = project.compose
    sources = map(compose.resolve_path, project_bind_sources(name, compose))
    is_mounted = any(Path(build.sources.location).is_relative_to(source) for source in sources)
    return is_mounted and not node.receives_project_paths(project.name, compose)
