"""Lists the checks that can reject a deploy before it is planned, each with the stages and modes in which it runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum, Flag, auto

from common.errors import InvalidArgument
from common.model import Deployment
from manager.stacks.checkouts.project_directories import check_origin_length
from manager.stacks.compose_import.planning import check_nothing_left_behind
from manager.stacks.deploys.deployed_variables import check_client_read_env_files
from manager.stacks.deploys.stale_deploy import check_deploy_is_current
from manager.stacks.paths.path_histories import check_moves_respected
from manager.stacks.paths.project_paths import check_project_volumes_kept
from manager.stacks.plans.translate import PreparedDeployment
from manager.state.previews.previews import find_group_of_stack
from manager.state.vault import Vault
from manager.store.base import StoreView
from manager.validation.preview_records import check_stack_name_unreserved


class DeployMode(Flag):
    DEPLOY = auto()  # includes its plan, followed commits and --no-start
    IMPORT = auto()
    IMPORT_PLAN = auto()  # the client stores the server's env files only afterward, so its variables are not current
    ONE_OFF = auto()


class Stage(Enum):
    RECEIVED = auto()
    TRANSLATED = auto()  # the project is known to be well formed
    TRANSACTION = auto()  # runs again if the transaction is retried


@dataclass
class DeployRequest:
    name: str
    deployment: Deployment
    mode: DeployMode
    vault: Vault
    prepared: PreparedDeployment | None = None  # None in Stage.RECEIVED


def run_checks(view: StoreView, request: DeployRequest, stage: Stage) -> None:
    """Raise the error of the first check that fails."""
    for check, modes in _CHECKS.items():
        if stage in modes and request.mode in modes[stage]:
            check(view, request)


def _check_has_services(view: StoreView, request: DeployRequest) -> None:
    if not request.deployment.project.get("services"):
        raise InvalidArgument(f"stack {request.name} has no services: use DELETE to remove a stack")


def _check_name(view: StoreView, request: DeployRequest) -> None:
    check_stack_name_unreserved(view, request.name)


def _check_origin(view: StoreView, request: DeployRequest) -> None:
    check_origin_length(request.deployment)


def _check_not_preview(view: StoreView, request: DeployRequest) -> None:
    if find_group_of_stack(view, request.name):
        raise InvalidArgument(f"preview {request.name} cannot import a Docker Compose project: omit --import")


def _check_revision(view: StoreView, request: DeployRequest) -> None:
    """Reject a stale deploy early, because the next checks would blame the project for a stale view of its paths."""
    if request.deployment.checked_revisions:
        _check_is_current(view, request)


def _check_is_current(view: StoreView, request: DeployRequest) -> None:
    check_deploy_is_current(view, request.name, request.deployment, request.vault)


def _check_project_volumes(view: StoreView, request: DeployRequest) -> None:
    check_project_volumes_kept(view, request.name, request.deployment.project, request.deployment.only)


def _check_compose_projects(view: StoreView, request: DeployRequest) -> None:
    assert request.prepared is not None
    check_nothing_left_behind(view, request.prepared)


def _check_moved_paths(view: StoreView, request: DeployRequest) -> None:
    check_moves_respected(view, request.name, request.deployment.project)


def _check_env_files(view: StoreView, request: DeployRequest) -> None:
    check_client_read_env_files(view, request.name, request.deployment, request.vault)


_IMPORTS = DeployMode.IMPORT | DeployMode.IMPORT_PLAN
_STACK_DEPLOYS = DeployMode.DEPLOY | _IMPORTS

# Within a stage, the checks run in this order.
_CHECKS: Mapping[Callable[[StoreView, DeployRequest], None], Mapping[Stage, DeployMode]] = {
    _check_has_services: {Stage.RECEIVED: _STACK_DEPLOYS},
    _check_name: {Stage.RECEIVED: _STACK_DEPLOYS},
    _check_origin: {Stage.RECEIVED: _STACK_DEPLOYS},
    _check_not_preview: {Stage.RECEIVED: _IMPORTS},
    _check_revision: {Stage.RECEIVED: DeployMode.DEPLOY | DeployMode.IMPORT},
    _check_is_current: {Stage.TRANSACTION: DeployMode.DEPLOY | DeployMode.IMPORT},
    _check_project_volumes: {Stage.RECEIVED: _STACK_DEPLOYS},
    _check_compose_projects: {Stage.TRANSLATED: DeployMode.ONE_OFF, Stage.TRANSACTION: DeployMode.DEPLOY},
    _check_moved_paths: {Stage.TRANSLATED: _STACK_DEPLOYS | DeployMode.ONE_OFF},
    _check_env_files: {Stage.RECEIVED: _STACK_DEPLOYS, Stage.TRANSLATED: DeployMode.ONE_OFF},
}
