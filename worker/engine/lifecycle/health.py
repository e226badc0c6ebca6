"""Health checks: probes by exec, their results, and the states starting, healthy and unhealthy with their events."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from common import ids
from common.errors import NotFound, ShoalError
from common.model.shared import HealthConfig
from worker.engine.container.container import Container
from worker.engine.container.parts import ContainerDeps
from worker.engine.container.record import ContainerState, Health, HealthResult
from worker.engine.spec.healthconfig import healthcheck_retries, healthcheck_seconds, is_healthcheck_enabled
from worker.runtime.base import ExecHandle, ExecSpec

_MAX_OUTPUT_BYTES = 4096  # bytes of a probe's output that are kept
_MAX_RESULTS = 5  # results
_DEFAULT_SHELL = ["/bin/sh", "-c"]


def initial_health(container: Container) -> Health | None:
    """Of a new run; None where the container has no check."""
    return Health() if is_healthcheck_enabled(container.config.healthcheck) else None


async def watch_health(parts: ContainerDeps, container: Container) -> None:
    """Probe until the present run is over."""
    check = container.config.healthcheck
    assert check is not None
    ended, clock = container.ended.next_occurrence(), asyncio.get_running_loop().time
    began = clock() - _uptime(container.state)  # the time of day says that once only: it may be set
    while True:
        await asyncio.wait({ended}, timeout=next_probe_delay(container.state.health, check, clock() - began))
        if ended.done():
            return
        if container.paused:
            continue
        asked, passed = clock(), clock() - began
        try:
            result = await _probe(parts, container, check)
        except NotFound:  # it ends just now
            return
        if result.exit_code and container.frozen_until > asked:
            continue  # it could not answer in time
        if container.active and container.state.health is not None and not ended.done():
            _update_health(parts, container, apply_probe_result(container.state, result, check, passed))


def _uptime(state: ContainerState) -> float:
    """Seconds since its start."""
    return max(0.0, (datetime.now(UTC) - state.started_at).total_seconds()) if state.started_at else 0.0


def next_probe_delay(health: Health | None, check: HealthConfig, passed: float) -> float:
    """Seconds until the next probe, `passed` seconds after the start. A long start interval ends with the start period."""
    interval, left = healthcheck_seconds(check, "interval"), healthcheck_seconds(check, "start_period") - passed
    if left > 0 and health is not None and health.status == "starting":
        return min(healthcheck_seconds(check, "start_interval"), left + interval)
    return interval


def _update_health(parts: ContainerDeps, container: Container, health: Health) -> None:
    before = container.state.health
    container.record_health(health)
    if before is None or before.status != health.status:
        parts.publish_event(container, f"health_status: {health.status}")


def apply_probe_result(state: ContainerState, result: HealthResult, check: HealthConfig, passed: float) -> Health:
    """The health with one more result, of a probe that began `passed` seconds after the start, by Docker's rules: failures before the
    start period is over do not count."""
    health = state.health or Health()
    log = (*health.log, result)[-_MAX_RESULTS:]
    said = health.said if state.manually_stopped else result.output
    if result.exit_code == 0:
        return Health(status="healthy", failing_streak=0, log=log, said=said)
    excused = health.status == "starting" and passed < healthcheck_seconds(check, "start_period")
    streak = health.failing_streak + (not excused)
    status = "unhealthy" if not excused and streak >= healthcheck_retries(check) else health.status
    return Health(status=status, failing_streak=streak, log=log, said=said)


async def _probe(parts: ContainerDeps, container: Container, check: HealthConfig) -> HealthResult:
    """Raises NotFound where the container is gone."""
    start = datetime.now(UTC)
    try:
        spec = ExecSpec(id=ids.hex_id(), process=_probe_process(container, check))
        code, output = await _exec_probe(parts, container, spec, healthcheck_seconds(check, "timeout"))
    except NotFound:
        raise
    except ShoalError as error:
        code, output = -1, error.message
    return HealthResult(start=start, end=datetime.now(UTC), exit_code=code, output=output)


def _probe_process(container: Container, check: HealthConfig) -> dict[str, Any]:
    """The container's own process with another command line: same user, environment and capabilities."""
    process: dict[str, Any] = json.loads((container.bundle / "config.json").read_bytes())["process"]
    kind, *words = check.test
    arguments = words if kind == "CMD" else [*(container.config.shell or _DEFAULT_SHELL), *words]
    return process | {"args": arguments, "terminal": False}


async def _exec_probe(parts: ContainerDeps, container: Container, spec: ExecSpec, timeout: float) -> tuple[int, str]:
    """The exit code and the output; with the events of any exec, as Docker has them for its probes."""
    about, command = {"execID": spec.id}, " ".join(spec.process["args"])
    parts.publish_event(container, f"exec_create: {command}", about)
    handle = await parts.runtime.exec(container.id, spec)
    parts.publish_event(container, f"exec_start: {command}", about)
    output = bytearray()
    try:
        async with asyncio.timeout(timeout):
            await _collect_output(handle, output)
            ended = code = await handle.wait()
    except TimeoutError:
        with suppress(ProcessLookupError):
            os.kill(handle.pid, signal.SIGKILL)
        ended, code = await handle.wait(), -1
        output[:0] = f"Health check exceeded timeout ({_format_duration(timeout)}){': ' if output else ''}".encode()
    finally:
        handle.streams.close()
    parts.publish_event(container, "exec_die", about | {"exitCode": str(ended)})
    return code, output.decode(errors="replace")


def _format_duration(seconds: float) -> str:
    """A duration as users write it: 50ms, 1.5s, 2m0s."""
    if seconds < 1:
        return f"{seconds * 1000:g}ms"
    minutes, rest = divmod(seconds, 60)
    return f"{minutes:.0f}m{rest:g}s" if minutes else f"{rest:g}s"


async def _collect_output(handle: ExecHandle, output: bytearray) -> None:
    """Read to the end, keep the beginning."""
    while (chunk := await handle.streams.read()) is not None:
        output += chunk[1][: max(0, _MAX_OUTPUT_BYTES - len(output))]
