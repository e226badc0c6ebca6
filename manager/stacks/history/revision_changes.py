"""Summarizes the differences between two revisions of a stack.

Settings are listed by name, because their values may be secret. Only images and replica counts are shown with their values.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from common.compose.spelling import with_current_names
from common.compose.used_resources import find_used_resources
from common.model import Revision
from common.text.name_lists import format_name_list

_SECTIONS = ("services", "secrets", "configs", "volumes", "networks")
_MAX_LISTED_NAMES = 8  # per line
_SHORT_DIGEST_LENGTH = 12


def describe_revision_changes(old: Revision, new: Revision) -> list[str]:
    """Return lines such as "web: image 1.4 → 1.5, environment.DEBUG", "secret key: content" and "added service worker"."""
    projects = with_current_names(old.project), with_current_names(new.project)
    lines = []
    for section in _SECTIONS:
        kind, (before, after) = section.removesuffix("s"), (project.get(section, {}) for project in projects)
        for key in sorted(before.keys() & after.keys()):
            settings = [name for name in _changed_settings(before[key], after[key]) if name != "image"]
            if section == "services":
                settings = [*_describe_image_change(old, new, key), *settings]
            elif _has_other_content(old, new, section, key):
                settings.insert(0, "content")
            if settings:
                lines.append(f"{key if section == 'services' else f'{kind} {key}'}: {_join_names(settings)}")
        for verb, keys in (("added", after.keys() - before.keys()), ("removed", before.keys() - after.keys())):
            if keys:
                lines.append(f"{verb} {section if len(keys) > 1 else kind} {_join_names(sorted(keys))}")
    return lines


def _has_other_content(old: Revision, new: Revision, section: str, key: str) -> bool:
    """Services can have different versions, so compare those of each service that uses the file in both revisions."""
    if not old.service_files and not new.service_files:
        return old.contents.get(f"{section}.{key}") != new.contents.get(f"{section}.{key}")
    before = _list_service_contents(old, section, key)
    after = _list_service_contents(new, section, key)
    return any(before[service] != after[service] for service in before.keys() & after.keys())


def _list_service_contents(revision: Revision, section: str, key: str) -> dict[str, str]:
    users = (name for name, each in revision.project["services"].items() if key in find_used_resources([each], section))
    own = {file.service: file.content for file in revision.service_files if (file.section, file.key) == (section, key)}
    return dict.fromkeys(users, revision.contents.get(f"{section}.{key}", "")) | own


def _changed_settings(old: Mapping[str, Any], new: Mapping[str, Any]) -> Iterator[str]:
    """Yield the names of the settings that differ, two levels deep."""
    for key in sorted(key for key in {*old, *new} if old.get(key) != new.get(key)):
        before, after = old.get(key) or {}, new.get(key) or {}
        if before == after or not (isinstance(before, dict) and isinstance(after, dict)):
            yield key
            continue
        for name in sorted(name for name in {*before, *after} if before.get(name, ...) != after.get(name, ...)):
            is_replicas = (key, name) == ("deploy", "replicas")
            yield f"replicas {before.get(name, 1)} → {after.get(name, 1)}" if is_replicas else f"{key}.{name}"


def _describe_image_change(old: Revision, new: Revision, service: str) -> list[str]:
    before, after = (str(revision.project["services"][service].get("image", "")) for revision in (old, new))
    if before == after:
        before, after = (_short_digest(revision, service) for revision in (old, new))
    elif "@" not in before + after:
        (old_name, _, old_tag), (new_name, _, new_tag) = before.rpartition(":"), after.rpartition(":")
        if old_name and old_name == new_name and "/" not in old_tag + new_tag:
            before, after = old_tag, new_tag
    return [] if before == after else [f"image {before} → {after}"]


def _short_digest(revision: Revision, service: str) -> str:
    image = revision.images.get(service)
    return image.digest.rpartition(":")[2][:_SHORT_DIGEST_LENGTH] if image else "unpinned"


def _join_names(names: list[str]) -> str:
    return format_name_list(names, _MAX_LISTED_NAMES)
