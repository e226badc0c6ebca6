"""Records which project last deployed each service, and from which commit. Services are identified by compose key.

Clients compare their checkout with it (cli/stack/checks/missing_commit.py and takeover.py). Each revision has the whole record, so a
rollback restores it. If the stack has data, its variables keep the record through `shoal down`.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import Deployment, Revision, Service, Stack
from common.model.stack import FAILED, CommandFiles, CommitHistory, ProjectDeploy, ProjectIdentity
from common.text.commits import MAX_SUBJECT_LENGTH
from manager.stacks.revisions import find_stack
from manager.stacks.selection.coverage import complete_command_files, find_services_by_key
from manager.stacks.selection.file_sets import is_same_project
from manager.stacks.variables.variable_scope import find_variables_record
from manager.state.volumes.data_images import has_service_data
from manager.store.base import StoreView

MAX_PROJECT_DEPLOYS = 10  # per revision
MAX_HISTORY_SIZE = 4096  # characters


def read_project_deploys(view: StoreView, name: str) -> list[ProjectDeploy]:
    """Return the deploys in their order."""
    stack = find_stack(view, name)
    if stack and stack.revisions:
        return _read_revision(stack, stack.current_revision)
    record = find_variables_record(view, name)
    return record.former_deploys if record else []


def _read_revision(stack: Stack, revision: Revision) -> list[ProjectDeploy]:
    """Versions before 0.9.0 record only the commit and the directory."""
    if revision.project_deploys or revision.origin is None:
        return revision.project_deploys
    directory = revision.origin.directory
    project_id = stack.project_ids.get(directory, "")
    project = ProjectIdentity(directory=directory, checkout=revision.origin.checkout, id=project_id)
    deployed = revision.project.get("services", {})
    services = [key for key in deployed if stack.directories.get(key) == directory]
    return [ProjectDeploy(project=project, services=services, source=revision.source, at=revision.at)]


def record_project_deploy(
    view: StoreView, revised: Stack, deployment: Deployment, restored: Revision | None, *, is_from_history: bool
) -> Stack:
    """`view` has the stack before the deploy. `deployment` has the whole project, even if it selects only some services."""
    name = revised.spec.name
    deploys = _read_revision(revised, restored) if restored else read_project_deploys(view, name)
    if not is_from_history:
        selected = sorted(deployment.only or deployment.project.get("services", {}))
        latest = _describe_deploy(view, revised, deployment, selected)
        is_repeat = deploys and latest and _is_repeat(deploys[-1], latest)
        is_outdated = latest and not _adds_revision(view, revised) and _is_older(latest, deploys)
        if not (is_repeat or is_outdated):
            deploys = [*(_without_services(each, selected) for each in deploys), *filter(None, [latest])]

    revision = revised.current_revision
    deployed = revision.project.get("services", {}).keys()
    deploys = [each for each in deploys if not deployed.isdisjoint(each.services)]
    revision = replace(revision, project_deploys=deploys[-MAX_PROJECT_DEPLOYS:])
    return replace(revised, revisions=[*revised.revisions[:-1], revision])


def _describe_deploy(
    view: StoreView, stack: Stack, deployment: Deployment, services: list[str]
) -> ProjectDeploy | None:
    if deployment.files is None:
        return None
    history = deployment.history or CommitHistory()
    if sum(len(text) + 1 for text in (*history.branches, *history.ancestors)) > MAX_HISTORY_SIZE:
        raise InvalidArgument(f"History exceeds {MAX_HISTORY_SIZE} characters: send fewer branches and ancestors")

    source = deployment.source
    return ProjectDeploy(
        project=complete_command_files(stack, deployment.files).project,
        files=[*deployment.files.services],
        services=services,
        source=source and replace(source, subject=source.subject[:MAX_SUBJECT_LENGTH], uncommitted=False),
        history=history,
        at=view.now,
        skips_builds=not deployment.build_inputs,
    )


def _is_repeat(last: ProjectDeploy, latest: ProjectDeploy) -> bool:
    """An unchanged deploy must write nothing, unless it is the commit's first with builds."""
    skips_builds = last.skips_builds and latest.skips_builds
    has_same_origin = replace(latest, at=last.at, services=last.services, skips_builds=skips_builds) == last
    return has_same_origin and {*latest.services} <= {*last.services}


def _adds_revision(view: StoreView, revised: Stack) -> bool:
    stack = find_stack(view, revised.spec.name)
    return not (stack and stack.revisions) or stack.current_revision.number != revised.current_revision.number


def _is_older(latest: ProjectDeploy, deploys: Sequence[ProjectDeploy]) -> bool:
    """An older commit passes the client's check if it changes nothing, so it must not become the one to compare with."""
    own = (each for each in deploys if is_same_project(each.project, latest.project))
    replaced = (each for each in own if not {*each.services}.isdisjoint(latest.services))
    return any(0 < latest.history.committed_at < each.history.committed_at for each in replaced)


def _without_services(deploy: ProjectDeploy, keys: Collection[str]) -> ProjectDeploy:
    return replace(deploy, services=[key for key in deploy.services if key not in keys])


def find_deploys_to_keep(view: StoreView, name: str) -> list[ProjectDeploy]:
    """Return the record that outlasts the stack, because another project or an older commit would start on its data."""
    services = view.find(Service, "stack", name)
    if services and not any(has_service_data(view, service.spec) for service in services):
        return []
    return read_project_deploys(view, name)


def list_own_deploys(view: StoreView, name: str, project: ProjectIdentity) -> list[ProjectDeploy]:
    """Return the project's deploys, newest first. Those that failed do not count, so that the commit before them can return."""
    stack = find_stack(view, name)
    deploys: Sequence[ProjectDeploy]
    if stack and stack.current_revision.status == FAILED:
        earlier = [revision for revision in stack.revisions if revision.status != FAILED]
        deploys = _read_revision(stack, earlier[-1]) if earlier else []
    else:
        deploys = read_project_deploys(view, name)
    return [each for each in reversed(deploys) if is_same_project(each.project, project)]


def list_dropped_services(view: StoreView, name: str, command: CommandFiles) -> set[str]:
    """Return the services that the command's files were last deployed with, and no longer declare."""
    deploys = (
        each for each in list_own_deploys(view, name, command.project) if {*each.files} <= command.services.keys()
    )
    declared = {key for keys in command.services.values() for key in keys}
    return {key for each in deploys for key in each.services} - declared


def list_services_from_git(view: StoreView, name: str) -> set[str]:
    """Return the services whose last deploy has recorded a repository or a commit, whichever project it came from."""
    deploys = (each for each in read_project_deploys(view, name) if each.project.repository or each.source)
    return {key for each in deploys for key in each.services}


def list_foreign_deploys(view: StoreView, name: str, project: ProjectIdentity) -> list[ProjectDeploy]:
    """Return the deploys that are known to come from another repository, or from another directory of this one."""
    deploys = [each for each in read_project_deploys(view, name) if _is_foreign(each.project, project)]
    if live := find_services_by_key(view, name):
        deploys = [replace(each, services=[key for key in each.services if key in live]) for each in deploys]
    return deploys


def _is_foreign(first: ProjectIdentity, second: ProjectIdentity) -> bool:
    if not (first.repository and second.repository) or is_same_project(first, second):
        return False
    return not (_is_local_clone(first, second) or _is_local_clone(second, first))


def _is_local_clone(clone: ProjectIdentity, original: ProjectIdentity) -> bool:
    """Its remote is a directory, which hides the repository that it comes from."""
    return f"{original.directory}/".startswith(f"{clone.repository}/") and clone.path == original.path
