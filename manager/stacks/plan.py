"""What a deploy of a stack changes, as data: for those who ask before, and for those who are told after."""

from __future__ import annotations

from collections.abc import Sequence

from common.compose.faults import ComposeError
from common.errors import InvalidArgument
from common.model.base import Spec
from manager.stacks.fields import FieldChange


class PlanStep(Spec, frozen=True, kw_only=True):
    """What becomes of one object. `key`: where the compose file has it, "services.web"; `action`: create, update, remove or keep.

    `restarts`: how many running tasks are replaced, because of the fields in `why`; of a service that is kept, how many run again that had
    ended. `first`: so many of them are replaced before the others wait. `trouble`: why there is no node for some of the new tasks now.
    """

    kind: str
    name: str
    action: str
    key: str = ""
    fields: list[FieldChange] = []
    shown: list[FieldChange] = []
    restarts: int = 0
    first: int = 0
    why: list[str] = []
    trouble: str = ""


class Plan(Spec, frozen=True, kw_only=True, omit_defaults=False):
    """`revision`: the stack's after the deploy, which is the present one where nothing changes."""

    name: str
    revision: int
    changed: bool
    steps: list[PlanStep] = []
    notes: list[str] = []


class DeployRejected(InvalidArgument):
    """Everything that is wrong with a project."""

    def __init__(self, faults: Sequence[ComposeError]) -> None:
        super().__init__("\n".join(fault.message for fault in faults))
        self.errors = faults
