"""The top-level `jobs` become scheduled services, or services that only `compose run` gets."""

from pathlib import Path

import pytest

from common.compose.errors import ComposeError
from common.compose.project import translate_project
from common.composefile.jobs import list_jobs_to_run
from common.composefile.load import MergedComposeFiles, load_compose
from common.composefile.normalize import apply_profiles, normalize_project
from common.errors import InvalidArgument

MANUAL = "image: x, triggers: {manual: true}"


def load(directory: Path, jobs: str, rest: str = "services: {db: {image: db}}") -> MergedComposeFiles:
    (directory / "compose.yaml").write_text(f"{rest}\njobs: {{{jobs}}}")
    return load_compose([str(directory / "compose.yaml")], {}, compose_mode=True, name="shop")


@pytest.mark.parametrize(
    ("schedule", "expected"),
    [
        ("'0 3 * * *'", {"Cron": "0 3 * * *"}),
        (
            "{cron: '@daily', timezone: Asia/Tokyo, missed_fires: skip}",
            {"Cron": "@daily", "Timezone": "Asia/Tokyo", "StartDeadline": 60 * 10**9},
        ),
    ],
)
def test_only_scheduled_jobs_are_deployed(tmp_path: Path, schedule: str, expected: dict[str, object]) -> None:
    compose = load(tmp_path, f"seed: {{{MANUAL}}}, report: {{image: x, triggers: {{schedule: [{schedule}]}}}}")
    enabled, _ = apply_profiles(compose, "*")
    specs = translate_project("shop", normalize_project(enabled)).services
    assert specs.keys() == {"db", "report"}
    assert specs["report"]["Schedule"] == {**expected, "Overlap": "forbid"}


def test_jobs_are_extended_included_and_merged_like_services(tmp_path: Path) -> None:
    (tmp_path / "sub").mkdir()
    (tmp_path / "sub/jobs.yaml").write_text(f"jobs: {{seed: {{{MANUAL}, env_file: a.env, environment: [A=1]}}}}")
    jobs = (
        f"seed: {{environment: {{B: '2'}}}}, base: {{{MANUAL}, command: [a]}}, other: {{extends: base, command: [b]}}"
    )
    compose = load(tmp_path, jobs, "include: [sub/jobs.yaml]")
    assert compose.jobs["seed"].service == {
        "image": "x",
        "env_file": "./sub/a.env",
        "environment": {"A": "1", "B": "2"},
    }
    assert compose.jobs["other"].service == {"image": "x", "command": ["b"]}


def test_error_in_a_job_has_its_path_and_line(tmp_path: Path) -> None:
    compose = load(tmp_path, f"seed: {{{MANUAL}, mem_limit: much}}").with_manual_jobs(["seed"])
    [error] = translate_project("shop", normalize_project(compose)).errors
    assert "line 2: jobs.seed.mem_limit: " in compose.format_error(error)


def test_required_jobs_run_first_and_once(tmp_path: Path) -> None:
    dependencies = {"a": "b, c, db", "b": "c", "c": "", "loop": "loop", "risky": "never"}
    jobs = [f"{name}: {{{MANUAL}, depends_on: [{others}]}}" for name, others in dependencies.items()]
    compose = load(tmp_path, ", ".join([*jobs, "never: {image: x, triggers: {manual: false}}"]))
    assert list_jobs_to_run(compose.jobs, "a", with_dependencies=True) == ["c", "b", "a"]
    assert list_jobs_to_run(compose.jobs, "risky", with_dependencies=False) == ["risky"]
    assert [*compose.jobs["a"].service["depends_on"]] == ["db"]
    for name, message in (("loop", "dependency cycle: loop → loop"), ("risky", "jobs.never.triggers.manual: ")):
        with pytest.raises(ComposeError, match=message):
            list_jobs_to_run(compose.jobs, name, with_dependencies=True)


@pytest.mark.parametrize(
    ("jobs", "message"),
    [
        ("a: {image: x}", "jobs.a.triggers: a job needs a trigger"),
        (f"db: {{{MANUAL}}}", "a service has the same name"),
        (f"other: {{{MANUAL}}}", "a service cannot depend on job other"),
        (f"a: {{{MANUAL}, restart: always}}", "jobs.a: unsupported key 'restart'"),
        ("a: {triggers: {schedule: ['@daily', '@hourly']}}", "a job has one schedule"),
        ("a: {triggers: {schedule: [{timezone: UTC}]}}", "cron is required"),
        ("a: {triggers: {schedule: [{cron: x, concurrency: queue}]}}", "runs do not queue up"),
        ("a: {triggers: {schedule: [{cron: x, missed_fires: all}]}}", "unknown policy 'all'"),
        (f"a: {{triggers: {{schedule: [x]}}, depends_on: [b]}}, b: {{{MANUAL}}}", "a schedule starts only its own job"),
    ],
)
def test_invalid_job_is_rejected(tmp_path: Path, jobs: str, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        load(tmp_path, jobs, "services: {db: {image: db, depends_on: [other]}}")


def test_stack_deploy_rejects_jobs(tmp_path: Path) -> None:
    load(tmp_path, f"seed: {{{MANUAL}}}")
    with pytest.raises(InvalidArgument, match="deploy the file with `shoal up`"):
        load_compose([str(tmp_path / "compose.yaml")], {})
