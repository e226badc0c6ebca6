"""Tests converting build events to BuildKit vertices, statuses, logs and warnings."""

from datetime import UTC, datetime

from worker.builder.base import (
    BuildEvent,
    BuildPlanned,
    BuildStep,
    BuildWarning,
    StepCached,
    StepCompleted,
    StepFailed,
    StepOutput,
    StepStarted,
    TransferProgress,
)
from worker.builder.buildkit.messages import StatusResponse
from worker.builder.buildkit.progress import BuildStatusBuffer

_NOW = datetime(2026, 1, 1, tzinfo=UTC)
_FROM_STEP = BuildStep(id="sha256:1", text="FROM x", number=1, total=2, stage="base", stage_number=1, stage_total=2)
_RUN_STEP = BuildStep(
    id="sha256:2", text="RUN y", inputs=("sha256:1",), number=2, total=2, stage="base", stage_number=2, stage_total=2
)


async def _status_responses(*events: BuildEvent) -> list[StatusResponse]:
    buffer = BuildStatusBuffer()
    buffer.set_dockerfile("Dockerfile", "FROM x\nRUN y\n")
    for event in events:
        buffer(event)
    buffer.close()
    return [response async for response in buffer.follow()]


async def test_steps_are_reported_as_vertices() -> None:
    (response,) = await _status_responses(
        BuildPlanned((_FROM_STEP, _RUN_STEP)),
        StepStarted(_FROM_STEP, _NOW),
        StepCached(_FROM_STEP),
        StepCompleted(_FROM_STEP, _NOW),
        StepStarted(_RUN_STEP, _NOW),
        StepFailed(_RUN_STEP, _NOW, "no", 1),
    )
    from_vertex, run_vertex = response.vertexes
    assert (from_vertex.name, from_vertex.cached, from_vertex.started, from_vertex.completed, from_vertex.error) == (
        "[base 1/2] FROM x",
        True,
        _NOW,
        _NOW,
        "",
    )
    assert (run_vertex.inputs, run_vertex.cached, run_vertex.completed, run_vertex.error) == (
        ("sha256:1",),
        False,
        _NOW,
        "no",
    )


async def test_transfers_complete_with_their_step() -> None:
    (response,) = await _status_responses(
        StepStarted(_FROM_STEP, _NOW),
        TransferProgress(_FROM_STEP, "abc", "Downloading", 3, 9),
        StepCompleted(_FROM_STEP, _NOW),
    )
    (transfer,) = response.statuses
    assert (transfer.id, transfer.vertex, transfer.current, transfer.total, transfer.completed) == (
        "downloading abc",
        "sha256:1",
        3,
        9,
        _NOW,
    )


async def test_output_is_complete_and_in_order() -> None:
    chunks = [b"%07d\n" % n for n in range(20_000)]
    responses = await _status_responses(*(StepOutput(_RUN_STEP, 1, chunk) for chunk in chunks))
    assert b"".join(log.msg for response in responses for log in response.logs) == b"".join(chunks)


async def test_long_output_is_clipped_to_head_and_tail() -> None:
    chunks = [StepOutput(_RUN_STEP, 1, b"%07d\n" % n * 1000) for n in range(5000)]
    responses = await _status_responses(*chunks, StepFailed(_RUN_STEP, _NOW, "it failed", 1))
    output = b"".join(log.msg for response in responses for log in response.logs)
    assert len(output) < 3 << 20
    assert output.startswith(b"0000000\n")
    assert output.endswith(b"0004999\n")
    assert b"\n[output clipped]\n" in output


async def test_warnings_point_into_the_dockerfile() -> None:
    (response,) = await _status_responses(StepStarted(_FROM_STEP, _NOW), BuildWarning("odd", 2))
    (warning,) = response.warnings
    assert (warning.short, warning.ranges[0].start.line, warning.vertex) == (b"odd", 2, "sha256:1")
    assert warning.info is not None
    assert warning.info.filename == "Dockerfile"
