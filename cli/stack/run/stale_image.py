"""Compares the checkout with the image that a one-off command runs without building it."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from cli.compose.find import ComposeProject
from cli.stack.build.code_digest import matches_code
from cli.stack.build.config import ServiceImageBuild, plan_builds
from cli.stack.build.inputs import BuildInputs
from cli.stack.build.records import BuildRecords
from cli.stack.checkout.shared_images import find_image_building_services, normalize_image_name
from cli.stack.deployed.deployed_images import Image, fetch_revisions, read_deployed_image
from cli.stack.deployed.node import DeployTargetNode
from common.composefile.bind_mounts import project_bind_sources


def describe_stale_image(node: DeployTargetNode, project: ComposeProject, reused: Mapping[str, Image]) -> str:
    """Return a warning about the only selected service, or "" if its image matches or its sources are unknown."""
    [name] = project.only
    builder = find_image_building_services(project).get(name, name)
    builds = plan_builds(project)
    if builder not in builds or _mounts_build_context(node, project, name, builds[builder]):
        return ""

    revisions = fetch_revisions(node.client, project.name)
    if name in reused:
        _, digest = reused[name]
        records = BuildRecords(node, project, BuildInputs(project, builds), revisions)
        is_stale = bool(digest) and records.is_built_from_other_files(builder, digest)
    else:
        deployed = read_deployed_image(revisions[-1], builder) if revisions else None
        image = normalize_image_name(str(project.compose["services"][builder].get("image") or ""))
        code = deployed.code if deployed and normalize_image_name(deployed.name) == image else ""
        is_stale = bool(code) and not matches_code(project, builds, builder, code)
    if not is_stale:
        return ""
    return f"this checkout differs from the image that {name} runs: pass --build to run the checkout's code"


def _mounts_build_context(node: DeployTargetNode, project: ComposeProject, name: str, build: ServiceImageBuild) -> bool:
    """Return whether the command sees the checkout's own files, as it usually does in development."""
    compose = project.compose
    sources = map(compose.resolve_path, project_bind_sources(name, compose))
    is_mounted = any(Path(build.sources.location).is_relative_to(source) for source in sources)
    return is_mounted and not node.receives_project_paths(project.name, compose)
