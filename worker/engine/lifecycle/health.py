"""Runs health probes as execs, tracks the status (starting, healthy or unhealthy) and publishes its changes."""

from __future__ import annotations

import asyncio
import json
from datetime import UTC, datetime
from functools import partial
from typing import Any

from msgspec.structs import replace

from common import ids
from common.aio.duties import attempt_duty, defer_cancellation, duty_ledger, report_progress
from common.aio.supervise import describe_failure, run_with_restarts
from common.errors import NotFound, ShoalError
from common.model.duty import Duty
from common.model.shared import HealthConfig
from common.notation.units import duration_text
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.container.record import ContainerHealth, ContainerState, HealthProbeResult
from worker.engine.lifecycle.startup_probes import may_be_initializing_data, startup_probe_delay
from worker.engine.spec.health_config import healthcheck_retries, healthcheck_seconds, is_healthcheck_enabled
from worker.runtime.base import ExecSpec
from worker.runtime.execs import ExecProcess
from worker.runtime.start_errors import CommandStartFailed

_MAX_OUTPUT_BYTES = 4096
_MAX_RESULTS = 5
_FREEZE_CHECK_INTERVAL = 0.1  # seconds
_DEFAULT_SHELL = ["/bin/sh", "-c"]


def initial_health(container: Container) -> ContainerHealth | None:
    """Return the health of a new run, or None if the container has no health check."""
    return ContainerHealth() if is_healthcheck_enabled(container.config.healthcheck) else None


async def watch_health(deps: ContainerDeps, container: Container) -> None:
    """Probe the container until the current run ends."""
    subject = container.labels.get(TASK_LABEL) or container.name
    probe = partial(_probe_until_ended, deps, container, subject, container.ended.next_occurrence())
    try:
        await run_with_restarts(f"check health of {container.name}", probe)
    finally:
        duty_ledger().forget(Duty.HEALTH_PROBE, subject)


async def _probe_until_ended(
    deps: ContainerDeps, container: Container, subject: str, ended: asyncio.Future[Any]
) -> None:
    check = container.config.healthcheck
    assert check is not None
    clock = asyncio.get_running_loop().time
    started_at = clock() - _uptime(container.state)  # read the wall clock only once, because it can jump
    has_succeeded = container.state.health is not None and container.state.health.status == "healthy"
    due_at = clock() + next_probe_delay(container.state.health, check, clock() - started_at)
    while True:
        extra_at = clock() + startup_probe_delay(check, clock() - started_at)
        is_extra = container.record.has_startup_probes and not has_succeeded and extra_at < due_at
        await asyncio.wait({ended}, timeout=(extra_at if is_extra else due_at) - clock())
        if ended.done():
            return

        uptime = clock() - started_at
        try:
            async with attempt_duty(Duty.HEALTH_PROBE, subject):
                result = await _try_probe(deps, container, check, is_extra=is_extra)
        except NotFound:  # the container has just exited
            return
        except Exception as error:  # noqa: BLE001 (the next probe must run)
            _record_probe_error(container, describe_failure(error))
            result = None
        if result is not None and container.active and container.state.health is not None and not ended.done():
            _update_health(deps, container, apply_probe_result(container.state, result, check, uptime))
            has_succeeded |= result.exit_code == 0
        if has_succeeded or not is_extra:
            due_at = clock() + next_probe_delay(container.state.health, check, clock() - started_at)


async def _try_probe(
    deps: ContainerDeps, container: Container, check: HealthConfig, *, is_extra: bool
) -> HealthProbeResult | None:
    """Run a probe. Return None if it is skipped, or if its failure does not count. Raises the errors of `_probe`."""
    if is_extra and await may_be_initializing_data(container):
        return None
    if container.paused or container.suspended:
        return None
    probed_at = asyncio.get_running_loop().time()
    result = await _probe(deps, container, check)
    was_frozen = container.frozen_until > probed_at
    return None if result.exit_code and (is_extra or was_frozen) else result


def _record_probe_error(container: Container, error: str) -> None:
    """Add a probe that the daemon failed to run to the health log. It says nothing about the application, so the status stays."""
    health = container.state.health
    if health is not None and container.active:
        now = datetime.now(UTC)
        result = HealthProbeResult(start=now, end=now, exit_code=-1, output=f"failed to run the health check: {error}")
        container.record_health(replace(health, log=(*health.log, result)[-_MAX_RESULTS:]))


def _uptime(state: ContainerState) -> float:
    return max(0.0, (datetime.now(UTC) - state.started_at).total_seconds()) if state.started_at else 0.0


def next_probe_delay(health: ContainerHealth | None, check: HealthConfig, uptime: float) -> float:
    """Return the seconds until the next probe. The probe is never later than one `interval` after the start period ends."""
    interval, remaining = healthcheck_seconds(check, "interval"), healthcheck_seconds(check, "start_period") - uptime
    if remaining > 0 and health is not None and health.status == "starting":
        return min(healthcheck_seconds(check, "start_interval"), remaining + interval)
    return interval


def _update_health(deps: ContainerDeps, container: Container, health: ContainerHealth) -> None:
    previous = container.state.health
    container.record_health(health)
    if previous is None or previous.status != health.status:
        deps.publish_event(container, f"health_status: {health.status}")


def apply_probe_result(
    state: ContainerState, result: HealthProbeResult, check: HealthConfig, uptime: float
) -> ContainerHealth:
    """Return the health after a probe that began `uptime` seconds after the start.

    As in Docker, failures during the start period do not count while the status is still starting.
    """
    health = state.health or ContainerHealth()
    log = (*health.log, result)[-_MAX_RESULTS:]
    output = health.last_output if state.manually_stopped else result.output
    if result.exit_code == 0:
        return ContainerHealth(status="healthy", failing_streak=0, log=log, last_output=output)
    in_grace = health.status == "starting" and uptime < healthcheck_seconds(check, "start_period")
    streak = health.failing_streak + (not in_grace)
    status = "unhealthy" if not in_grace and streak >= healthcheck_retries(check) else health.status
    return ContainerHealth(status=status, failing_streak=streak, log=log, last_output=output)


async def _probe(deps: ContainerDeps, container: Container, check: HealthConfig) -> HealthProbeResult:
    """Run one probe. Raises NotFound if the runtime has deleted the container, and OSError or ShoalError if the host fails."""
    start = datetime.now(UTC)
    try:
        spec = ExecSpec(id=ids.random_hex_id(), process=_probe_process(container, check))
        code, output = await _exec_probe(deps, container, spec, healthcheck_seconds(check, "timeout"))
    except CommandStartFailed as error:
        code, output = -1, error.message
    return HealthProbeResult(start=start, end=datetime.now(UTC), exit_code=code, output=output)


def _probe_process(container: Container, check: HealthConfig) -> dict[str, Any]:
    """Return the container's OCI process with the probe's command, keeping its user, environment and capabilities."""
    process: dict[str, Any] = json.loads((container.bundle / "config.json").read_bytes())["process"]
    kind, *command = check.test
    arguments = command if kind == "CMD" else [*(container.config.shell or _DEFAULT_SHELL), *command]
    return process | {"args": arguments, "terminal": False}


async def _exec_probe(deps: ContainerDeps, container: Container, spec: ExecSpec, timeout: float) -> tuple[int, str]:
    """Run the probe and return its exit code and output. Publishes the usual exec events, as Docker does."""
    attributes, command = {"execID": spec.id}, " ".join(spec.process["args"])
    deps.publish_event(container, f"exec_create: {command}", attributes)
    handle = await deps.runtime.exec(container.id, spec)
    deps.publish_event(container, f"exec_start: {command}", attributes)
    output = bytearray()
    is_code_lost = False
    exited = asyncio.create_task(_collect_until_exit(handle, output))
    try:
        await _wait_for_probe(handle, exited, timeout)
        exit_code = code = exited.result()
        is_code_lost = not handle.has_exit_code
    except TimeoutError:
        exited.cancel()
        handle.kill()
        code = -1
        with defer_cancellation("a probe that timed out does not exit"):  # further probes would pile up behind it
            exit_code = await handle.wait()
        duration = duration_text(round(timeout * 10**9))
        output[:0] = f"Health check exceeded timeout ({duration}){': ' if output else ''}".encode()
    finally:
        exited.cancel()
        handle.streams.close()
    deps.publish_event(container, "exec_die", attributes | {"exitCode": str(exit_code)})
    if is_code_lost:
        raise ShoalError(f"conmon recorded no exit code: check the free space in {deps.settings.state}")
    return code, output.decode(errors="replace")


async def _wait_for_probe(handle: ExecProcess, exited: asyncio.Task[int], timeout: float) -> None:
    """Raise TimeoutError once the probe has run for `timeout` seconds. Time in a frozen container does not count."""
    remaining = timeout
    while remaining > 0:
        interval = min(timeout, _FREEZE_CHECK_INTERVAL)
        await asyncio.wait({exited}, timeout=interval)
        if exited.done():
            return
        report_progress()  # the check's own timeout applies
        if not handle.is_frozen():
            remaining -= interval
    raise TimeoutError


async def _collect_until_exit(handle: ExecProcess, output: bytearray) -> int:
    """Read the streams to EOF, keeping the start of the output, and return the exit code."""
    while (chunk := await handle.streams.read()) is not None:
        output += chunk[1][: max(0, _MAX_OUTPUT_BYTES - len(output))]
    return await handle.wait()
