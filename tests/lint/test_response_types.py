"""Checks that the client declares the type of each response of Shoal's API, and that the checks reject unsafe reads."""

import ast
from pathlib import Path

import pytest
from mypy.modulefinder import BuildSource
from mypy.options import Options

from tests.lint.response_reads import check_types
from tests.lint.response_requests import find_undeclared_responses

REPOSITORY = Path(__file__).resolve().parents[2]

READS = """
from typing import Any
from common.responses.volumes import ClusterVolumeJson

def untyped(volume: dict[str, Any] | Any) -> None: ...

def drain(volumes: list[ClusterVolumeJson], volume: ClusterVolumeJson) -> None:
    any(each["Moving"] for each in volumes if each["Home"] == "a")  # key "Moving" may be missing
    any(each.get("Moving") for each in volumes if each["Home"] == "a")
    f"{volume['Closed']}"  # key "Closed" may be missing
    sorted(volumes, key=lambda each: each["Size"])  # key "Size" may be missing
    volume.get("Moves")  # key "Moves" is not declared
    volume["Name"].upper()
    volume["Note"] = "assigning is safe"
    untyped(volume)  # a response is passed to parameter "volume" as Any
"""

PATHS = """
PREFIX = "/shoal/v1/cluster"
CHECKUP = "/shoal/v1/checkup"
def stack_path(name) -> str:
    return f"{PREFIX}/stacks/{name}"
"""

REQUESTS = """
from cli import paths
from cli.paths import PREFIX, stack_path

def command(client):
    client.get("/shoal/v1/address")["Host"]  # undeclared
    volumes = client.get(f"{PREFIX}/volumes")  # undeclared
    stack: dict[str, Any] = client.get(stack_path("shop"))  # undeclared
    path = stack_path("shop") + "/builds"
    print(client.get(path))  # undeclared
    with client.stream("GET", PREFIX + "/usage") as response:
        samples = response.iter_json()  # undeclared
    report = client.post(paths.CHECKUP)  # undeclared
    fetch(client, PREFIX)
    typed: list[ClusterVolumeJson] = client.get(f"{PREFIX}/volumes")
    client.delete(path)
    services = client.get("/services")

def fetch(client, target) -> Any:
    return client.get(target)  # undeclared
"""


@pytest.fixture(scope="module")
def client_sources() -> dict[str, str]:
    """Return the text of cli/, and of the modules in common/ that define paths or use response types."""
    texts = {
        file.relative_to(REPOSITORY).as_posix(): file.read_text()
        for package in ("cli", "common")
        for file in (REPOSITORY / package).rglob("*.py")
    }
    return {
        path: text
        for path, text in texts.items()
        if path.startswith("cli/") or "shoal/v1" in text or "common.responses" in text
    }


def list_comments(source: str) -> dict[int, str]:
    return {number: line.partition("  # ")[2] for number, line in enumerate(source.splitlines(), 1) if "  # " in line}


def test_check_rejects_reading_a_key_that_may_be_missing(tmp_path: Path) -> None:
    options = Options()
    options.mypy_path = [str(REPOSITORY)]
    options.cache_dir = str(tmp_path)
    problems = check_types([BuildSource("example.py", "cli.example", READS)], options)
    found = {int(line): text.strip() for _, line, text, *_ in (problem.split(":") for problem in problems)}
    assert found == list_comments(READS)


def test_check_rejects_a_response_without_a_declared_type() -> None:
    problems = find_undeclared_responses({"cli/paths.py": PATHS, "cli/example.py": REQUESTS})
    assert {int(problem.split(":")[1]) for problem in problems} == list_comments(REQUESTS).keys()


def test_client_declares_the_type_of_every_response(client_sources: dict[str, str]) -> None:
    assert find_undeclared_responses(client_sources) == []


def test_client_imports_response_types_only_for_type_checking(client_sources: dict[str, str]) -> None:
    importers = {
        path
        for path, text in client_sources.items()
        if "common.responses" in text and not path.startswith(("common/responses/", "common/api/"))
        for statement in ast.parse(text).body
        if isinstance(statement, ast.ImportFrom) and statement.module.startswith("common.responses")
    }
    assert importers == set()
