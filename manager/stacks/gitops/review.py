"""Describes everything that `stack sync --approve` vouches for (manager/state/access/commit_inputs.py), and detects later changes.

That includes the images of earlier revisions, because a deploy user can return to them without another approval. It also
includes what was pushed to the stack's tags in the built-in registry, because the next commit resolves those again.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

import msgspec

from common.api.response_values import timestamp_json
from common.compose.variables import plain_key
from common.errors import Conflict, InvalidArgument
from common.model import RegistryTag, Stack
from common.model.registry import tag_id
from common.reasons import ErrorCode
from common.responses.reviews import ReviewedImageJson, ReviewedVariableJson, ReviewJson
from common.text.image_reference import parse_reference
from manager.stacks.variables.variables import find_stack_variables, read_variable_set
from manager.state.access.commit_inputs import (
    find_restricting_user,
    find_unapproved_deploys,
    list_compose_files,
    list_images,
    list_unapproved_keys,
)
from manager.state.vault import Vault
from manager.store.base import StoreView


def describe_review(view: StoreView, stack: Stack, vault: Vault) -> ReviewJson:
    record = find_stack_variables(view, stack.spec.name)
    changed_keys = list_unapproved_keys(view, record) if record else []
    variables = _describe_variables(view, stack, vault, changed_keys)
    deploys = find_unapproved_deploys(stack)
    return {
        "User": find_restricting_user(view, stack),
        "Fingerprint": _compute_fingerprint(view, stack),
        "IsComplete": changed_keys is not None and deploys is not None,
        "Variables": variables,
        "RemovedVariables": sorted({*(changed_keys or ())} - {variable["Key"] for variable in variables}),
        "Files": sorted(list_compose_files(stack)),
        "FormerFiles": deploys.former_files if deploys else None,
        "Images": [*_describe_images(stack, deploys.digests if deploys else None), *_describe_moved_tags(view, stack)],
    }


def check_review_current(view: StoreView, stack: Stack, fingerprint: str) -> None:
    """Raise Conflict if the review with this fingerprint is outdated."""
    if fingerprint != _compute_fingerprint(view, stack):
        raise Conflict(
            f"the variables, compose files or images of stack {stack.spec.name} have changed since this review, "
            "so nothing was approved: review them again",
            code=ErrorCode.STALE_REVIEW,
        )


def _compute_fingerprint(view: StoreView, stack: Stack) -> str:
    """Hash the values in their encrypted form, so that the result allows no guesses about them."""
    record = find_stack_variables(view, stack.spec.name)
    variables = (record.variables, record.unapproved_keys) if record else None
    images = [sorted(list_images(revision)) for revision in stack.revisions]
    moved_tags = [*_describe_moved_tags(view, stack)]
    inputs = (stack.id, variables, sorted(list_compose_files(stack)), images, moved_tags)
    return hashlib.sha256(msgspec.json.encode(inputs)).hexdigest()


def _describe_variables(
    view: StoreView, stack: Stack, vault: Vault, changed_keys: list[str] | None
) -> list[ReviewedVariableJson]:
    record = find_stack_variables(view, stack.spec.name)
    stored = read_variable_set(view, stack.spec.name, vault)
    changed = {*(stored.values if changed_keys is None else changed_keys)}
    described: list[ReviewedVariableJson] = []
    for variable in record.variables if record else ():
        expression = stored.expressions.get(plain_key(variable.key))
        described.append(
            {
                "Key": variable.key,
                "Value": stored.values[variable.key],
                "Expression": expression.text if expression else "",
                "By": variable.author,
                "At": timestamp_json(variable.at),
                "IsChanged": variable.key in changed,
            }
        )
    return described


def _describe_images(stack: Stack, changed_digests: list[str] | None) -> list[ReviewedImageJson]:
    """Return each image of each service once, with the oldest retained revision that has it."""
    current = {(service, digest) for service, digest, _ in list_images(stack.current_revision)}
    images: dict[tuple[str, str], ReviewedImageJson] = {}
    for revision in stack.revisions:
        for service, digest, _ in sorted(list_images(revision)):
            definition = revision.project.get("services", {}).get(service, {})
            image: ReviewedImageJson = {
                "Service": service,
                "Image": str(definition.get("image", "")),
                "Digest": digest,
                "Revision": revision.number,
                "By": revision.author,
                "IsCurrent": (service, digest) in current,
                "IsChanged": changed_digests is None or digest in changed_digests,
            }
            images.setdefault((service, digest), image)
    return [*images.values()]


def _describe_moved_tags(view: StoreView, stack: Stack) -> Iterator[ReviewedImageJson]:
    """Yield the pushed images that no revision has yet. A commit does not resolve the tag of a service that it builds."""
    revision = stack.current_revision
    for service, definition in sorted(revision.project.get("services", {}).items()):
        name = str(definition.get("image", ""))
        if not name or service in revision.build_inputs:
            continue
        pushed = _find_pushed_digest(view, name)
        deployed = revision.images.get(service)
        if not pushed or (deployed and deployed.digest == pushed):
            continue
        yield {
            "Service": service,
            "Image": name,
            "Digest": pushed,
            "Revision": 0,
            "By": "",
            "IsCurrent": False,
            "IsChanged": True,
        }


def _find_pushed_digest(view: StoreView, name: str) -> str:
    """Return the digest of the name's tag, or "". The registry is ignored, because managers do not know all addresses of theirs."""
    try:
        image = parse_reference(name).with_default_tag()
    except InvalidArgument:  # an image ID
        return ""
    tag = view.get(RegistryTag, tag_id(image.path, image.tag))
    if tag is None or image.digest:
        return ""
    return tag.digest if tag.node else ""  # cached tags have no node
