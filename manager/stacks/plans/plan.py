"""Describes what a stack deploy changes. A plan is the result of both a dry run and a deploy."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

import msgspec

from common.compose.errors import ComposeError
from common.errors import InvalidArgument
from common.model.base import Spec
from common.model.compose_import import ComposeImport
from common.model.registry import BaseImage
from manager.stacks.plans.spec_diff import FieldChange


class DeployPlanStep(Spec, frozen=True, kw_only=True):
    """The planned action for one object: create, update, remove or keep.

    `key` is the object's location in the compose file, such as "services.web". For an update, `restarts` counts the running tasks to
    replace, and `restart_causes` lists the fields responsible. For "keep", `restarts` counts the finished tasks that run again.
    `order` and `failure_action` describe how the tasks are replaced.
    """

    kind: str
    name: str
    action: str
    key: str = ""
    fields: list[FieldChange] = []
    display_fields: list[FieldChange] = msgspec.field(name="Shown", default_factory=list)
    restarts: int = 0
    order: str = ""
    order_reason: str = ""
    previous_order: str = ""  # set if the deploy changes the order
    failure_action: str = ""
    canary_tasks: int = msgspec.field(name="First", default=0)
    restart_causes: list[str] = msgspec.field(name="Why", default_factory=list)
    scheduling_error: str = msgspec.field(name="Trouble", default="")


class PlannedMove(Spec, frozen=True, kw_only=True):
    volume: str
    node: str


class ServiceBases(Spec, frozen=True, kw_only=True, omit_defaults=False):
    """Describes a service to its next build. `images` are its last build's bases.

    `may_have_run` means that it is deployed, or that its data may exist. `released_at` is when it got its image, or that build ran.
    """

    has_data: bool
    may_have_run: bool
    released_at: datetime
    images: list[BaseImage]


class DeployPlan(Spec, frozen=True, kw_only=True, omit_defaults=False):
    """The steps of a deploy. `revision` is the stack's revision after the deploy, even if nothing changes.

    `no_start` confirms the deployment's field of that name, because clients of 0.8.0 check that.
    `indirect_restarts` counts, by service name, the tasks that restart although their own definition is unchanged.
    """

    name: str
    revision: int
    changed: bool
    id: str | msgspec.UnsetType = msgspec.UNSET  # only in a dry run; see manager/stacks/deploys/plan_id.py
    steps: list[DeployPlanStep] = []
    notes: list[str] = []
    stops: list[str] = []  # see manager/stacks/deploys/stops.py
    no_start: bool = False
    moves: list[PlannedMove] = []
    indirect_restarts: dict[str, int] = {}
    restored_variables: list[str] | msgspec.UnsetType = msgspec.UNSET  # stored values that a rollback changes
    restored_revision: int | msgspec.UnsetType = msgspec.UNSET  # the revision whose values they get
    restored_values: list[str] | msgspec.UnsetType = msgspec.UNSET  # other variables and secrets that it changes
    compose_import: ComposeImport | msgspec.UnsetType = msgspec.field(name="Import", default=msgspec.UNSET)
    bases: dict[str, ServiceBases] | msgspec.UnsetType = msgspec.UNSET  # by service, if the deployment asks for them


def format_service_note(key: str, text: str) -> str:
    return f"service {key}: {text}"


class DeployRejected(InvalidArgument):
    """Reports all errors found in a project."""

    def __init__(self, errors: Sequence[ComposeError]) -> None:
        super().__init__("\n".join(error.message for error in errors))
        self.errors = errors
