"""Tests scheduled and on-demand job runs with real containers, logs and exit codes."""

from typing import Any

from tests.harness.services import Services
from tests.harness.wait import until

LEAP_DAY_SCHEDULE = "0 0 29 2 *"


def job_runs(services: Services, name: str) -> list[dict[str, Any]]:
    runs = services.daemon.call_api(f"/services/{name}")["JobStatus"].get("Runs", [])
    assert isinstance(runs, list)
    return runs


def task_states(services: Services) -> list[str]:
    return [task["Status"]["State"] for task in services.tasks("job")]


def create_job(services: Services, *flags: str) -> None:
    result = services.daemon.shoal(
        "service", "create", "-d", "--no-resolve-image", "--name", "job", *flags, "busybox:latest", "echo", "job output"
    )
    assert result.returncode == 0, result.stderr


def test_scheduled_runs_start_and_keep_their_logs(services: Services) -> None:
    create_job(services, "--schedule", "*/2 * * * * *", "--overlap", "forbid")
    until(lambda: [run["State"] for run in job_runs(services, "job")].count("complete") >= 2, "two runs are complete")
    services.daemon.shoal("service", "update", "-d", "--schedule", LEAP_DAY_SCHEDULE, "job")
    until(lambda: all(run["State"] != "running" for run in job_runs(services, "job")), "no run is in progress")
    newest = next(run for run in reversed(job_runs(services, "job")) if run["State"] == "complete")
    result = services.daemon.shoal("service", "logs", "--raw", "--run", str(newest["Number"]), "job")
    assert (result.returncode, result.stdout) == (0, "job output\n")


def test_on_demand_run_returns_output_and_exit_code(services: Services) -> None:
    create_job(services, "--schedule", LEAP_DAY_SCHEDULE, "--timezone", "Europe/Berlin")
    assert services.daemon.shoal("service", "run", "job").stdout == "job output\n"
    result = services.daemon.shoal("service", "run", "job", "sh", "-c", "echo now; exit 3")
    assert (result.returncode, result.stdout) == (3, "now\n")
    history = services.daemon.shoal("service", "history", "--format", "{{.Run}} {{.State}} {{.ExitCode}}", "job")
    assert history.stdout == "2 failed 3\n1 complete 0\n"
    pretty = services.daemon.shoal("service", "inspect", "--pretty", "job").stdout
    assert f"{LEAP_DAY_SCHEDULE} (Europe/Berlin)" in pretty


def test_daemon_restart_neither_loses_nor_duplicates_run(services: Services) -> None:
    create_job(services, "--schedule", LEAP_DAY_SCHEDULE)
    assert services.daemon.shoal("service", "run", "-d", "job", "sleep", "1000").stdout == "1\n"
    until(lambda: task_states(services) == ["running"], "the run's task is running")
    before = [task["ID"] for task in services.tasks("job")]
    services.daemon.kill()
    services.daemon.start()
    until(lambda: task_states(services) == ["running"], "the task is still running")
    assert [task["ID"] for task in services.tasks("job")] == before
    assert [run["State"] for run in job_runs(services, "job")] == ["running"]
