"""Checks that the GitHub Actions workflows and the Makefile agree. `make test-workflow` checks the workflows' syntax."""

import re
from pathlib import Path
from typing import Any

import yaml

REPOSITORY = Path(__file__).resolve().parents[2]


def list_prerequisites(target: str) -> set[str]:
    [line] = re.findall(rf"^{target}:(.*)", (REPOSITORY / "Makefile").read_text(), re.MULTILINE)
    return set(line.split())


def load_workflow(name: str) -> dict[str, Any]:
    """Keep every scalar as text, because YAML would read the key `on` as a boolean."""
    return yaml.load((REPOSITORY / ".github/workflows" / name).read_text(), yaml.BaseLoader)


def test_workflow_runs_the_targets_of_test_all() -> None:
    targets = (list_prerequisites("test-all") | list_prerequisites("test-remainder")) - {"test-remainder"}

    job = load_workflow("ci.yml")["jobs"]["test"]
    assert set(job["strategy"]["matrix"]["target"]) == targets


def test_scheduled_workflow_runs_the_targets_of_test_release() -> None:
    workflow = load_workflow("release-tests.yml")
    assert workflow["on"]["schedule"]

    job = workflow["jobs"]["test"]
    assert set(job["strategy"]["matrix"]["target"]) == list_prerequisites("test-release")
    assert job["container"]["options"] == load_workflow("ci.yml")["jobs"]["test"]["container"]["options"]


def test_release_requires_the_gate() -> None:
    jobs = load_workflow("ci.yml")["jobs"]

    assert {"test", "gate"} <= set(jobs["release"]["needs"])
    assert "if" not in jobs["release"]  # a condition could run it after a failure
    assert jobs["gate"]["steps"][-1] == {"run": "make test-gate"}
    assert jobs["gate"]["container"]["options"] == jobs["test"]["container"]["options"]


def test_scenarios_of_the_gate_exist() -> None:
    listing = (REPOSITORY / "tests/gate.txt").read_text()
    scenarios = re.findall(r"^(?!#)([^:\n]+)(?:::(\w+))?", listing, re.MULTILINE)

    assert scenarios
    for path, function in scenarios:
        source = (REPOSITORY / path).read_text()
        assert not function or f"def {function}(" in source, path
