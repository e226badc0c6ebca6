"""Keeps the files of a deploy user or a confined commit from gaining permissions through an admin's variables.

A setting such as `privileged: ${NEW:+true}` passes admission while its variable is unset. So each template records its author, and
an admin's request that evaluates it with other values adds nothing that the author is not allowed to set. The record follows the
template through partial deploys, rollbacks and edits, until an admin's deploy of files replaces it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from common.auth.caller import DEPLOY, current_caller
from common.compose.service_names import cluster_service_name
from common.model import Deployment, Service, ServiceSpec
from manager.stacks.deploys.partial_deploy import find_services_using
from manager.stacks.plans.translate import PreparedDeployment, prepare_deployment
from manager.stacks.revisions import deployment_from_revision, find_stack
from manager.state.access.admin_command import advise_admin_command, format_admin_command
from manager.state.grants import create_author_caller, name_update_author
from manager.state.previews.previews import find_group_of_stack
from manager.state.vault import Vault
from manager.store.base import Change, PutObject, StoreView
from manager.validation.commit_policy import create_policy
from manager.validation.confinement_policy import ConfinementPolicy, PolicyViolation
from manager.validation.normalization import normalize_spec


def find_edited_deployment(view: StoreView, prepared: PreparedDeployment, vault: Vault) -> Deployment:
    """Return what an edit starts from, or an empty deployment for a deploy of files."""
    stack = find_stack(view, prepared.name)
    if stack is None or not prepared.deployment.is_edit:
        return Deployment()
    return deployment_from_revision(stack, stack.current_revision, vault, "")


def with_template_authors(prepared: PreparedDeployment, edited: Deployment) -> PreparedDeployment:
    """Record the caller in each template that has settings. An admin's edit keeps the authors in `edited`."""
    templates = {}
    for where, template in prepared.deployment.templates.items():
        author = name_update_author(current_caller())
        if not author and where in edited.templates:
            author = edited.templates[where].author
        templates[where] = replace(template, author=author if template.settings else "")
    return prepared._replace(deployment=replace(prepared.deployment, templates=templates))


def authorize_new_values(
    view: StoreView, stack: str, before: Deployment, after: Deployment, changes: Iterable[Change]
) -> None:
    """Raise PolicyViolation if the values in `after` give a service something that the author of its templates cannot set."""
    if current_caller().role == DEPLOY or find_group_of_stack(view, stack):
        return  # admission has confined the request

    stored = (change.object for change in changes if isinstance(change, PutObject))
    services = {each.spec.name: each for each in stored if isinstance(each, Service)}
    errors = []
    for key, author in sorted({*_list_reevaluated_services(before, after)}):
        service = services.get(cluster_service_name(stack, key))
        if service is None:
            continue
        policy = create_policy(view, create_author_caller(view, author, stack))
        needs = _list_needs(policy, service)
        if needs:
            granted = {need for each in _list_versions(view, stack, before, key) for need in _list_needs(policy, each)}
            needs = [need for need in needs if need not in granted]
        if needs:
            errors.append(policy.violation_error(service, "; ".join(needs)))

    if errors:
        lines = [*(error.message for error in errors), _advise(view, stack)]
        raise PolicyViolation("\n".join(lines), *(each for error in errors for each in error.objects))


def _list_reevaluated_services(before: Deployment, after: Deployment) -> Iterator[tuple[str, str]]:
    """Yield the key of each service that uses a confined template with other values, and that template's author."""
    for where, old in before.templates.items():
        new = after.templates.get(where, old)
        if not old.author or all(new.values.get(name, value) == value for name, value in old.values.items()):
            continue
        section, _, key = where.partition(".")
        keys = {key} if section == "services" else find_services_using(after.project, section, key)
        yield from ((each, old.author) for each in keys)


def _list_needs(policy: ConfinementPolicy, service: Service) -> list[str]:
    reasons = (*policy.service_violations(None, service), *policy.claim_violations(service.spec, is_from_history=True))
    return [*dict.fromkeys(reasons)]


def _list_versions(view: StoreView, stack: str, before: Deployment, key: str) -> Iterator[Service]:
    """Yield the service as it runs, and as the former values define it. Whatever those need, an admin has granted."""
    yield from view.find(Service, "name", cluster_service_name(stack, key))
    if spec := prepare_deployment(stack, before).services.get(key):
        yield Service(id="", spec=normalize_spec(view, spec, ServiceSpec()))


def _advise(view: StoreView, name: str) -> str:
    stack = find_stack(view, name)
    remedy = "change the values, or review the files and deploy them with `shoal up` as an admin"
    if stack and (command := format_admin_command(view, stack)):
        remedy = advise_admin_command(command)
    return f"Variables cannot give compose files more permissions than they were deployed with: {remedy}"
