"""Maintains a stack's revision history, including the contents of secrets and configs, for rollbacks."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from datetime import datetime

import msgspec
from msgspec.structs import replace

from common.compose.dependency_graph import DependencyGraph
from common.compose.images import build_input_keys
from common.compose.service_names import cluster_service_name
from common.compose.used_resources import find_used_resources
from common.errors import Conflict, InvalidArgument, NotFound, Unavailable
from common.model import EPOCH, Deployment, PinnedImage, Revision, Service, Stack
from common.model.stack import (
    DEPLOYING,
    FAILED,
    MAX_REVISIONS,
    MAX_REVISIONS_SIZE,
    REACHED_STATES,
    SUCCEEDED,
    SUPERSEDED,
    RevisionSource,
    ServiceFile,
    VariableTemplate,
)
from common.text.commits import MAX_SUBJECT_LENGTH
from manager.stacks.service_files import FileUse, FileVersion, ServiceFiles, select_exceptions
from manager.state.stacks.revision_contents import content_hmac, stack_content_seal_id
from manager.state.vault import Vault
from manager.store.base import StoreView


def find_stack(view: StoreView, name: str) -> Stack | None:
    """Return the stack named `name`, if any. Raises Conflict if an existing stack's name differs only in case."""
    stack = next(iter(view.find(Stack, "name", name)), None)
    if stack is not None and stack.spec.name != name:
        raise Conflict(f"stack {stack.spec.name} already exists: stack names must differ by more than case")
    return stack


def append_stack_revision(
    view: StoreView,
    stack: Stack,
    deployment: Deployment,
    vault: Vault,
    note: str,
    hostnames: Iterable[str],
    files: ServiceFiles,
) -> Stack:
    """Return `stack` with the deployment appended as a new revision. `files` overrides its secrets and configs for some services.

    If the current revision is identical, it stays current, and the deploy retries whatever it has not reached.
    """
    current = stack.current_revision
    keys = {path: content_hmac(vault.active_cluster_key, stack, data) for path, data in deployment.contents.items()}
    images = {name: _pinned_image(current, deployment, name) for name in deployment.project.get("services", {})}
    files = select_exceptions(deployment, files)
    revision = Revision(
        number=current.number + 1,
        project=deployment.project,
        images={name: image for name, image in images.items() if image.digest},
        contents=keys,
        service_files=_seal_service_files(stack, files, vault),
        templates=_seal_templates(stack, deployment, vault),
        author=deployment.author,
        at=view.now,
        note=note,
        source=_validate_source(deployment.source),
        status=DEPLOYING,
        hostnames=sorted({*hostnames}),
    )
    revision = replace(revision, build_inputs=_build_inputs(current, revision, deployment))
    if current.number and _without_metadata(current) == _without_metadata(revision):
        if revision.templates:  # other variables can produce the same project
            current = replace(current, templates=revision.templates, service_files=revision.service_files)
            stack = replace(stack, revisions=[*stack.revisions[:-1], current])
        if current.build_inputs != revision.build_inputs:  # other inputs produced the same images
            stack = replace(
                stack, revisions=[*stack.revisions[:-1], replace(current, build_inputs=revision.build_inputs)]
            )
        is_whole_project = not deployment.only or {*deployment.only} == {*images}
        return _with_committed_source(stack, revision.source) if is_whole_project else stack

    contents = {**stack.contents}
    for data in (*deployment.contents.values(), *(version.content for version in files.values())):
        if data is not None and (key := content_hmac(vault.active_cluster_key, stack, data)) not in contents:
            contents[key] = vault.seal(stack_content_seal_id(stack, key), data)
    return _trim_history(replace(stack, revisions=[*stack.revisions, revision], contents=contents))


def _seal_service_files(stack: Stack, files: ServiceFiles, vault: Vault) -> list[ServiceFile]:
    current = stack.current_revision.service_files
    records = []
    for use, version in files.items():
        record = ServiceFile(service=use.service, section=use.section, key=use.key, definition=version.definition)
        if version.content is not None:
            record = replace(record, content=content_hmac(vault.active_cluster_key, stack, version.content))
        if version.template is not None:
            # An unchanged deploy must write nothing.
            same = (each.template for each in current if _unseal_file_template(stack, each, vault) == version.template)
            sealed = next(same, b"") or vault.seal(stack.id, msgspec.json.encode(version.template))
            record = replace(record, template=sealed)
        records.append(record)
    return records


def read_service_files(stack: Stack, revision: Revision, vault: Vault) -> dict[FileUse, FileVersion]:
    """Return the versions of secrets and configs that services have in place of the revision's project's."""
    files = {}
    for file in revision.service_files:
        content = _unseal_content(stack, file.content, vault) if file.content else None
        template = _unseal_file_template(stack, file, vault)
        files[FileUse(file.service, file.section, file.key)] = FileVersion(file.definition, content, template)
    return files


def _unseal_file_template(stack: Stack, file: ServiceFile, vault: Vault) -> VariableTemplate | None:
    if not file.template:
        return None
    return msgspec.json.decode(vault.unseal(stack.id, file.template), type=VariableTemplate)


def record_service_sources(
    before: Stack, revised: Stack, source: RevisionSource | None, kept: Mapping[str, RevisionSource | None]
) -> Stack:
    """Record that the services in `kept` run those commits, and all others `source`."""
    revision = revised.current_revision
    is_repeat = revision.number == before.current_revision.number
    if is_repeat and (source is None or not revision.service_sources):
        return revised

    source = _validate_source(source)
    sources = {key: kept.get(key, source) for key in revision.project.get("services", {})}
    overrides = {key: each for key, each in sources.items() if each != revision.source}
    return replace(revised, revisions=[*revised.revisions[:-1], replace(revision, service_sources=overrides)])


def _validate_source(source: RevisionSource | None) -> RevisionSource | None:
    if source is None:
        return None
    if not re.fullmatch("[0-9a-f]{7,64}", source.commit):
        raise InvalidArgument("invalid Source.Commit: specify a hexadecimal commit hash")
    return replace(source, subject=source.subject[:MAX_SUBJECT_LENGTH])


def _with_committed_source(stack: Stack, source: RevisionSource | None) -> Stack:
    """Record the first commit that reproduces the current revision, if that was deployed without one or before committing."""
    current = stack.current_revision
    is_known = current.source is not None and not current.source.uncommitted
    if is_known or source is None or source.uncommitted:
        return stack
    return replace(stack, revisions=[*stack.revisions[:-1], replace(current, source=source)])


def _trim_history(stack: Stack) -> Stack:
    """Drop unreferenced contents, and drop the oldest revisions until the stack record fits its limits.

    The last revision that succeeded is dropped last, so that no number of failed deploys prevents a rollback.
    """
    while True:
        used = {key for revision in stack.revisions for key in revision.contents.values()}
        used |= {file.content for revision in stack.revisions for file in revision.service_files}
        stack = replace(stack, contents={key: data for key, data in stack.contents.items() if key in used})
        fits = len(stack.revisions) <= MAX_REVISIONS and len(msgspec.msgpack.encode(stack)) <= MAX_REVISIONS_SIZE
        if fits or len(stack.revisions) == 1:
            return stack
        earlier = stack.revisions[:-1]
        last_good = next((revision for revision in reversed(earlier) if revision.status == SUCCEEDED), None)
        dropped = next((revision for revision in earlier if revision is not last_good), earlier[0])
        stack = replace(stack, revisions=[revision for revision in stack.revisions if revision is not dropped])


def default_rollback_revision(stack: Stack) -> int:
    """Return the number of the newest earlier revision that differs from the current one and has not failed. Raises NotFound.

    A revision that was replaced before it finished is chosen only if there is no other, and never if it still awaited a migration.
    Once a revision has succeeded, the stack has a working version to lose, so the target must have worked too.
    """
    current = stack.current_revision
    earlier = [revision for revision in reversed(stack.revisions[:-1]) if not _is_equivalent(revision, current)]
    usable = [revision for revision in earlier if revision.status != FAILED and not _awaited_migration(revision)]
    if any(revision.status == SUCCEEDED for revision in stack.revisions):
        usable = [revision for revision in usable if not _was_never_ready(revision)]
    if usable:
        return min(usable, key=lambda revision: revision.status in (SUPERSEDED, DEPLOYING)).number

    missing = "earlier revision"
    if len(stack.revisions) > 1:
        missing += " that succeeded and differs from the current one: choose one with --to"
    raise _revision_not_found(stack, missing)


def _is_equivalent(first: Revision, second: Revision) -> bool:
    """Return whether both revisions give every service the same settings, image, secrets and configs.

    If services have different versions of a secret or config, it does not matter which of those the project declares.
    """
    disputed = {(file.section, file.key) for file in (*first.service_files, *second.service_files)}
    return _with_files_by_service(first, disputed) == _with_files_by_service(second, disputed)


def _with_files_by_service(revision: Revision, disputed: set[tuple[str, str]]) -> Revision:
    """Return the revision without metadata, and with each use of a disputed file listed instead of the project's version."""
    revision = _without_metadata(revision)
    project = {section: dict(entries) for section, entries in revision.project.items()}
    contents = dict(revision.contents)
    files = {FileUse(file.service, file.section, file.key): file for file in revision.service_files}

    for section, key in disputed:
        definition = project.setdefault(section, {}).pop(key, None) or {}
        content = contents.pop(f"{section}.{key}", "")
        for name, service in project.get("services", {}).items():
            if key in find_used_resources([service], section):
                declared = ServiceFile(service=name, section=section, key=key, definition=definition, content=content)
                files.setdefault(FileUse(name, section, key), declared)

    return replace(revision, project=project, contents=contents, service_files=[files[use] for use in sorted(files)])


def _was_never_ready(revision: Revision) -> bool:
    replaced = (progress for progress in revision.progress.values() if progress.state == SUPERSEDED)
    return revision.status == SUPERSEDED and not all(progress.was_ready for progress in replaced)


def _awaited_migration(revision: Revision) -> bool:
    if revision.status not in (SUPERSEDED, DEPLOYING):
        return False
    unreached = {key for key, progress in revision.progress.items() if progress.state not in REACHED_STATES}
    return not unreached.isdisjoint(DependencyGraph(revision.project["services"]).services_that_must_complete)


def get_stack_revision(stack: Stack, number: int) -> Revision:
    match = next((revision for revision in stack.revisions if revision.number == number), None)
    if match is None:
        raise _revision_not_found(stack, f"revision {number}" if number else "earlier revision")
    return match


def _revision_not_found(stack: Stack, label: str) -> NotFound:
    retained = ", ".join(str(revision.number) for revision in stack.revisions)
    return NotFound(f"stack {stack.spec.name} has no {label} (available revisions: {retained})", ("stack", stack.id))


def deployment_from_revision(stack: Stack, revision: Revision, vault: Vault, by: str) -> Deployment:
    contents = {path: _unseal_content(stack, key, vault) for path, key in revision.contents.items()}
    return Deployment(
        project=revision.project,
        images=revision.images,
        build_inputs=revision.build_inputs,
        contents=contents,
        templates=unseal_templates(stack, revision, vault),
        author=by,
        source=revision.source,
        keep_networks=True,
        origin=revision.origin,
    )


def with_kept_contents(view: StoreView, name: str, deployment: Deployment, vault: Vault) -> Deployment:
    """Add the deployed data of the secrets and configs in `keep_contents`. Raises InvalidArgument if one is not deployed."""
    stack, contents = find_stack(view, name), {**deployment.contents}
    for path in dict.fromkeys(deployment.keep_contents):
        if stack is None or path not in stack.current_revision.contents:
            raise InvalidArgument(f"{path} has no deployed content to keep: provide its content")
        contents[path] = _unseal_content(stack, stack.current_revision.contents[path], vault)
    return replace(deployment, contents=contents)


def _unseal_content(stack: Stack, key: str, vault: Vault) -> bytes:
    return vault.unseal(stack_content_seal_id(stack, key), stack.contents[key])


def _seal_templates(stack: Stack, deployment: Deployment, vault: Vault) -> bytes:
    if not deployment.templates:
        return b""
    current = unseal_templates(stack, stack.current_revision, vault)
    templates = {**deployment.templates}
    if deployment.origin is None:  # the dashboard edits the deployed project, whose sources therefore still apply
        for key in templates.keys() & current.keys():
            templates[key] = replace(templates[key], sources=templates[key].sources or current[key].sources)

    if templates == current:
        return stack.current_revision.templates  # an unchanged deploy must write nothing
    return vault.seal(stack.id, msgspec.json.encode(templates))


def unseal_templates(stack: Stack, revision: Revision, vault: Vault) -> dict[str, VariableTemplate]:
    if not revision.templates:
        return {}
    try:
        return msgspec.json.decode(vault.unseal(stack.id, revision.templates), type=dict[str, VariableTemplate])
    except Unavailable:  # a leader of version 0.2.0 rotated the key without them
        return {}


def untracked_services(view: StoreView, stack: Stack) -> set[str]:
    """Return the names of the stack's services that are not in its current revision, because another client created them."""
    tracked = {cluster_service_name(stack.spec.name, key) for key in stack.current_revision.project.get("services", {})}
    return {service.spec.name for service in view.find(Service, "stack", stack.spec.name)} - tracked


def _without_metadata(revision: Revision) -> Revision:
    digests = {name: PinnedImage(digest=image.digest) for name, image in revision.images.items()}
    files = [replace(file, template=b"") for file in revision.service_files]
    return Revision(number=0, project=revision.project, images=digests, contents=revision.contents, service_files=files)


def _build_inputs(current: Revision, new: Revision, deployment: Deployment) -> dict[str, str]:
    """Return the build inputs of the new revision. A service without any in the request keeps its own while its image is the same."""
    services = new.project.get("services", {})
    unchanged = (name for name in services if _image_identity(current, name) == _image_identity(new, name))
    kept = {key: current.build_inputs.get(key, "") for key in build_input_keys(unchanged)}
    merged = kept | deployment.build_inputs
    return {key: merged[key] for key in build_input_keys(services) if merged.get(key)}


def _image_identity(revision: Revision, service: str) -> tuple[object, str]:
    name = revision.project.get("services", {}).get(service, {}).get("image")
    return name, revision.images.get(service, PinnedImage()).digest


def _pinned_image(current: Revision, deployment: Deployment, service: str) -> PinnedImage:
    """Return the service's pinned image. If no digest could be resolved and the image name is unchanged, reuse the previous pin."""
    resolved = deployment.images.get(service, PinnedImage())
    before, after = (
        project.get("services", {}).get(service, {}).get("image") for project in (current.project, deployment.project)
    )
    return current.images.get(service, resolved) if not resolved.digest and before == after else resolved


def find_last_image_change(view: StoreView, stack_name: str, key: str) -> datetime:
    """Return when a revision last changed the service's digest. An earlier pull is spent, so a rollback is not undone."""
    stack = find_stack(view, stack_name)
    changed_at = EPOCH
    digest = None
    for revision in stack.revisions if stack else ():
        if key not in revision.project.get("services", {}):
            continue
        current = revision.images.get(key, PinnedImage()).digest
        if current != digest:
            changed_at = revision.at
            digest = current
    return changed_at
