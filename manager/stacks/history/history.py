"""Serializes the history that `shoal stack history` and the dashboard show."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from common.api.response_values import optional_struct_json, struct_json, timestamp_json
from common.container_output import omit_container_output
from common.model import Revision, Stack
from common.responses.stacks import HistoryEntryJson, RevisionJson, SourceJson
from manager.stacks.history.deploy_history import list_deploys
from manager.stacks.history.revision_changes import describe_revision_changes
from manager.state.stacks.progress import describe_revision
from manager.store.base import StoreView


async def build_stack_history(
    view: StoreView, stack: Stack, *, with_projects: bool, with_output: bool = False
) -> list[RevisionJson]:
    """Return the revisions, oldest first, each with its `Status`, `Message` and `Changes`.

    `Changes` is None if the preceding revision is no longer retained. `with_output` keeps the output of containers in the message
    of the current revision, as the status does.
    """
    messages = [omit_container_output(describe_revision(view, revision)) for revision in stack.revisions]
    if with_output and messages:
        messages[-1] = describe_revision(view, stack.current_revision)
    changes = await asyncio.to_thread(_describe_changes, stack.revisions)
    return [
        {
            **_fields_json(revision, with_project=with_projects),
            "Status": revision.status,
            "Message": message,
            "Changes": lines,
        }
        for revision, message, lines in zip(stack.revisions, messages, changes, strict=True)
    ]


def deploys_json(stack: Stack, revisions: list[RevisionJson]) -> list[HistoryEntryJson]:
    """Return the builds and `revisions` as one list, oldest first. `Number` or `Build` is 0 if an entry has only the other."""
    by_number = {revision["Number"]: revision for revision in revisions}
    entries = []
    for deploy in list_deploys(stack):
        entry: HistoryEntryJson = {
            "Number": 0,
            "Build": 0,
            "At": timestamp_json(deploy.at),
            "Source": optional_struct_json(deploy.source, SourceJson),
            "Status": deploy.status,
        }
        if deploy.revision:
            revision = by_number[deploy.revision.number]
            entry |= {
                "Number": revision["Number"],
                "By": revision.get("By", ""),
                "Note": revision.get("Note", ""),
                "Message": revision.get("Message", ""),
                "Changes": revision.get("Changes"),
            }
        if deploy.build:
            entry |= {"Build": deploy.build.number, "By": "Git", "Note": ""}
            entry.setdefault("Message", deploy.build.error)
            if deploy.build.retry_at:
                entry["RetryAt"] = timestamp_json(deploy.build.retry_at)
        if deploy.is_repeat:
            entry |= {"Note": "no changes", "Changes": []}
        entries.append(entry)
    return entries


def _describe_changes(revisions: list[Revision]) -> list[list[str] | None]:
    by_number = {revision.number: revision for revision in (Revision(number=0), *revisions)}
    return [
        describe_revision_changes(previous, revision) if (previous := by_number.get(revision.number - 1)) else None
        for revision in revisions
    ]


def _fields_json(revision: Revision, *, with_project: bool) -> RevisionJson:
    """Return the revision's JSON fields without copying its project, which can be large."""
    progress = {key: replace(each, error=omit_container_output(each.error)) for key, each in revision.progress.items()}
    public = replace(
        revision,
        project={},
        templates=b"",
        service_files=[],
        published_names={},
        pruned_builds=[],
        project_deploys=[],
        adopted_routes={},
        error="",
        progress=progress,
    )
    fields = struct_json(public, RevisionJson)
    for file in revision.service_files:
        contents = fields.setdefault("ServiceContents", {}).setdefault(f"{file.section}.{file.key}", {})
        contents[file.service] = file.content
    if with_project:
        fields["Project"] = revision.project
    return fields
