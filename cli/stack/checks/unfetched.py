"""Stops a deploy that would put empty submodules or Git LFS pointers into a build or a mount, unless the stack already has them."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping, Sequence

from cli.escape import escape_control_chars
from cli.stack.checkout.checkout import Checkout
from cli.stack.checks.finding import Finding, Severity
from cli.stack.deployed.stack import DeployedStack
from common.compose.import_choice import IMPORT_PROJECT
from common.projectfiles.unfetched import UnfetchedFiles
from common.text.name_lists import format_name_list

_MAX_LISTED_NAMES = 5
_MAX_RECORDED_NAMES = 500  # per build or path
_DIGEST_LENGTH = 8
_ANY_NAME = "*"  # stands for more names than a record can hold
_BUILD_PREFIX = "build:"
_PATH_PREFIX = "path:"


def check_unfetched_files(checkout: Checkout, stack: DeployedStack) -> list[Finding]:
    examined = {key: files for key, files in _examine(stack).items() if files.names and not files.is_deployed}
    if not examined or checkout.project.import_choice == IMPORT_PROJECT:
        return []

    recorded = stack.require_selection().get("UnfetchedFiles", {})
    submodules: set[str] = set()
    pointers: set[str] = set()
    has_builds = False
    for key, files in examined.items():
        if new := _find_new_names(stack, key, files, recorded):
            submodules.update(new.intersection(files.submodules))
            pointers.update(new.intersection(files.pointers))
            has_builds |= key.startswith(_BUILD_PREFIX)

    alternative = " If a build does not need them, add them to .dockerignore." if has_builds else ""
    texts = []
    if submodules:
        texts.append(
            f"These submodules would be deployed as empty directories: {_format_names(submodules)}. "
            f"Run `git submodule update --init --recursive` first.{alternative}"
        )
    if pointers:
        texts.append(
            f"These files would be deployed as Git LFS pointers: {_format_names(pointers)}. "
            f"Run `git lfs pull` first.{alternative}"
        )
    return [Finding(escape_control_chars(text), Severity.STOP) for text in texts]


def describe_unfetched_files(stack: DeployedStack) -> dict[str, list[str]]:
    """Return the record (manager/stacks/checkouts/unfetched_files.py) for a deploy that has passed the check."""
    record = {}
    for key, files in _examine(stack).items():
        is_too_long = len(files.names) > _MAX_RECORDED_NAMES
        record[key] = [_ANY_NAME] if is_too_long else sorted(map(_digest, files.names))
    return record


def _examine(stack: DeployedStack) -> dict[str, UnfetchedFiles]:
    examined = {_BUILD_PREFIX + service: files for service, files in stack.unfetched_build_inputs.items()}
    if stack.path_plan:
        examined |= {_PATH_PREFIX + path: files for path, files in stack.path_plan.unfetched.items()}
    return examined


def _find_new_names(
    stack: DeployedStack, key: str, files: UnfetchedFiles, recorded: Mapping[str, Sequence[str]]
) -> set[str]:
    """What was deployed without a record, as by 0.8.0, may have had the same gaps."""
    if key in recorded:
        digests = {*recorded[key]}
        return set() if _ANY_NAME in digests else {name for name in files.names if _digest(name) not in digests}

    is_new_build = key.startswith(_BUILD_PREFIX) and key.removeprefix(_BUILD_PREFIX) not in stack.service_keys
    return {*files.names} if files.is_new or is_new_build else set()


def _digest(name: str) -> str:
    return hashlib.sha256(ascii(name).encode()).hexdigest()[:_DIGEST_LENGTH]


def _format_names(names: Collection[str]) -> str:
    return format_name_list(sorted(names), _MAX_LISTED_NAMES)
