"""Tests that `down -v` and `rm -v` delete no volume that Compose keeps for the same files and profiles."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.model import Service, Volume
from manager.api.stacks import stack_removal
from manager.store.base import PutObject
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

FILES = {
    "compose.yaml": """
services:
  db: {image: db, volumes: ['rows:/rows', 'socket:/socket', 'dumps:/dumps']}
  web: {image: app, volumes: ['socket:/socket'], depends_on: [db]}
  tool: {image: app, volumes: ['reports:/reports', 'dumps:/dumps'], profiles: [tools]}
volumes: {rows: {}, socket: {}, dumps: {}, reports: {}, unused: {}}
""",
    "test.yaml": "{name: shop, services: {web: {image: app, volumes: ['socket:/s']}}, volumes: {socket: {}}}",
    "invalid.yaml": "{name: shop, services: {db: {image: db, volumes: ['${MISSING:?}:/rows']}}}",
    "secrets.yaml": "services: {db: {environment: {PASSWORD: '${MISSING:?}'}, env_file: [missing.env]}}",
}


@pytest.fixture
def requests(laptop: Checkout, monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Deploy all profiles, and collect the names of the volumes and services whose data is deleted afterwards."""
    laptop.write(FILES)
    laptop.shoal("up -d --profile tools")
    names: set[str] = set()
    plan = stack_removal.StackRemovalApi._plan

    def record(*arguments: Any) -> Any:
        changes, response = plan(*arguments)
        removals = (change.object for change in changes if isinstance(change.object, Volume))
        names.update(removal.spec.name.removeprefix("shop_").partition(".")[0] for removal in removals)
        return changes, response

    monkeypatch.setattr(stack_removal.StackRemovalApi, "_plan", record)
    return names


@pytest.mark.parametrize(
    ("command", "deleted", "message"),
    [
        ("down -v --remove-orphans", "rows socket db web", "volume rm --cluster shop_dumps shop_reports`"),
        ("down -v --profile tools", "rows socket dumps reports db web tool", ""),
        ("down -v -f test.yaml", "web", "keeping volume shop_socket: service shop_db needs it"),
        ("compose -f test.yaml down -v --remove-orphans", "web", "shop_rows shop_socket`"),
        ("down -v -f test.yaml web", "web", "service shop_db needs it"),
        ("down -v -f compose.yaml -f secrets.yaml", "rows socket db web", ""),
        ("down -v db", "rows db", "service shop_web needs it"),
        ("down -v tool", "reports tool", "service shop_db needs it"),
        ("compose rm -fsv", "db web", ""),
        ("down -v -p shop", "rows socket dumps reports unused *", ""),
    ],
)
def test_files_and_profiles_select_the_deleted_volumes(
    laptop: Checkout, requests: set[str], command: str, deleted: str, message: str
) -> None:
    assert message in laptop.shoal(command)
    assert requests == set(deleted.split())


@pytest.mark.parametrize("command", ["down -v", "down -v db", "rm -fsv db"])
def test_files_that_fail_to_load_stop_the_removal(laptop: Checkout, requests: set[str], command: str) -> None:
    assert "pass `-p shop` without -f" in laptop.shoal(f"compose -f invalid.yaml {command}", code=1)
    assert laptop.service("db")
    assert not requests

    laptop.shoal(f"compose -p shop {command}")
    assert requests


def test_volumes_stay_for_a_remaining_service_with_volumes_from(laptop: Checkout, requests: set[str]) -> None:
    laptop.cluster.wait(15)
    world = laptop.cluster.world
    (web,) = world.view.find(Service, "name", "shop_web")
    template = web.spec.task_template
    container = replace(template.container_spec, volumes_from=["service:shop_db"])  # as on a development node
    spec = replace(web.spec, task_template=replace(template, container_spec=container))
    world.commit(PutObject(replace(web, spec=spec)))

    laptop.shoal("down -v db")
    assert not requests
    laptop.shoal("down -v tool")
    assert "tool" in requests


def test_missing_env_file_option_stops_the_removal(laptop: Checkout, requests: set[str]) -> None:
    assert "missing.env" in laptop.shoal("down -v --env-file missing.env", code=1)
    assert laptop.service("db")


UNRESOLVED_DOTENV = "A=${MISSING:?}\nB=x${A}\n"


@pytest.mark.parametrize(
    ("command", "deleted"), [("down", ""), ("down -v", "rows socket db web"), ("down -v db extra", "rows db")]
)
def test_down_ignores_unresolved_dotenv_values_that_select_nothing(
    laptop: Checkout, requests: set[str], command: str, deleted: str
) -> None:
    laptop.write(
        {
            ".env": UNRESOLVED_DOTENV,
            "compose.override.yaml": "{include: [included.yaml], services: {extra: {image: 'app:${B}'}}}",
            "included.yaml": "services: {included: {image: app, environment: {A: '${A:?}'}}}",
        }
    )
    assert "required variable MISSING" in laptop.shoal("up -d", code=1)
    assert "removed" in laptop.shoal(command)
    assert requests == set(deleted.split())


@pytest.mark.parametrize(
    "files",
    [
        {"compose.override.yaml": "name: ${A:-shop}"},
        {"compose.override.yaml": "volumes: {rows: {name: '${B:-shop_rows}'}}"},
        {".env": UNRESOLVED_DOTENV + "COMPOSE_PROJECT_NAME=$A"},
    ],
)
def test_unresolved_dotenv_value_in_a_name_stops_the_removal(
    laptop: Checkout, requests: set[str], files: dict[str, str]
) -> None:
    laptop.write({".env": UNRESOLVED_DOTENV, **files})
    assert ".env, line 1: required variable MISSING" in laptop.shoal("down -v", code=1)
    assert laptop.service("db")
    assert not requests
