"""Reads and follows the runs of a job, which GET /services/{id} reports in JobStatus."""

from __future__ import annotations

from typing import Any

from cli.api.client import DaemonClient
from cli.api.clock import PollTimer
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.escape import echo, escape_control_chars
from cli.service.health import fetch_service_health
from cli.show.logs import stream_logs

JobRun = dict[str, Any]
POLL_INTERVAL = 0.2  # seconds
_STATES_WITHOUT_LOGS = (
    "new",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "rejected",
)


def job_runs(service: dict[str, Any]) -> list[JobRun]:
    """Return a job's runs, oldest first."""
    return (service.get("JobStatus") or {}).get("Runs") or []


def with_waiting_state(client: DaemonClient, service: dict[str, Any], run: JobRun) -> JobRun:
    """Return the run with the state "waiting" if none of its tasks has started. The API calls every active run "running"."""
    if run["State"] != "running":
        return run
    tasks = _fetch_run_tasks(client, service["ID"], run.get("Number", 0))
    if any(map(_has_started, tasks)):
        return run
    reasons = (health.reason for _, health in fetch_service_health(client, id=[service["ID"]]) if not health.is_healthy)
    return run | {"State": "waiting", "Err": next(reasons, "")}


def _has_started(task: dict[str, Any]) -> bool:
    """A task that was replaced while it waited has the state "shutdown"."""
    return task["Status"]["State"] not in (*_STATES_WITHOUT_LOGS, "shutdown")


def follow_job_run(client: DaemonClient, service_id: str, number: int) -> int:
    """Print a run's logs until it finishes, and return its exit code. Raises CliError if there is no exit code."""
    printed: set[str] = set()
    obstacle = ""
    timer = PollTimer(client.clock, POLL_INTERVAL)
    while True:
        service = client.get(object_path("services", service_id))
        run = next((run for run in job_runs(service) if run.get("Number", 0) == number), None)
        for task in _fetch_run_tasks(client, service_id, number):
            if task["ID"] not in printed and task["Status"]["State"] not in _STATES_WITHOUT_LOGS:
                printed.add(task["ID"])
                _print_task_logs(client, task)
        if run is None:
            raise CliError(f"run {number} is no longer in the job's history")
        if run["State"] != "running":
            return _run_exit_code(run)
        for _, health in fetch_service_health(client, id=[service["ID"]]):
            if (health.state == "troubled" or health.awaits_approval) and health.reason != obstacle:
                obstacle = health.reason
                echo(f"run {number} is blocked: {escape_control_chars(obstacle)}", err=True)
        timer.sleep()


def _fetch_run_tasks(client: DaemonClient, service_id: str, number: int) -> list[dict[str, Any]]:
    tasks = client.get("/tasks", filters={"service": [service_id]})
    run_tasks = [task for task in tasks if (task.get("JobIteration") or {}).get("Index") == number]
    return sorted(run_tasks, key=lambda task: task["CreatedAt"])


def _print_task_logs(client: DaemonClient, task: dict[str, Any]) -> None:
    tty = bool((task["Spec"].get("ContainerSpec") or {}).get("TTY"))
    query = {"follow": True, "stdout": True, "stderr": True}
    stream_logs(client, object_path("tasks", task["ID"], "logs"), query, None, details=False, tty=tty)


def _run_exit_code(run: JobRun) -> int:
    if run["State"] == "complete":
        return 0
    if code := run.get("ExitCode", 0):
        return int(code)
    raise CliError(f"run {run['Number']} {run['State']}: {escape_control_chars(run.get('Err') or 'unknown reason')}")
