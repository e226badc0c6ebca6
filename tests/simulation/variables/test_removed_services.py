"""Tests the services that a command would remove because it does not read their file or lacks their commit."""

import shutil
import sys

import pytest

from common.model import Service
from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

APPLICATION = """
services:
  web:
    image: app
    ports: ['3000:80']
    depends_on: {migrate: {condition: service_completed_successfully}, cache: {condition: service_started}}
  migrate: {image: migrate}
  cache: {image: app}
"""
ALL = {"web", "migrate", "cache"}
SHARING = "name: shop\nservices: {grafana: {image: app}, cache: {image: app}}"
CLASHING = "name: shop\nservices: {grafana: {image: app, ports: ['3000:80']}}"
ADVICE = "shoal stack strict on shop"


@pytest.fixture
def shop(laptop: Checkout) -> Checkout:
    laptop.write({"compose.yaml": APPLICATION, "sharing.yaml": SHARING, "clashing.yaml": CLASHING})
    run(laptop, "up -d")
    return laptop


@pytest.fixture
def strict_shop(shop: Checkout) -> Checkout:
    shop.shoal("stack strict on")
    return shop


def run(checkout: Checkout, command: str, code: int = 0) -> str:
    output = checkout.shoal(command, code)
    checkout.cluster.wait(15)
    return output


def started(checkout: Checkout) -> set[str]:
    services = checkout.cluster.world.view.all(Service)
    return {service.spec.name.removeprefix("shop_") for service in services if not service.stopped}


def answer_on_terminal(monkeypatch: pytest.MonkeyPatch, answer: str) -> list[str]:
    questions = []

    def reply(question: str) -> str:
        sys.stdout.write(question)
        questions.append(question)
        return answer

    monkeypatch.setattr("cli.stack.confirm.confirmation.is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", reply)
    return questions


@pytest.mark.parametrize(
    ("command", "remaining"),
    [
        ("up -d -f sharing.yaml", {"grafana", "cache"}),
        ("up -d -f clashing.yaml", {"grafana", "migrate", "cache"}),
        ("down -f sharing.yaml", set()),
        ("down -f sharing.yaml cache", {"migrate"}),
        ("compose -f sharing.yaml stop", set()),
    ],
)
def test_script_is_warned_and_goes_ahead(shop: Checkout, command: str, remaining: set[str]) -> None:
    output = run(shop, command)
    assert "web, which compose.yaml still declares" in output
    assert ADVICE in output
    assert started(shop) == remaining


@pytest.mark.parametrize(
    ("command", "remaining"),
    [
        ("up -d -f sharing.yaml", {*ALL, "grafana"}),
        ("up -d -f sharing.yaml --yes", {*ALL, "grafana"}),
        ("compose -f sharing.yaml create", ALL),
        ("down -f sharing.yaml", {"web", "migrate"}),
        ("down -v -f sharing.yaml", {"web", "migrate"}),
        ("down -f sharing.yaml cache", {"web", "migrate"}),
        ("compose -f sharing.yaml stop", {"web", "migrate"}),
        ("compose -f sharing.yaml kill", {"web", "migrate"}),
        ("compose -f sharing.yaml rm -sf", {"web", "migrate"}),
        ("up -d -f sharing.yaml --remove-orphans", {"grafana", "cache"}),
        ("up -d -f clashing.yaml --remove-orphans", {"grafana"}),
        ("down -f sharing.yaml --remove-orphans", set()),
    ],
)
def test_strict_stack_keeps_a_running_service_with_its_dependencies(
    strict_shop: Checkout, command: str, remaining: set[str]
) -> None:
    assert ADVICE not in run(strict_shop, command)
    assert started(strict_shop) == remaining


@pytest.mark.parametrize("verb", ["stop", "kill", "rm -sf", "down"])
def test_strict_stack_rejects_the_name_of_an_unread_files_service(strict_shop: Checkout, verb: str) -> None:
    assert "lack web, which compose.yaml still declares" in run(strict_shop, f"compose -f sharing.yaml {verb} web", 1)
    assert started(strict_shop) == ALL
    run(strict_shop, f"compose -p shop {verb} web")
    assert "web" not in started(strict_shop)


@pytest.mark.parametrize(("web", "is_kept"), [("{image: app}", True), ("{image: app, depends_on: [cache]}", False)])
def test_strict_down_takes_the_dependents_from_the_files(strict_shop: Checkout, web: str, is_kept: bool) -> None:
    strict_shop.write({"compose.yaml": f"services: {{web: {web}, cache: {{image: app}}}}"})
    run(strict_shop, "down cache")
    assert ("web" in started(strict_shop)) == is_kept


def test_port_clash_fails_in_a_strict_stack(strict_shop: Checkout) -> None:
    output = run(strict_shop, "up -d -f clashing.yaml", code=15)
    assert "Keeping web, which compose.yaml still declares" in output
    assert "3000" in output
    assert started(strict_shop) == ALL


def test_strict_plan_matches_the_deploy(strict_shop: Checkout) -> None:
    assert "- service" not in run(strict_shop, "plan -f sharing.yaml", code=2)


def test_kept_services_survive_later_deploys_and_a_rollback(strict_shop: Checkout) -> None:
    web = strict_shop.service()["ID"]
    for command in ("up -d -f sharing.yaml", "up -d -f sharing.yaml", "up -d", "up -d -f sharing.yaml"):
        run(strict_shop, command)
        assert started(strict_shop) == {*ALL, "grafana"}
    run(strict_shop, "rollback")
    assert strict_shop.service()["ID"] == web


def test_strict_stack_removes_stopped_services_and_orphans(strict_shop: Checkout) -> None:
    strict_shop.write({"compose.yaml": "services: {migrate: {image: migrate}, cache: {image: app}}"})
    run(strict_shop, "up -d -f sharing.yaml")
    assert {service.spec.name for service in strict_shop.cluster.world.view.all(Service)} == {
        "shop_grafana",
        "shop_cache",
    }


def test_second_project_without_a_clash_gets_no_finding(shop: Checkout) -> None:
    shop.write({"second.yaml": "name: shop\nservices: {grafana: {image: app}}"})
    assert "still declares" not in run(shop, "up -d -f second.yaml") + run(shop, "down -f second.yaml")
    assert started(shop) == ALL


@pytest.mark.parametrize("text", ["include: [parts/web.yaml]", "include: ['${PART:-parts/web.yaml}']", "services: ["])
def test_file_declares_what_it_includes_or_may_contain(strict_shop: Checkout, text: str) -> None:
    (strict_shop.directory / "parts").mkdir()
    strict_shop.write({"compose.yaml": text, "parts/web.yaml": APPLICATION})
    run(strict_shop, "up -d -f sharing.yaml")
    assert started(strict_shop) == {*ALL, "grafana"}


@pytest.mark.parametrize("command", ["up -d", "down"])
@pytest.mark.parametrize(("answer", "code", "is_kept"), [("y", 0, True), ("r", 0, False), ("", 1, True)])
def test_terminal_gets_one_question_that_names_the_services(
    shop: Checkout, monkeypatch: pytest.MonkeyPatch, command: str, answer: str, code: int, is_kept: bool
) -> None:
    questions = answer_on_terminal(monkeypatch, answer)
    run(shop, f"{command} -f sharing.yaml", code)
    (question,) = questions
    assert "was last deployed from" in question
    assert "This would remove migrate, web, which compose.yaml still declares" in question
    assert ("web" in started(shop)) == is_kept


def test_terminal_continues_and_keeps_the_services_by_default(shop: Checkout, monkeypatch: pytest.MonkeyPatch) -> None:
    shop.write({"second.yaml": "name: shop\nservices: {grafana: {image: app}}"})
    run(shop, "up -d -f second.yaml")
    shop.write({"second.yaml": SHARING})
    questions = answer_on_terminal(monkeypatch, "")
    run(shop, "up -d -f second.yaml")
    assert questions[0].endswith("[Y/r/n] ")
    assert started(shop) == {*ALL, "grafana"}


@pytest.mark.parametrize("is_strict", [True, False])
def test_followed_commit_keeps_the_services_of_an_unread_file_if_strict(laptop: Checkout, is_strict: bool) -> None:
    files = {"compose.yaml": APPLICATION, "sharing.yaml": SHARING}
    url = laptop.cluster.push("shop", files)
    laptop.shoal(f"stack strict {'on' if is_strict else 'off'} shop")
    laptop.shoal(f"stack follow -p shop {url}")
    run(laptop, "stack sync shop")

    laptop.shoal("env set -p shop COMPOSE_FILE=sharing.yaml")
    laptop.cluster.push("shop", {**files, "README": "switched"})
    run(laptop, "stack sync shop")
    assert "grafana" in started(laptop)
    assert ("web" in started(laptop)) == is_strict


@pytest.mark.parametrize("is_strict", [True, False])
def test_checkout_without_the_deployed_commit_keeps_its_services_if_strict(
    laptop: Checkout, clone: Checkout, is_strict: bool
) -> None:
    repository = GitRepository(laptop.directory)
    repository.commit({"compose.yaml": "name: shop\nservices: {web: {image: app}}"})
    shutil.rmtree(clone.directory)
    repository.git("clone", "-q", ".", str(clone.directory))
    repository.commit({"compose.yaml": "name: shop\nservices: {web: {image: app}, mailer: {image: app}}"})
    run(laptop, "up -d")
    if is_strict:
        laptop.shoal("stack strict on")

    output = run(clone, "up -d")
    assert "mailer, which a commit that this checkout lacks may have added" in output
    assert (ADVICE in output) != is_strict
    assert ("mailer" in started(clone)) == is_strict

    run(clone, "up -d")
    assert ("mailer" in started(clone)) == is_strict

    repository.commit({"compose.yaml": "name: shop\nservices: {web: {image: app}}"})
    repository.git("-C", str(clone.directory), "pull", "-q")
    run(clone, "up -d")
    assert started(clone) == {"web"}


@pytest.mark.parametrize("verb", ["up -d", "down", "stop"])
def test_moved_service_does_not_link_its_files(laptop: Checkout, verb: str) -> None:
    laptop.write({"compose.yaml": f"{APPLICATION}  grafana: {{image: app}}"})
    run(laptop, "up -d")
    laptop.write({"compose.yaml": APPLICATION, "second.yaml": "name: shop\nservices: {grafana: {image: app}}"})
    run(laptop, f"compose -f second.yaml {verb}")
    assert started(laptop) - {"grafana"} == ALL
    assert ("grafana" in started(laptop)) == (verb == "up -d")


def test_renamed_default_file_keeps_its_services_and_loses_its_orphans(shop: Checkout) -> None:
    shop.write({"second.yaml": "name: shop\nservices: {grafana: {image: app}}"})
    run(shop, "up -d -f second.yaml")
    (shop.directory / "compose.yaml").unlink()
    shop.write({"docker-compose.yml": "name: shop\nservices: {cache: {image: app}}"})
    run(shop, "up -d -f second.yaml")
    assert started(shop) == {*ALL, "grafana"}

    run(shop, "up -d")
    assert started(shop) == {"cache", "grafana"}
