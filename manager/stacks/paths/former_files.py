"""Keeps the files of paths without a volume through `shoal down`, because the next checkout may lack those that Git ignores."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from common.compose.names import Sections
from common.model import RegistryTag
from common.project_paths import DATA_PATH, files_repository
from common.projectfiles.deployed import DeployedContent, DeployedPaths
from manager.store.base import Change, PutObject, StoreView


def find_former_files(view: StoreView, stack: str) -> dict[str, DeployedContent]:
    tags = view.find(RegistryTag, "repository", files_repository(stack))
    return {path: DeployedContent(*content) for tag in tags for path, content in tag.former_paths.items()}


def keep_former_files(view: StoreView, stack: str, deployed: DeployedPaths) -> Iterator[Change]:
    contents = {**deployed.former_contents, **deployed.contents()}
    return _record_contents(view, stack, {path: each for path, each in contents.items() if each.kind != DATA_PATH})


def release_redeployed_files(view: StoreView, stack: str, project: Sections) -> Iterator[Change]:
    """Release the paths that `project`, the new revision, has taken over."""
    if former := find_former_files(view, stack):
        deployed = DeployedPaths(project).contents()
        yield from _record_contents(view, stack, {path: former[path] for path in former if path not in deployed})


def release_former_files(view: StoreView, stack: str) -> Iterator[Change]:
    return _record_contents(view, stack, {})


def _record_contents(view: StoreView, stack: str, contents: Mapping[str, DeployedContent]) -> Iterator[Change]:
    by_tag: dict[str, dict[str, tuple[str, str, str]]] = {}
    for path, (image, kind, policy) in contents.items():
        by_tag.setdefault(image.rpartition(":")[2], {})[path] = (image, kind, policy)

    for tag in view.find(RegistryTag, "repository", files_repository(stack)):
        paths = by_tag.get(tag.tag, {})
        if paths != tag.former_paths:
            yield PutObject(replace(tag, former_paths=paths))
