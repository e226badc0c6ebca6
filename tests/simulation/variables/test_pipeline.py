"""Tests that a deploy asks once, and is checked again if another one overtakes it."""

import shlex
from collections.abc import Callable
from unittest.mock import patch

import pytest

from cli.api.client import DaemonClient
from cli.stack import pipeline
from tests.harness.git_repository import GitRepository
from tests.simulation.sequences.builder import SimulatedBuilder
from tests.simulation.sequences.target import DURING_BUILD, Disturbance, Result
from tests.simulation.variables.checkout import STACK_PATH, Checkout

pytestmark = pytest.mark.long

UP = "up --no-start"
TAKEOVER = "belongs to another project"


def write(checkout: Checkout, release: int = 1, web: str = "", rest: str = "") -> None:
    dockerfile = f"FROM scratch\nLABEL image={release}\n"
    checkout.write({"compose.yaml": f"services: {{web: {{build: ., {web}}}}}\n{rest}", "Dockerfile": dockerfile})


def separate_repositories(*checkouts: Checkout) -> None:
    for checkout in checkouts:
        GitRepository(checkout.directory).git("remote", "add", "origin", f"https://git.test/{checkout.directory.name}")


def overtake(slow: Checkout, action: Callable[[], object], command: str = UP) -> Result:
    return slow.cluster.run_command(slow.directory, shlex.split(command), Disturbance(DURING_BUILD, action))


def release(checkout: Checkout) -> str:
    return checkout.container()["Image"][-1]


class Terminal:
    """Answers each question, and records the questions and the builds in their order."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, answer: str) -> None:
        self.events: list[str] = []
        self.questions: list[str] = []
        store_manifest = SimulatedBuilder._store_manifest

        def ask(question: str) -> str:
            self.events.append("question")
            self.questions.append(question)
            return answer

        async def push(*arguments: object) -> None:
            self.events.append("build")
            await store_manifest(*arguments)

        monkeypatch.setattr("cli.consent.is_interactive", lambda: True)
        monkeypatch.setattr("builtins.input", ask)
        monkeypatch.setattr(SimulatedBuilder, "_store_manifest", push)


@pytest.mark.parametrize("command", ["up -d", "compose create", "compose run --detach --service-ports web"])
def test_all_findings_share_one_question_before_the_build(
    laptop: Checkout, clone: Checkout, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    secrets = "secrets: {key: {file: key}}"
    laptop.write({"compose.yaml": f"services: {{other: {{image: app, secrets: [key]}}}}\n{secrets}", "key": "1"})
    laptop.shoal(UP)
    services = "web: {build: ., ports: ['3306:3306'], depends_on: [db]}, db: {image: db, secrets: [key], ports: [5432]}"
    write(clone)
    clone.write({"compose.yaml": f"services: {{{services}}}\n{secrets}", "key": "2"})

    monkeypatch.setattr(DaemonClient, "is_remote", True)
    terminal = Terminal(monkeypatch, "y")
    clone.shoal(command)
    assert terminal.events == ["question", "build"]
    for text in ("would replace secrets.key", "publishes PostgreSQL", "publishes MySQL"):
        assert text in terminal.questions[0]


def test_first_deploy_notices_another_first_deploy(
    laptop: Checkout, clone: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    separate_repositories(laptop, clone)
    write(laptop, 1)
    write(clone, 2)
    terminal = Terminal(monkeypatch, "n")
    assert overtake(laptop, lambda: clone.shoal(UP)).code == 1
    assert terminal.events == ["build", "build", "question"]
    assert TAKEOVER in terminal.questions[0]
    assert release(laptop) == "2"


def test_overtaken_deploy_neither_builds_nor_asks_again(
    laptop: Checkout, clone: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    separate_repositories(laptop, clone)
    write(clone, 1)
    clone.shoal(UP)
    write(laptop, 2)
    write(clone, 3)
    terminal = Terminal(monkeypatch, "y")
    assert overtake(laptop, lambda: clone.shoal(UP)).code == 0
    assert terminal.events == ["question", "build", "build"]
    assert (release(laptop), laptop.revision()) == ("2", 3)


def test_stack_that_was_removed_and_deployed_again_is_another_revision(laptop: Checkout, clone: Checkout) -> None:
    separate_repositories(laptop, clone)
    write(laptop, 1)
    laptop.shoal(UP)
    write(laptop, 2)
    write(clone, 3)
    result = overtake(laptop, lambda: (laptop.shoal("down"), clone.shoal(UP)))
    assert (result.code, result.output.count(TAKEOVER)) == (1, 1)


def test_overtaken_deploy_sends_the_files_that_it_first_read(laptop: Checkout) -> None:
    def deploy_edit() -> None:
        write(laptop, 2, "environment: [MODE=later]")
        laptop.shoal(UP)

    write(laptop, 1, "environment: [MODE=first]")
    assert overtake(laptop, deploy_edit).code == 0
    assert laptop.environment() == {"MODE": "first"}


def test_variables_that_were_applied_during_the_build_still_stop_it(laptop: Checkout) -> None:
    laptop.shoal("env set -p shop KEY=1")
    write(laptop, 1, "environment: [KEY]")
    laptop.shoal("up -d")
    write(laptop, 2, "environment: [KEY]")
    result = overtake(laptop, lambda: laptop.shoal("env set KEY=2 --apply"))
    assert result.code == 1
    assert "changed after the project was read (KEY)" in result.output
    assert laptop.environment() == {"KEY": "2"}


def test_deploy_gives_up_if_it_is_always_overtaken(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    write(laptop)
    monkeypatch.setattr(pipeline, "MAX_COMMIT_ATTEMPTS", 3)
    with patch("manager.stacks.deploys.deployed_variables.identify_revision", return_value="earlier") as identify:
        assert "has changed since this deploy was checked" in laptop.shoal(UP, 1)
    assert identify.call_count == 3
    assert laptop.cluster.get(STACK_PATH) is None


def test_deploy_is_not_checked_again_if_the_manager_names_no_revision(laptop: Checkout, clone: Checkout) -> None:
    write(laptop, 1)
    write(clone, 2)
    with patch("manager.stacks.deploys.deployed_variables.identify_revision", return_value=None):
        assert overtake(laptop, lambda: clone.shoal(UP)).code == 0
    assert release(laptop) == "1"
