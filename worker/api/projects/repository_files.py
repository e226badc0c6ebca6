"""Sends the paths that a project in a git checkout mounts, as `shoal up` does from a client (common/projectfiles)."""

from __future__ import annotations

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from common.compose.names import Sections
from common.composefile.project_paths import ProjectPaths
from common.errors import InvalidArgument
from common.model import Deployment
from common.project_paths import display_path
from common.projectfiles.archive import stream_archive
from common.projectfiles.comparison import CheckFiles
from common.projectfiles.deployed import DeployedPaths
from common.projectfiles.mounts import ProjectPathPlan, plan_project_paths
from common.protocol.project_files_api import CheckFilesRequest
from worker.api.projects.files import ProjectFileStore
from worker.builder.content import read_in_thread


async def send_checkout_paths(
    files: ProjectFileStore, stack: str, checkout: Path, deployment: Deployment, paths: ProjectPaths
) -> Deployment:
    """Return the deployment with volumes and images in place of its paths, which must be inside `checkout`.

    Raises InvalidArgument and Unavailable.
    """
    if not paths.by_source:
        return deployment
    answer = await files.manager.call("GET", f"/shoal/v1/cluster/stacks/{quote(stack, safe='')}/paths")
    deployed = DeployedPaths.from_json(msgspec.json.decode(answer))
    if deployed.outdated_manager:
        raise InvalidArgument(f"manager {deployed.outdated_manager} cannot receive the project's files: upgrade it")

    loop = asyncio.get_running_loop()

    def check(body: dict[str, Any]) -> Any:
        request = msgspec.convert(body, CheckFilesRequest)
        return msgspec.to_builtins(asyncio.run_coroutine_threadsafe(files.check(stack, request), loop).result())

    # The planner waits for checks that need the default executor, so it must not occupy one of those threads.
    executor = ThreadPoolExecutor(max_workers=1)
    try:
        arguments = (stack, checkout, deployment.project, paths, deployed, files.registry, check)
        plan = await loop.run_in_executor(executor, copy_context().run, partial(_plan_paths, *arguments))
    finally:
        executor.shutdown(wait=False)

    for delivery in plan.deliveries:
        if delivery.needs_upload:
            archive = read_in_thread(stream_archive(delivery.location, delivery.listing, delivery.manifest))
            await files.store(files.image_reference(stack, delivery.tag), archive)
            if delivery.combination:
                await files.combine(stack, **delivery.combination)
    return replace(deployment, project=plan.project, notes=[*deployment.notes, *plan.notes])


def _plan_paths(
    stack: str,
    checkout: Path,
    project: Sections,
    paths: ProjectPaths,
    deployed: DeployedPaths,
    registry: str,
    check: CheckFiles,
) -> ProjectPathPlan:
    root = os.path.realpath(checkout)
    for source, path in paths.by_source.items():
        location = Path(os.path.realpath(source))
        if path.startswith("~") or not location.is_relative_to(root) or location.is_relative_to(f"{root}/.git"):
            raise InvalidArgument(
                f"{display_path(path)} is outside the repository: mount a path inside it, or a volume"
            )
    return plan_project_paths(stack, project, (), paths, deployed, registry, check)
