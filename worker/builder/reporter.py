"""Derives a build's steps from its plan and reports progress events."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import Any

from common.errors import ShoalError
from common.model.registry import BaseImage
from worker.builder.base import (
    BaseChosen,
    BuildFailed,
    BuildPlanned,
    BuildProgressCallback,
    BuildStep,
    BuildWarning,
    StageSaved,
    StepCached,
    StepCompleted,
    StepFailed,
    StepOutput,
    StepStarted,
    TransferProgress,
)
from worker.builder.dockerfile import instructions as ins
from worker.builder.plan import BuildPlan, BuildStage, find_stage_number


class BuildStepReporter:
    """Reports the progress of one running step. `result` is sent when the step ends."""

    def __init__(self, step: BuildStep, progress: BuildProgressCallback) -> None:
        self.step = step
        self._progress = progress
        self.result = ""

    def report_cached(self) -> None:
        self._progress(StepCached(self.step))

    def report_output(self, stream: int, data: bytes) -> None:
        self._progress(StepOutput(self.step, stream, data))

    def report_transfer(self, message: dict[str, Any]) -> None:
        """Report one of Docker's progress messages."""
        detail = message.get("progressDetail") or {}
        self._progress(
            TransferProgress(
                self.step,
                name=str(message.get("id", "")),
                status=str(message.get("status", "")),
                current=int(detail.get("current", 0)),
                total=int(detail.get("total", 0)),
                message=message,
            )
        )


class BuildReporter:
    def __init__(self, plan: BuildPlan, progress: BuildProgressCallback) -> None:
        self._progress = progress
        self._steps = _plan_steps(plan)
        progress(BuildPlanned(tuple(self._steps.values())))

    def warn(self, message: str, line: int = 0) -> None:
        self._progress(BuildWarning(message, line))

    def report_base(self, image: BaseImage, newer_digest: str) -> None:
        self._progress(BaseChosen(image, newer_digest))

    def step_at(self, stage: BuildStage, position: int) -> BuildStep:
        """Return the step at `position` in a stage, where 0 is the FROM."""
        return self._steps[stage.number, position]

    def unplanned_step(self, text: str, *, after: BuildStep | None = None, runs_container: bool = False) -> BuildStep:
        """Create a step that is not in the plan, such as an ONBUILD trigger or the export."""
        inputs = (after.id,) if after else ()
        return BuildStep(id=_step_id(text, *inputs, "extra"), text=text, inputs=inputs, runs_container=runs_container)

    def add_stage(self, stage: BuildStage, after: BuildStep) -> None:
        """Add the steps of a stage that only an ONBUILD trigger needs."""
        for position, instr in enumerate((stage.from_instruction, *stage.instructions)):
            after = self._steps[stage.number, position] = BuildStep(
                id=_step_id(stage.number, position, instr.text, after.id),
                text=instr.text,
                inputs=(after.id,),
                stage=stage.label,
                stage_number=position + 1,
                stage_total=1 + len(stage.instructions),
                runs_container=isinstance(instr, ins.Run),
                line=instr.line,
            )

    def report_stage_image(self, stage: BuildStage, image: str) -> None:
        self._progress(StageSaved(self.last_step(stage), image))

    def last_step(self, stage: BuildStage) -> BuildStep:
        return self._steps[stage.number, len(stage.instructions)]

    @asynccontextmanager
    async def track_step(self, step: BuildStep) -> AsyncIterator[BuildStepReporter]:
        """Report the step's start, then its completion or failure. A canceled step reports nothing further."""
        self._progress(StepStarted(step, _now()))
        reporter = BuildStepReporter(step, self._progress)
        try:
            yield reporter
        except ShoalError as error:
            code = error.exit_code if isinstance(error, BuildFailed) else 0
            self._progress(StepFailed(step, _now(), error.message, code))
            raise
        self._progress(StepCompleted(step, _now(), reporter.result))


def _now() -> datetime:
    return datetime.now(UTC)


def _step_id(*parts: object) -> str:
    return "sha256:" + hashlib.sha256("\0".join(map(str, parts)).encode("utf-8", "surrogateescape")).hexdigest()


def _plan_steps(plan: BuildPlan) -> dict[tuple[int, int], BuildStep]:
    steps: dict[tuple[int, int], BuildStep] = {}
    total = sum(1 + len(stage.instructions) for stage in plan.stages)
    for stage in plan.stages:
        for position, instr in enumerate((stage.from_instruction, *stage.instructions)):
            previous = [steps[stage.number, position - 1].id] if position else []
            others = _input_stages(plan.stages, stage, instr)
            if not position and isinstance(stage.base, int):
                others.append(stage.base)
            inputs = (*previous, *(_last_step_id(steps, number) for number in others))
            steps[stage.number, position] = BuildStep(
                id=_step_id(stage.number, position, instr.text, *inputs),
                text=instr.text,
                inputs=inputs,
                number=len(steps) + 1,
                total=total,
                stage=stage.label if len(plan.stages) > 1 else "",
                stage_number=position + 1,
                stage_total=1 + len(stage.instructions),
                runs_container=isinstance(instr, ins.Run),
                line=instr.line,
            )
    return steps


def _input_stages(stages: Sequence[BuildStage], stage: BuildStage, instr: ins.Instruction) -> list[int]:
    names = [instr.origin] if isinstance(instr, ins.Copy) else []
    names += [mount.origin for mount in instr.mounts] if isinstance(instr, ins.Run) else []
    numbers = (find_stage_number(stages, name, stage.number) for name in names if name)
    return [number for number in numbers if number is not None and number in stage.dependencies]


def _last_step_id(steps: dict[tuple[int, int], BuildStep], stage: int) -> str:
    return steps[max(key for key in steps if key[0] == stage)].id
