"""Tests that a checkout without the last deploy's files cannot strip a stack."""

import os
from unittest.mock import patch

import pytest

from cli.stack.deployed.node import DeployTargetNode
from tests.simulation.variables.checkout import STACK_PATH, Checkout, decline

pytestmark = pytest.mark.long

BASE = "services: {web: {image: app, volumes: ['data:/data', './media:/media']}, api: {image: app}}\nvolumes: {data: }"
BOTH_FILES = "-f compose.yaml -f production.yaml"
ROUTE = "services: {api: {x-shoal: {web: 'shop.example.com:80'}}}"


@pytest.fixture(autouse=True, params=["current", "0.4.0", "0.2.0"])
def origin_format(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    if request.param != "current":
        monkeypatch.setattr("cli.stack.commit.request.with_sources", lambda _project, _sections, templates: templates)
    if request.param == "0.2.0":
        monkeypatch.setattr("cli.stack.commit.request.describe_origin", lambda project: project.files.as_origin())
    return str(request.param)


def deploy_and_clone(laptop: Checkout, clone: Checkout, tracked: dict[str, str], ignored: dict[str, str]) -> None:
    laptop.write(tracked | ignored)
    laptop.shoal("up --no-start")
    clone.write(tracked)


@pytest.mark.parametrize(
    ("production", "loss"),
    [
        (ROUTE, "services.api.x-shoal.web"),
        ("services: {api: {user: www}}", "services.api.user"),
        ("services: {api: {deploy: {labels: ['shoal.web=a.example.com:80']}}}", "services.api.deploy.labels.shoal.web"),
        ("services: {api: {deploy: {replicas: 3}}}", "services.api.deploy.replicas"),
        ("volumes: {data: {x-shoal: {copies: 2}}}", "volumes.data.x-shoal.copies"),
        ("x-shoal: {paths: {./media: {backup: {to: s3, every: 6h}}}}", "x-shoal.paths../media.backup.to"),
    ],
)
def test_bare_up_stops_before_it_removes_production_settings(
    laptop: Checkout, clone: Checkout, production: str, loss: str, origin_format: str
) -> None:
    tracked = {"compose.yaml": BASE, "production.yaml": production}
    deploy_and_clone(laptop, clone, tracked, {".env": "COMPOSE_FILE=compose.yaml:production.yaml"})
    for command in ("up -d", "up -d web", "compose create"):
        output = clone.shoal(command, 1)
        assert f"  {loss}\n" in output
        assert BOTH_FILES in output
    assert loss in clone.shoal("plan", 2)

    clone.shoal(f"up --no-start {BOTH_FILES}")
    assert clone.revision() == 1
    is_own_file = origin_format != "0.2.0"  # which recorded no checkout
    clone.shoal("up -d", 0 if is_own_file and loss.endswith("user") else 1)


@pytest.mark.parametrize("flags", ["", "-f compose.yaml"])
def test_only_yes_removes_a_route_with_its_file(laptop: Checkout, flags: str) -> None:
    laptop.write({"compose.yaml": BASE, "production.yaml": ROUTE})
    laptop.shoal(f"up --no-start {BOTH_FILES}")
    assert laptop.shoal(f"up --no-start {flags}", 1).count("Without production.yaml") == 1
    laptop.shoal(f"up --no-start --yes {flags}")
    assert laptop.revision() == 2
    laptop.shoal(f"up --no-start {flags}")


@pytest.mark.parametrize(
    ("production", "loss"),
    [
        (ROUTE, "the route shop.example.com"),
        ("services: {api: {deploy: {replicas: 3}}}", "replicas of service api"),
        ("volumes: {data: {x-shoal: {copies: 2}}}", "replicas of volume data"),
        ("x-shoal: {paths: {./media: {copies: 2}}}", "replicas of volume"),
    ],
)
def test_explicit_files_name_the_protection_that_they_drop(laptop: Checkout, production: str, loss: str) -> None:
    laptop.write({"compose.yaml": BASE, "production.yaml": production})
    laptop.shoal(f"up --no-start {BOTH_FILES}")
    assert f"the stack would lose {loss}" in laptop.shoal("up --no-start -f compose.yaml", 1)


def test_explicit_files_can_drop_other_settings_and_be_renamed(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": BASE, "production.yaml": ROUTE, "debug.yaml": service("user: root")})
    laptop.shoal(f"up --no-start {BOTH_FILES} -f debug.yaml")
    assert "Without" not in laptop.shoal(f"up --no-start {BOTH_FILES}")
    laptop.shoal("up --no-start -f compose.yaml web")

    (laptop.directory / "production.yaml").rename(laptop.directory / "live.yaml")
    assert "Without" not in laptop.shoal("up --no-start -f compose.yaml -f live.yaml")


def service(settings: str) -> str:
    return f"services: {{api: {{{settings}}}}}"


@pytest.mark.parametrize(
    "temporary",
    [
        service("environment: [READ_ONLY=yes]"),
        service("deploy: {replicas: 1}"),
        service("x-shoal: {web: {address: 'shop.example.com:80', maintenance: true}}"),
    ],
)
def test_only_the_same_checkout_can_drop_a_temporary_file(
    laptop: Checkout, clone: Checkout, temporary: str, origin_format: str
) -> None:
    api = "api: {image: app, deploy: {replicas: 2}, x-shoal: {web: 'shop.example.com:80'}}"
    paths = "\nx-shoal: {paths: {./media: {copies: 1}}}"
    tracked = {"compose.yaml": BASE.replace("api: {image: app}", api) + paths, "production.yaml": temporary}
    deploy_and_clone(laptop, clone, tracked, {})
    before = laptop.cluster.get(STACK_PATH)["Revisions"][-1]["Project"]
    laptop.shoal(f"up --no-start {BOTH_FILES}")
    clone.shoal("up --no-start", 1)
    if origin_format == "0.2.0":  # which recorded no checkout
        assert BOTH_FILES in laptop.shoal("up --no-start", 1)
        return
    assert "Without production.yaml, these settings" in laptop.shoal("up --no-start")
    assert laptop.cluster.get(STACK_PATH)["Revisions"][-1]["Project"] == before


@pytest.mark.parametrize(
    "production",
    [
        ROUTE,
        service("labels: ['traefik.enable=false', 'traefik.http.routers.api.rule=Host(`a.example.com`)']"),
        service("deploy: {replicas: 3}"),
        service("deploy: {mode: global}"),
        "volumes: {data: {x-shoal: {copies: 2}}}",
        "x-shoal: {paths: {./media: {backup: {to: s3, every: 6h}}}}",
    ],
)
def test_same_checkout_cannot_drop_routes_replicas_or_backups(laptop: Checkout, production: str) -> None:
    laptop.write({"compose.yaml": BASE, "production.yaml": production})
    laptop.shoal(f"up --no-start {BOTH_FILES}")
    assert BOTH_FILES in laptop.shoal("up --no-start", 1)


def test_file_that_a_lost_env_file_selected_is_not_temporary(laptop: Checkout) -> None:
    selection = {".env": "COMPOSE_FILE=compose.yaml:production.yaml"}
    laptop.write({"compose.yaml": BASE, "production.yaml": service("user: www")} | selection)
    laptop.shoal("up --no-start")
    (laptop.directory / ".env").unlink()
    assert BOTH_FILES in laptop.shoal("up --no-start", 1)


def test_development_node_questions_only_another_directory(
    laptop: Checkout, clone: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(DeployTargetNode, "is_development", True)
    tracked = {
        "compose.yaml": "services: {api: {image: app, env_file: [{path: app.env, required: false}]}}",
        "production.yaml": service("deploy: {replicas: 3}"),
    }
    deploy_and_clone(laptop, clone, tracked, {"app.env": "DEBUG=1"})
    clone.shoal("up --no-start", 1)

    monkeypatch.setattr("cli.consent.is_interactive", lambda: True)
    monkeypatch.setattr("builtins.input", decline)
    laptop.shoal(f"up --no-start {BOTH_FILES}")
    (laptop.directory / "app.env").unlink()
    assert "WARNING" not in laptop.shoal("up --no-start")
    assert laptop.environment("api") == {}
    laptop.shoal(f"down {BOTH_FILES}")


def test_other_files_that_change_no_setting_are_deployed(laptop: Checkout) -> None:
    protected = BASE + "\nx-shoal: {paths: {./media: {copies: 1}}}"
    laptop.write({"compose.yaml": protected, "production.yaml": "services: {api: {image: app}}"})
    laptop.shoal(f"up --no-start {BOTH_FILES}")
    laptop.shoal("up --no-start")


def test_override_file_is_added_only_to_a_development_stack(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": BASE, "production.yaml": "services: {api: {user: www}}"})
    laptop.shoal("up --no-start")
    laptop.write({"compose.override.yaml": "services: {api: {environment: [DEBUG=1]}}"})
    laptop.shoal("up --no-start")
    laptop.shoal(f"up --no-start {BOTH_FILES}")
    assert "compose.override.yaml, which would change:\n  services.api.environment.DEBUG" in laptop.shoal("up -d", 1)


@pytest.mark.parametrize(
    ("setting", "file"),
    [
        ("environment: ['URL=pg://app:${KEY}@db']", ".env"),
        ("environment: {A: '${KEY:-development}'}", ".env"),
        ("environment: [KEY]", ".env"),
        ("command: serve --key=$KEY", ".env"),
        ("env_file: [{path: app.env, required: false}]", "app.env"),
    ],
)
def test_missing_env_file_cannot_blank_a_value(laptop: Checkout, clone: Checkout, setting: str, file: str) -> None:
    tracked = {"compose.yaml": f"services: {{web: {{image: app, {setting}}}}}"}
    deploy_and_clone(laptop, clone, tracked, {file: "KEY=hunter2"})
    output = clone.shoal("up -d", 1)
    assert "lose their deployed values: KEY" in output
    assert f"shoal env import -p shop {file}" in output
    assert "hunter2" not in output

    laptop.shoal(f"env import -p shop {file}")
    clone.shoal("up -d")
    assert clone.revision() == 1


def test_missing_env_file_is_accepted_if_no_value_is_lost(laptop: Checkout, clone: Checkout) -> None:
    tracked = {"compose.yaml": "services: {web: {image: app, environment: [KEY, 'PORT=${PORT:-80}', NEVER_SET]}}"}
    deploy_and_clone(laptop, clone, tracked, {".env": "KEY=hunter2\nPORT=80\nUNUSED=1"})
    with patch.dict(os.environ, KEY=""):
        clone.shoal("up -d", 1)
    with patch.dict(os.environ, KEY="another"):
        clone.shoal("up -d")


def test_unrelated_stored_variable_does_not_stand_in_for_an_env_file(laptop: Checkout, clone: Checkout) -> None:
    tracked = {"compose.yaml": "services: {web: {image: app, env_file: app.env}}"}
    deploy_and_clone(laptop, clone, tracked, {"app.env": "KEY=hunter2"})
    assert "cannot read" in clone.shoal("up -d", 15)
    clone.shoal("env set OTHER=1")
    assert "shoal env import --as app.env" in clone.shoal("up -d", 15)
