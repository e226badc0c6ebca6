"""Tests the progress output of the classic build endpoint."""

from datetime import UTC, datetime
from typing import Any

import msgspec

from worker.api.builds.buildstream import ClassicBuildFormatter
from worker.builder.base import (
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
from worker.builder.intermediate import IntermediateContainers

NOW = datetime(2024, 1, 1, tzinfo=UTC)


def step(number: int, text: str = "RUN x", *, runs: bool = False, after: BuildStep | None = None) -> BuildStep:
    inputs = (after.id,) if after else ()
    position = {"number": number, "total": 3, "stage_number": number, "stage_total": 3}
    return BuildStep(id=f"sha256:{text}{number}", text=text, runs_container=runs, inputs=inputs, **position)


class FakeContainers(IntermediateContainers):
    """Names each intermediate container after its step."""

    def container_id(self, step_id: str) -> str:
        return step_id.removeprefix("sha256:")


class RecordedStream:
    def __init__(self, *steps: BuildStep, succeeded: bool = False) -> None:
        self.messages: list[dict[str, Any]] = []
        self.emit = ClassicBuildFormatter(
            self.messages.append, FakeContainers(None, keep_succeeded=succeeded, keep_failed=True)
        )
        self.emit(BuildPlanned(steps))

    @property
    def text(self) -> str:
        return "".join(message.get("stream", "") for message in self.messages)


def test_retained_container_is_not_reported_as_removed() -> None:
    first = step(1, runs=True)
    stream = RecordedStream(first, succeeded=True)
    stream.emit(StepStarted(first, NOW))
    stream.emit(StepCompleted(first, NOW, "abc"))
    assert stream.text == "Step 1/3 : RUN x\n ---> Running in RUN x1\n ---> abc\n"


def test_run_step_reports_container_and_output() -> None:
    first = step(1, runs=True)
    stream = RecordedStream(first)
    stream.emit(StepStarted(first, NOW))
    assert stream.text == "Step 1/3 : RUN x\n"
    stream.emit(StepOutput(first, 1, "ö".encode()[:1]))
    stream.emit(StepOutput(first, 1, "ö".encode()[1:] + b"\n"))
    stream.emit(StepOutput(first, 2, b"bad\n"))
    stream.emit(StepCompleted(first, NOW, "abc"))
    assert stream.text == (
        "Step 1/3 : RUN x\n ---> Running in RUN x1\nö\n\x1b[91mbad\n\x1b[0m"
        " ---> Removed intermediate container RUN x1\n ---> abc\n"
    )


def test_a_cached_step_does_not_run() -> None:
    first = step(1, runs=True)
    stream = RecordedStream(first)
    for event in (StepStarted(first, NOW), StepCached(first), StepCompleted(first, NOW, "abc")):
        stream.emit(event)
    assert stream.text == "Step 1/3 : RUN x\n ---> Using cache\n ---> abc\n"


def test_parallel_steps_are_reported_in_order() -> None:
    first, second, third = (step(number, f"RUN {number}") for number in (1, 2, 3))
    stream = RecordedStream(first, second, third)
    for started in (third, first, second):
        stream.emit(StepStarted(started, NOW))
    stream.emit(StepCompleted(third, NOW, "c"))
    stream.emit(StepCompleted(second, NOW, "b"))
    assert stream.text == "Step 1/3 : RUN 1\n"
    stream.emit(StepCompleted(first, NOW, "a"))
    lines = [f"Step {n}/3 : RUN {n}\n ---> {result}\n" for n, result in ((1, "a"), (2, "b"), (3, "c"))]
    assert stream.text == "".join(lines)


def test_image_id_of_a_stage_is_reported_before_the_next_stage() -> None:
    first, second = step(1, "FROM a"), step(2, "FROM b")
    first = msgspec.structs.replace(first, stage_total=1)
    stream = RecordedStream(first, second)
    for event in (
        StepStarted(first, NOW),
        StepStarted(second, NOW),
        StepCompleted(first, NOW, "a"),
        StepCompleted(second, NOW, "b"),
    ):
        stream.emit(event)
    assert stream.text == "Step 1/3 : FROM a\n ---> a\n"
    stream.emit(StageSaved(first, "sha256:a"))
    assert stream.messages[2] == {"aux": {"ID": "sha256:a"}}
    assert stream.text.endswith("Step 2/3 : FROM b\n ---> b\n")


def test_output_of_failed_step_is_flushed_immediately() -> None:
    first, second = step(1, "RUN 1"), step(2, "RUN 2")
    stream = RecordedStream(first, second)
    stream.emit(StepStarted(first, NOW))
    stream.emit(StepStarted(second, NOW))
    stream.emit(StepOutput(second, 1, b"why\n"))
    assert "why" not in stream.text
    stream.emit(StepFailed(second, NOW, "no", 1))
    assert stream.text == "Step 1/3 : RUN 1\nStep 2/3 : RUN 2\nwhy\n"


def test_onbuild_triggers_are_reported_and_export_step_is_hidden() -> None:
    first = step(1, "FROM a")
    trigger, export = step(0, "RUN trigger", after=first), step(0, "exporting to image", after=first)
    stream = RecordedStream(first)
    for event in (
        StepStarted(first, NOW),
        StepCompleted(first, NOW, "a"),
        StepStarted(trigger, NOW),
        StepCompleted(trigger, NOW, "t"),
    ):
        stream.emit(event)
    stream.emit(StepStarted(export, NOW))
    stream.emit(StepCompleted(export, NOW, "e"))
    assert stream.text == "Step 1/3 : FROM a\n ---> a\n# Executing a build trigger : RUN trigger\n ---> t\n"


def test_transfers_and_warnings_are_forwarded() -> None:
    first = step(1)
    stream = RecordedStream(first)
    message: dict[str, object] = {"status": "Downloading", "id": "x"}
    stream.emit(TransferProgress(first, name="x", status="Downloading", message=message))
    stream.emit(BuildWarning("odd"))
    assert stream.messages == [message, {"stream": "[Warning] odd\n"}]
