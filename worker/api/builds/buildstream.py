"""Formats build events for clients: as classic builder output ("Step 1/5 : FROM busybox"), BuildKit traces or raw events.

Classic output lists steps in Dockerfile order, even if they ran in parallel.
"""

from __future__ import annotations

import base64
import codecs
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from common.text.image_reference import parse_reference
from worker.builder.base import (
    BaseChosen,
    BuildEvent,
    BuildPlanned,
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
from worker.images.distribution.progress import TransferProgressReporter

if TYPE_CHECKING:
    from worker.builder.buildkit.progress import BuildStatusBuffer
    from worker.builder.intermediate import IntermediateContainers

Message = dict[str, Any]
_MAX_PENDING_TRACES = 100  # beyond this, only the latest state of each step is kept
_RED, _RESET = "\x1b[91m", "\x1b[0m"


class ClassicBuildFormatter:
    """Formats events as classic builder output. Messages go to `emit` immediately, or are buffered until earlier steps finish."""

    def __init__(self, emit: Callable[[Message], None], intermediates: IntermediateContainers) -> None:
        self._emit = emit
        self._intermediate_containers = intermediates
        self._current_step = 1
        self._buffered: dict[int, list[Message]] = {}
        self._finished_steps: set[int] = set()
        self._step_numbers: dict[str, int] = {}  # step id → number of the step it is reported under
        self._decoders: dict[tuple[str, int], codecs.IncrementalDecoder] = {}
        self._unannounced_runs: set[str] = set()  # steps whose "Running in" line is still due
        self._announced_runs: set[str] = set()

    def __call__(self, event: BuildEvent) -> None:
        if isinstance(event, BuildPlanned):
            self._step_numbers = {step.id: step.number for step in event.steps}
        elif isinstance(event, BuildWarning):
            self._emit({"stream": f"[Warning] {event.message}\n"})
        elif not isinstance(event, BaseChosen) and self._step_number(event.step):
            self._handle_step_event(event)

    def report_result(self, image: str, tags: Sequence[str]) -> None:
        _emit_result(self._emit, image, tags)

    def _step_number(self, step: BuildStep) -> int:
        """Return the step number to display, or 0 for the hidden export step. Unplanned steps use their first input's number."""
        if step.id not in self._step_numbers and step.text != "exporting to image":
            self._step_numbers[step.id] = self._step_numbers.get(step.inputs[0], 0) if step.inputs else 0
        return self._step_numbers.get(step.id, 0)

    def _handle_step_event(
        self, event: StepStarted | StepCached | StepOutput | TransferProgress | StepCompleted | StageSaved | StepFailed
    ) -> None:
        step = event.step
        if isinstance(event, StepStarted):
            self._report_step_header(step)
        elif isinstance(event, StepCached):
            self._unannounced_runs.discard(step.id)
            self._emit_in_order(step, {"stream": " ---> Using cache\n"})
        elif isinstance(event, StepOutput):
            self._report_output(event)
        elif isinstance(event, TransferProgress):
            self._emit_in_order(step, dict(event.message))
        elif isinstance(event, StageSaved):
            if event.id:
                self._emit_in_order(step, {"aux": {"ID": event.id}})
            else:  # an unneeded stage failed, so its other steps never run
                self._finished_steps.update(range(step.number - step.stage_total + 1, step.number))
            self._advance(step)
        else:
            self._report_step_result(event)

    def _report_step_header(self, step: BuildStep) -> None:
        if step.number:
            self._emit_in_order(step, {"stream": f"Step {step.number}/{step.total} : {step.text}\n"})
        else:
            self._emit_in_order(step, {"stream": f"# Executing a build trigger : {step.text}\n"})
        if step.runs_container:
            self._unannounced_runs.add(step.id)

    def _report_output(self, event: StepOutput) -> None:
        self._announce_run(event.step)
        key = (event.step.id, event.stream)
        if key not in self._decoders:
            self._decoders[key] = codecs.getincrementaldecoder("utf-8")("replace")
        if text := self._decoders[key].decode(event.data):
            self._emit_in_order(event.step, {"stream": text if event.stream == 1 else f"{_RED}{text}{_RESET}"})

    def _announce_run(self, step: BuildStep) -> None:
        if step.id in self._unannounced_runs:
            self._unannounced_runs.discard(step.id)
            self._announced_runs.add(step.id)
            self._emit_in_order(
                step, {"stream": f" ---> Running in {self._intermediate_containers.container_id(step.id)[:12]}\n"}
            )

    def _report_step_result(self, event: StepCompleted | StepFailed) -> None:
        step = event.step
        self._announce_run(step)
        if (
            isinstance(event, StepCompleted)
            and step.id in self._announced_runs
            and not self._intermediate_containers.keep_succeeded
        ):
            self._emit_in_order(
                step,
                {
                    "stream": f" ---> Removed intermediate container {self._intermediate_containers.container_id(step.id)[:12]}\n"
                },
            )
        if isinstance(event, StepCompleted):
            self._emit_in_order(step, {"stream": f" ---> {event.result}\n"})
        if not self._is_last_of_stage(step):
            self._advance(step)
        if isinstance(event, StepFailed):
            for number in sorted(self._buffered):
                if number <= self._step_numbers[step.id]:
                    self._flush(number)

    def _is_last_of_stage(self, step: BuildStep) -> bool:
        """Return whether the step ends an intermediate stage. That stage's image id is reported before the next stage."""
        return step.stage_number == step.stage_total and 0 < step.number < step.total

    def _advance(self, step: BuildStep) -> None:
        """Mark a step as finished and flush the output of the steps that follow it."""
        if step.number:
            self._finished_steps.add(step.number)
        while self._current_step in self._finished_steps:
            self._current_step += 1
            self._flush(self._current_step)

    def _emit_in_order(self, step: BuildStep, message: Message) -> None:
        number = self._step_numbers[step.id]
        if number <= self._current_step:
            self._emit(message)
        else:
            self._buffered.setdefault(number, []).append(message)

    def _flush(self, number: int) -> None:
        for message in self._buffered.pop(number, ()):
            self._emit(message)


class BuildKitTraceFormatter:
    """Formats events as BuildKit trace messages, using `trace` to track the state of each step."""

    def __init__(self, trace: BuildStatusBuffer, progress: TransferProgressReporter, *, quiet: bool) -> None:
        self._trace_state = trace
        self._progress = progress
        self._quiet = quiet

    def __call__(self, event: BuildEvent) -> None:
        self._trace_state(event)
        if self._progress.pending_count < _MAX_PENDING_TRACES or isinstance(event, StepFailed):
            self._flush()

    def report_result(self, image: str, _: Sequence[str]) -> None:
        self._flush()
        self._progress.put({"id": "moby.image.id", "aux": {"ID": image}})

    def _flush(self) -> None:
        from worker.builder.buildkit.protobuf import encode_protobuf

        while not self._quiet and (response := self._trace_state.pop_updates()) is not None:
            self._progress.put(
                {"id": "moby.buildkit.trace", "aux": base64.b64encode(encode_protobuf(response)).decode()}
            )


class RawBuildEventFormatter:
    """Sends raw events (worker/builder/base.py), with the event name in "type" and output in base64."""

    def __init__(self, emit: Callable[[Message], None]) -> None:
        self._emit = emit

    def __call__(self, event: BuildEvent) -> None:
        self._emit(msgspec.to_builtins(event))

    def report_result(self, image: str, tags: Sequence[str]) -> None:
        _emit_result(self._emit, image, tags)


def _emit_result(emit: Callable[[Message], None], image: str, tags: Sequence[str]) -> None:
    emit({"aux": {"ID": image}})
    emit({"stream": f"Successfully built {image.removeprefix('sha256:')[:12]}\n"})
    for name in tags:
        emit({"stream": f"Successfully tagged {parse_reference(name).with_default_tag().familiar_reference}\n"})
