"""Tests that each service keeps its own version of a secret or config whose key it shares with other services."""

import json

import msgspec
import pytest
from msgspec.structs import replace

from common.fs.local_git import run_git
from common.model import Config, Secret, Stack
from manager.store.base import PutObject
from tests.simulation.sequences.world import VAULT
from tests.simulation.variables.checkout import STACK_PATH, Checkout
from worker.api.projects.reading import read_compose_project

pytestmark = pytest.mark.long


def write_project(checkout: Checkout, file: str, services: dict[str, str], source: str, section: str) -> None:
    entries = {name: {"image": image, section: ["key"]} for name, image in services.items()}
    text = f"name: shop\nservices: {json.dumps(entries)}\n{section}: {{key: {{{source}}}}}"
    (checkout.directory / file).write_text(text)


def deploy_two_projects(checkout: Checkout, section: str = "secrets", source: str = "file: app.txt") -> None:
    """Deploy the application, the monitoring and the application's second release."""
    checkout.write({"app.txt": "app-data", "grafana.txt": "grafana-data"})
    write_project(checkout, "compose.yaml", {"web": "app:1"}, source, section)
    write_project(checkout, "monitoring.yaml", {"grafana": "grafana"}, "file: grafana.txt", section)
    checkout.shoal("up --wait")
    checkout.shoal("up --wait -f monitoring.yaml")
    write_project(checkout, "compose.yaml", {"web": "app:2"}, source, section)
    checkout.shoal("up --wait")


def mounted(checkout: Checkout, section: str = "secrets") -> dict[str, str]:
    """Return the content of each service's file."""
    contents = {}
    for service in checkout.cluster.get("/services"):
        (reference,) = service["Spec"]["TaskTemplate"]["ContainerSpec"][section.title()]
        if section == "secrets":
            file = VAULT.unseal_secret(checkout.cluster.world.view.get(Secret, reference["SecretID"]))
        else:
            file = checkout.cluster.world.view.get(Config, reference["ConfigID"])
        contents[service["Spec"]["Name"].removeprefix("shop_")] = file.spec.data.decode()
    return contents


OWN = {"web": "app-data", "grafana": "grafana-data"}


@pytest.mark.parametrize("section", ["secrets", "configs"])
def test_rollbacks_keep_the_files_of_two_projects_apart(laptop: Checkout, section: str) -> None:
    deploy_two_projects(laptop, section)
    grafana = laptop.service("grafana")["Spec"]
    for command, image in (("rollback", "app:1"), ("rollback", "app:2"), ("rollback --to 2", "app:1")):
        assert "revoked" not in laptop.shoal(command)
        assert (laptop.container()["Image"], mounted(laptop, section)) == (image, OWN)
        assert laptop.service("grafana")["Spec"] == grafana

    laptop.shoal("rollback --to 1")
    assert mounted(laptop, section) == {"web": "app-data"}
    laptop.cluster.wait(60)
    laptop.shoal("rollback --to 3")
    laptop.cluster.wait(60)
    assert mounted(laptop, section) == OWN


@pytest.mark.parametrize("source", ["file: app.txt, name: shop_own", "external: true, name: shared"])
def test_rollback_restores_the_definition_of_a_file(laptop: Checkout, source: str) -> None:
    laptop.write({"app.txt": "app-data"})
    laptop.shoal(f"secret create shared {laptop.directory}/app.txt")
    deploy_two_projects(laptop, source=source)
    for command in ("rollback", "rollback --to 1", "rollback --to 2"):
        laptop.shoal(command)
        laptop.cluster.wait(60)
        assert mounted(laptop)["web"] == "app-data"
    assert mounted(laptop) == OWN


def test_rollback_keeps_each_projects_rotated_secret(laptop: Checkout) -> None:
    run_git(str(laptop.directory), "init", "-q")
    deploy_two_projects(laptop)
    laptop.write({"app.txt": "rotated"})
    laptop.shoal("up --wait")
    assert "keep their current data: secrets.key\n" in laptop.shoal("rollback --to 2")
    assert (laptop.container()["Image"], mounted(laptop)) == ("app:1", OWN | {"web": "rotated"})

    laptop.shoal("rollback --to 1")
    assert mounted(laptop) == {"web": "rotated"}
    laptop.shoal("rollback --to 2")
    assert mounted(laptop) == OWN | {"web": "rotated"}


def test_stored_value_reaches_only_the_secret_that_uses_it(laptop: Checkout) -> None:
    laptop.shoal("env set -p shop KEY=app-data")
    deploy_two_projects(laptop, source="environment: KEY")
    laptop.shoal("up --wait -f monitoring.yaml")
    grafana = laptop.service("grafana")["Spec"]

    laptop.shoal("env set KEY=undone --apply")
    assert mounted(laptop) == OWN | {"web": "undone"}
    laptop.shoal("rollback --yes")
    assert (mounted(laptop), laptop.stored()) == (OWN, {"KEY": "app-data"})

    laptop.shoal("env set KEY=rotated --apply")
    laptop.shoal("rollback --to 2")
    assert (laptop.container()["Image"], mounted(laptop)) == ("app:1", OWN | {"web": "rotated"})
    assert laptop.service("grafana")["Spec"] == grafana


@pytest.mark.parametrize("command", ["up --wait web", "up --wait"])
def test_rollback_restores_the_file_that_a_partial_deploy_left(laptop: Checkout, command: str) -> None:
    services = "{web: {image: app, configs: [key], profiles: [a]}, worker: {image: app, configs: [key], profiles: [b]}}"
    project = f"services: {services}\nconfigs: {{key: {{file: key.txt}}}}"
    laptop.write({"compose.yaml": project, ".env": "COMPOSE_PROFILES=a", "key.txt": "1"})
    laptop.shoal("up --wait --profile a --profile b")
    laptop.write({"key.txt": "2"})
    laptop.shoal(command)
    (before,) = laptop.cluster.world.view.all(Stack)
    laptop.shoal(command)
    (after,) = laptop.cluster.world.view.all(Stack)
    assert after.current_revision.service_files == before.current_revision.service_files
    assert laptop.revision() == 2

    laptop.shoal("up --wait --profile a --profile b")
    assert "content for worker" in laptop.shoal("stack diff 2 3")
    laptop.shoal("rollback")
    assert mounted(laptop, "configs") == {"web": "2", "worker": "1"}


def test_route_keeps_its_own_passwords(laptop: Checkout) -> None:
    deploy_two_projects(laptop)
    web = "{image: 'app:3', x-shoal: {web: [{address: shop.test, port: 80, basic_auth_secret: key}]}}"
    laptop.write({"compose.yaml": f"services: {{web: {web}}}\nsecrets: {{key: {{file: app.txt}}}}"})
    laptop.write({"app.txt": "ann:$2y$05$" + "a" * 53})
    laptop.shoal("up --wait")
    routes = laptop.service()["Spec"]["Web"]
    laptop.write({"grafana.txt": "other"})
    laptop.shoal("up --wait -f monitoring.yaml")
    laptop.shoal("rollback --to 5")
    assert laptop.service()["Spec"]["Web"] == routes


@pytest.mark.parametrize("has_legacy_service", [False, True])
def test_editor_leaves_each_service_its_file(laptop: Checkout, clone: Checkout, has_legacy_service: bool) -> None:
    deploy_two_projects(laptop)
    stored = laptop.cluster.get(f"{STACK_PATH}/variables/values?files=1&revision=3")
    project = stored["Editable"]["Project"]
    project["services"]["grafana"]["mem_limit"] = "64m"
    clone.write({"edited.yaml": json.dumps(project)})
    deployment = read_compose_project(str(clone.directory / "edited.yaml"), "shop", ["secrets.key"], stored)
    if has_legacy_service:  # the planner translates such a project again
        deployment = replace(deployment, legacy_services={"web": project["services"]["web"]})
    laptop.cluster.post(STACK_PATH, msgspec.to_builtins(deployment))
    laptop.cluster.wait(30)
    assert (laptop.revision(), mounted(laptop)) == (4, OWN)

    laptop.shoal("rollback --to 1")
    laptop.shoal("rollback --to 4")
    assert mounted(laptop) == OWN


def test_files_are_encrypted_and_outlast_their_first_revision(laptop: Checkout) -> None:
    laptop.shoal("env set -p shop KEY=app-data")
    deploy_two_projects(laptop, source="environment: KEY")
    (stack,) = laptop.cluster.world.view.all(Stack)
    laptop.cluster.world.commit(PutObject(replace(stack, revisions=stack.revisions[2:])))
    laptop.shoal("up --wait --remove-orphans")
    laptop.cluster.wait(60)
    laptop.shoal("rollback --to 3")
    assert mounted(laptop) == OWN

    laptop.shoal("up --wait -f monitoring.yaml")
    (stack,) = laptop.cluster.world.view.all(Stack)
    history = laptop.cluster.get(STACK_PATH)
    assert "-data" not in f"{stack} {history}"
    assert history["Revisions"][-1]["Changes"] == ["secret key: environment, file"]
