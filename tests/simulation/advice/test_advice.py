"""Tests that the advice works with which `up` stops a valid project: for that deploy, and for the next commit in a new clone."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.simulation.advice.cluster_stops import CLUSTER_STOPS
from tests.simulation.advice.commit_stops import COMMIT_STOPS
from tests.simulation.advice.daemon import DaemonWithFiles
from tests.simulation.advice.data_stops import DATA_STOPS
from tests.simulation.advice.import_stops import IMPORT_STOPS
from tests.simulation.advice.service_stops import SERVICE_STOPS
from tests.simulation.advice.setting_stops import SETTING_STOPS
from tests.simulation.advice.stop import Remedy, Stop
from tests.simulation.advice.team import Team
from tests.simulation.sequences import virtual
from tests.simulation.variables.checkout import AnyProjectWorld

pytestmark = pytest.mark.long

STOPS = [*SETTING_STOPS, *DATA_STOPS, *SERVICE_STOPS, *IMPORT_STOPS, *CLUSTER_STOPS, *COMMIT_STOPS]
COMMAND_OR_SETTING = re.compile(r"(shoal|git|docker compose) |-|x-shoal")
COMMAND_NAME = re.compile(r"shoal (env|compose) \w+")  # mentioned without arguments
CASES = [
    pytest.param(stop, remedy, id=f"{stop.prepare.__name__}: {remedy.quote}")
    for stop in STOPS
    for remedy in stop.remedies
]

ROOT = Path(__file__).parents[3]
RELAYS = {"check.py"}  # it only passes on the stops of other modules
# Each error of these modules stops a valid project.
RAISING_MODULES = [
    "cli/stack/build/image_sources.py",
    "common/projectfiles/conflicts.py",
    "common/projectfiles/replaced.py",
    "manager/stacks/volumes/shared_volumes.py",
]


@pytest.fixture
def team(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Team]:
    monkeypatch.setattr(virtual, "World", AnyProjectWorld)
    monkeypatch.setattr(virtual, "SimulatedDaemon", DaemonWithFiles)
    with virtual.virtual_cluster() as cluster:
        yield Team(cluster, tmp_path, monkeypatch)


def read_advice(message: str, stop: Stop, remedy: Remedy) -> str:
    quoted = re.findall(r"`([^`]+)`", message)
    known = tuple(filter(None, (*(each.quote for each in stop.remedies), stop.also_quotes)))
    for text in quoted:
        if COMMAND_OR_SETTING.match(text) and not COMMAND_NAME.fullmatch(text):
            assert text.startswith(known), f"no remedy follows `{text}`"

    assert remedy.quote in message
    return next((text for text in quoted if text.startswith(remedy.quote)), remedy.quote)


def run_script(team: Team, remedy: Remedy) -> None:
    team.job.shoal(team.up)
    web = team.describe_web()
    assert remedy.has in web
    assert not remedy.lacks or remedy.lacks not in web


@pytest.mark.parametrize(("stop", "remedy"), CASES)
def test_advice_works_for_this_deploy_and_the_next_commit(team: Team, stop: Stop, remedy: Remedy) -> None:
    stop.prepare(team)
    message = team.fail()
    assert stop.says in message

    remedy.follow(team, read_advice(message, stop, remedy))
    run_script(team, remedy)
    deployed = team.describe_web()

    team.commit_release()
    team.start_job()
    run_script(team, remedy)
    assert team.inspect("release")["TaskTemplate"]["ContainerSpec"]["Image"] == "release:2"
    assert team.describe_web() == deployed


def is_stop(node: ast.AST, module: str) -> bool:
    match node:
        case ast.Raise():
            return module in RAISING_MODULES
        case ast.Attribute(value=ast.Name("Severity"), attr="STOP" | "ERROR"):
            return "/guard/" not in module  # whose causes count instead
        case ast.Call(func=ast.Name("Cause")):
            return "Severity.NOTE" not in ast.unparse(node)
    return False


def test_each_stop_in_the_source_has_a_row() -> None:
    """A module's strings must have as many of the rows' messages as it has stops."""
    checks = [path for path in (ROOT / "cli/stack/checks").rglob("*.py") if path.name not in RELAYS]
    paths = {*checks, *(ROOT / "common/projectfiles").glob("*.py"), *(ROOT / name for name in RAISING_MODULES)}
    counts = {}
    for path in paths:
        module = str(path.relative_to(ROOT))
        nodes = [*ast.walk(ast.parse(path.read_text()))]
        strings = "\n".join(str(node.value) for node in nodes if isinstance(node, ast.Constant))
        covered = {stop.says for stop in STOPS if stop.says in strings}
        counts[module] = (sum(is_stop(node, module) for node in nodes), len(covered))

    assert counts["cli/stack/checks/split_variables.py"] == (1, 1)
    assert [module for module, (stops, rows) in counts.items() if stops > rows] == []
