"""Attaches to the temporary job that runs a one-off command, and removes it afterward."""

from __future__ import annotations

import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from cli.api.client import DaemonClient
from cli.api.clock import PollTimer
from cli.api.errors import EXIT_DAEMON, ApiError, CliError, ConnectError
from cli.api.urls import object_path
from cli.escape import echo
from cli.names.containers import task_container_id
from cli.run.session import ContainerAttachment, start_failure_exit_code
from cli.service.health import (
    fetch_service_health,
    read_task_reason,
)
from cli.service.progress import LIVE_STATES
from cli.stack.run.files import OneOffFiles
from cli.terminal.attached import AttachOptions
from common.reasons import UNHEALTHY_REASONS, Reason

POLL_INTERVAL = 0.5  # seconds
QUIET_PERIOD = 2.0  # seconds before the reason for a delay is reported


@contextmanager
def exiting_on_sigterm() -> Iterator[None]:
    """Make a SIGTERM that is not forwarded to the command unwind the stack, as SIGINT does."""
    previous = signal.signal(signal.SIGTERM, lambda signum, _: sys.exit(128 + signum))
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, previous)


@exiting_on_sigterm()
def run_attached_one_off(client: DaemonClient, job: str, streams: AttachOptions, files: OneOffFiles) -> int:
    """Return the command's exit code. Raises CliError if it cannot start, or if its files cannot be copied.

    An interrupt removes the job, which stops the command. If the connection or the output is lost, the command keeps running.
    """
    keeps_job = False
    try:
        container = task_container_id(wait_for_one_off_task(client, job, "starting"))
        files.upload(container)
        try:
            code = ContainerAttachment(client, container, streams).attach_and_claim()
        except ConnectError as error:
            keeps_job = True
            next_step = f"The command may still be running: check `shoal service logs {job}` before you repeat it"
            raise ConnectError(f"{error.message}\n{next_step}", error.exit_code) from None
        except (CliError, OSError):
            keeps_job = True
            raise
        if code is None:
            wait_for_one_off_task(client, job, "complete")  # raises the task's error
            return EXIT_DAEMON

        keeps_job = True  # it has the only copy of the files
        files.download(container)
        keeps_job = False
        return code
    except ApiError as error:
        if error.status == 404 and not client.get("/services", filters={"name": [job]}):
            raise CliError(f"the command was stopped because its job {job} was removed", EXIT_DAEMON) from None
        raise
    finally:
        if not keeps_job:
            with suppress(CliError):  # the managers remove it instead
                client.delete(object_path("services", job))


def wait_for_one_off_task(client: DaemonClient, job: str, *states: str) -> dict[str, Any]:
    """Return the job's task once it is in one of `states`, and report what delays it. Raises CliError if it ends otherwise."""
    timer = PollTimer(client.clock, POLL_INTERVAL)
    reported = ""
    while True:
        tasks = client.get("/tasks", filters={"service": [job]})
        for task in tasks:
            status = task["Status"]
            if status["State"] in states or (status["State"] == "failed" and "running" in states and _has_run(status)):
                return dict(task)
            if status["State"] not in LIVE_STATES:
                reason = status.get("Err") or f"its task is in state {status['State']}"
                raise CliError(f"cannot start the command: {reason}", start_failure_exit_code(reason.lower()))
            if "StopReason" in task and _has_no_successor(task, tasks):
                _check_node_is_not_lost(task["StopReason"])
        if timer.elapsed > QUIET_PERIOD:
            reported = _report_delay(client, job, reported)
        timer.sleep()


def _check_node_is_not_lost(reason: str) -> None:
    from common.model.stop_reason import StopReason, describe_stop_reason  # loads the whole object model

    if reason in (StopReason.NODE_DOWN, StopReason.NODE_REMOVED, StopReason.VOLUME_FAILOVER):
        cause = describe_stop_reason(reason)
        raise CliError(f"the command has no result because {cause}: check whether it ran", EXIT_DAEMON)


def _has_no_successor(task: dict[str, Any], tasks: list[dict[str, Any]]) -> bool:
    return all(other is task or "StopReason" in other for other in tasks)


def _has_run(status: dict[str, Any]) -> bool:
    return read_task_reason(status) in (Reason.NONZERO_EXIT, Reason.NODE_FAILED, *UNHEALTHY_REASONS)


def _report_delay(client: DaemonClient, job: str, reported: str) -> str:
    """Print why the job has not started unless that is `reported`, and return the reason. Raises CliError if it never will."""
    for _, health in fetch_service_health(client, name=[job]):
        if health.failure_reason:
            raise CliError(f"cannot start the command: {health.reason}", start_failure_exit_code(health.reason.lower()))
        if health.dependency_failed:
            raise CliError(f"cannot start the command: {health.reason}", EXIT_DAEMON)
        if health.reason and health.reason != reported:
            echo(f"{job}: {health.reason}", err=True)
        return health.reason
    raise CliError(f"cannot start the command: its job {job} was removed", EXIT_DAEMON)
