"""Tests where a preview's variables come from, and the steps of its deploy."""

import json
import os
import re
from typing import Any
from unittest.mock import patch

import msgspec
import pytest

from cli.api.errors import ApiError
from cli.stack.build.image_sources import ChangedImagePlan
from cli.stack.build.plan import ProjectImages
from common.errors import InvalidArgument
from common.previews import PREVIEWS_PATH
from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import Checkout
from worker.api.projects.reading import read_compose_project

pytestmark = pytest.mark.long

UP = "up -p shop-pr-1 --wait"
STACK_PATH = "/shoal/v1/cluster/stacks/shop-pr-1"
DOCKERFILE = {"Dockerfile": "FROM scratch\nLABEL image=1"}


@pytest.fixture(autouse=True)
def group(laptop: Checkout) -> None:
    laptop.shoal("preview create shop-pr --domain preview.internal")


def project(settings: str, rest: str = "") -> dict[str, str]:
    return {"compose.yaml": f"services: {{web: {{image: app, {settings}}}}}\n{rest}"}


def commit(checkout: Checkout, files: dict[str, str]) -> None:
    repository = GitRepository(checkout.directory / "repository")
    checkout.directory = repository.directory
    checkout.write(files)
    repository.commit({})


def container(checkout: Checkout) -> dict[str, Any]:
    return checkout.cluster.get("/services/shop-pr-1_web")["Spec"]["TaskTemplate"]["ContainerSpec"]


def environment(checkout: Checkout) -> dict[str, str]:
    return dict(item.split("=", 1) for item in container(checkout).get("Env", ()) if "=" in item)


def start_removal(checkout: Checkout) -> None:
    checkout.cluster.daemon.respond(f"DELETE {PREVIEWS_PATH}/shop-pr-1 HTTP/1.0\r\nHost: shoal\r\n\r\n".encode())


def own_names(checkout: Checkout) -> list[str]:
    return [each["Name"] for each in checkout.cluster.get(f"{STACK_PATH}/variables") if "InheritedFrom" not in each]


@pytest.mark.parametrize("flag", ["", "--env-file .env"])
def test_preview_outranks_group_which_outranks_committed_files(laptop: Checkout, flag: str) -> None:
    commit(laptop, {**project("environment: [A, B, C, D, HOST=$SHOAL_PREVIEW_HOST]"), ".env": "A=git\nB=git\nC=git"})
    laptop.write({".env": "C=edited\nD=edited"})
    laptop.shoal("env set -p shop C=production D=production")
    laptop.shoal("env set -p shop-pr A=group B=group")
    laptop.shoal("env set -p shop-pr-1 A=own")
    with patch.dict(os.environ, A="shell", D="shell"):
        output = laptop.shoal(f"{UP} {flag}")

    assert output.count("Ignoring the uncommitted changes to .env") == 1
    assert environment(laptop) == {"A": "own", "B": "group", "C": "git", "HOST": "1.preview.internal"}
    assert own_names(laptop) == ["A"]
    assert "INHERITED FROM" in laptop.shoal("env ls -p shop-pr-1")


@pytest.mark.parametrize("has_git", [True, False])
@pytest.mark.parametrize(
    "files",
    [
        project("environment: [KEY]"),
        project("env_file: .env"),
        project("env_file: [{path: .env, format: raw}]"),
        {"compose.yaml": "include: [web.yaml]", "web.yaml": project("environment: ['A=${KEY:-}']")["compose.yaml"]},
    ],
)
def test_untracked_env_file_is_ignored(laptop: Checkout, files: dict[str, str], has_git: bool) -> None:
    if has_git:
        commit(laptop, files)
    laptop.write({**files, ".env": "KEY=production"})
    assert "Ignoring .env, which is not in Git" in laptop.shoal(UP)
    assert "production" not in json.dumps(container(laptop))


@pytest.mark.parametrize(
    ("files", "remedy"),
    [
        (project("env_file: key"), "shoal env import --as key -p shop-pr FILE"),
        (project("secrets: [key]", "secrets: {key: {file: key}}"), "shoal env set -p shop-pr NAME"),
    ],
)
def test_required_file_must_be_committed(laptop: Checkout, clone: Checkout, files: dict[str, str], remedy: str) -> None:
    commit(laptop, files)
    laptop.write({"key": "KEY=production"})
    assert remedy in laptop.shoal(UP, 15)

    commit(clone, {**files, "key": "KEY=sample"})
    assert "Ignoring" not in clone.shoal(UP)


def test_one_error_lists_the_unset_variables_that_matter(laptop: Checkout) -> None:
    settings = "environment: ['X=$A ${B:?} ${C:?} $URL ${DEFAULT:-1}', OPTIONAL], env_file: app.env, secrets: [key]"
    files = project(f"{settings}, ports: ['${{PORT:?}}:80']", "secrets: {key: {environment: D}}")
    override = "services: {web: {ports: !reset []}, tool: {image: $TOOL, profiles: [tools]}}"
    commit(laptop, {**files, "preview.yaml": override, "app.env": "Y=$E", ".env": "URL=pg://$F"})
    laptop.shoal("env set -p shop-pr COMPOSE_FILE=compose.yaml:preview.yaml")

    command = laptop.shoal(UP, 15).splitlines()[-1].strip()
    assert command == "shoal env set -p shop-pr A=VALUE B=VALUE C=VALUE D=VALUE E=VALUE F=VALUE"
    laptop.shoal(command.removeprefix("shoal "))
    with patch.dict(os.environ, COMPOSE_FILE="compose.yaml"):
        assert "not set" not in laptop.shoal(UP)


@pytest.mark.parametrize("file", [".env", "app.env"])
def test_references_in_a_groups_file_follow_the_preview(laptop: Checkout, file: str) -> None:
    laptop.write({**project(f"env_file: {file}"), "values": "KEY=group\nURL=$KEY@$SHOAL_PREVIEW_HOST"})
    laptop.shoal(f"env import -p shop-pr --as {file} values")
    laptop.shoal(UP)
    assert environment(laptop)["URL"] == "group@1.preview.internal"

    for undo in ("rollback --yes shop-pr-1", "env unset -p shop-pr-1 KEY --apply"):
        laptop.shoal("env set -p shop-pr-1 KEY=own --apply")
        assert environment(laptop)["URL"] == "own@1.preview.internal"
        assert own_names(laptop) == ["KEY"]
        laptop.shoal(undo)
        assert environment(laptop)["URL"] == "group@1.preview.internal"
        assert own_names(laptop) == []

    laptop.shoal("rollback --yes shop-pr-1")
    assert own_names(laptop) == ["KEY"]


@pytest.mark.parametrize("change", ["set KEY=new", "unset KEY"])
def test_rollback_of_a_groups_change_stores_nothing(laptop: Checkout, change: str) -> None:
    laptop.write(project("environment: [KEY]"))
    laptop.shoal("env set -p shop-pr KEY=old OTHER=1")
    laptop.shoal(UP)
    assert "Each preview gets the change" in laptop.shoal(f"env {change} -p shop-pr")
    laptop.shoal("env apply -p shop-pr-1")
    assert environment(laptop).get("KEY") != "old"

    laptop.shoal("rollback shop-pr-1")
    assert environment(laptop) == {"KEY": "old"}
    assert own_names(laptop) == []


def test_changes_that_cannot_take_effect_are_refused(laptop: Checkout) -> None:
    laptop.shoal("env set -p shop-pr KEY=1")
    assert "inherits KEY" in laptop.shoal("env unset -p shop-pr-1 KEY", 1)
    assert "is a preview group" in laptop.shoal("env set -p shop-pr KEY=2 --apply", 1)
    for stack in ("shop-pr", "shop-pr-1"):
        assert "cannot be stored" in laptop.shoal(f"env set -p {stack} SHOAL_PREVIEW_HOST=other", 1)


def test_cycle_between_a_preview_and_its_group_can_be_corrected(laptop: Checkout) -> None:
    laptop.write({"a": "A=$B", "b": "B=$A"})
    laptop.shoal("env set -p shop-pr A=1 B=2")
    laptop.shoal("env import -p shop-pr-1 --as .env a")
    laptop.shoal("env import -p shop-pr --as .env b")
    laptop.shoal("env set -p shop-pr-1 A=3")
    assert laptop.cluster.get(f"{STACK_PATH}/variables/values")["B"] == "3"


def test_editor_keeps_inherited_values(laptop: Checkout, clone: Checkout) -> None:
    laptop.write(project("environment: [URL=$KEY@$SHOAL_PREVIEW_HOST]"))
    laptop.shoal("env set -p shop-pr KEY=old")
    laptop.shoal(UP)
    stored = laptop.cluster.get(f"{STACK_PATH}/variables/values?files=1&revision=1")
    path = clone.directory / "edited.yaml"
    text = json.dumps(stored["Editable"]["Project"])

    path.write_text(text.replace("$KEY", "$MISSING"))
    with pytest.raises(InvalidArgument, match="MISSING=VALUE"):
        read_compose_project(str(path), "shop-pr-1", (), stored)

    path.write_text(text.replace("$KEY", "edited:$KEY"))
    laptop.cluster.post(STACK_PATH, msgspec.to_builtins(read_compose_project(str(path), "shop-pr-1", (), stored)))
    laptop.shoal("env set -p shop-pr KEY=new")
    laptop.shoal("env apply -p shop-pr-1")
    assert environment(laptop) == {"URL": "edited:new@1.preview.internal"}
    assert own_names(laptop) == []


@pytest.mark.parametrize("command", ["up --wait", "build", "create", "run -d web", "watch"])
def test_conflicts_come_before_registration(laptop: Checkout, command: str) -> None:
    web = "{build: ., ports: ['5432:5432'], volumes: ['/tmp/shop:/data'], depends_on: [db]}"
    laptop.write({"compose.yaml": f"services: {{web: {web}, db: {{image: db}}}}", **DOCKERFILE})
    output = laptop.shoal(f"compose -p shop-pr-1 {command}", 1)
    assert "/tmp/shop" in output
    assert "\nservices:\n" in output or command.startswith("run")
    assert laptop.cluster.get(PREVIEWS_PATH) == []


def test_printed_override_file_resolves_the_conflicts(laptop: Checkout) -> None:
    laptop.write(project("ports: ['5432:5432'], volumes: ['/tmp/shop:/data'], x-shoal: {web: 'shop.internal:80'}"))
    output = laptop.shoal(UP, 1)
    override = re.search(r"^services:\n(?:(?: .*|[\w-]+:)\n)+", output, re.MULTILINE)
    assert override, output

    laptop.write({"compose.preview.yaml": override[0]})
    laptop.shoal("env set -p shop-pr COMPOSE_FILE=compose.yaml:compose.preview.yaml")
    assert "Preview shop-pr-1: https://1.preview.internal (expires" in laptop.shoal(UP)


def test_plan_registers_nothing(laptop: Checkout) -> None:
    laptop.write(project("build: ., x-shoal: {web: '${SHOAL_PREVIEW_HOST}:80'}") | DOCKERFILE)
    output = laptop.shoal("plan -p shop-pr-1", 2)
    assert "shop-pr-1/app:latest (to be built)" in output
    assert "1.preview.internal" in output
    assert laptop.cluster.get(PREVIEWS_PATH) == []


def test_deploy_waits_for_the_former_preview_and_gets_none_of_its_values(laptop: Checkout) -> None:
    laptop.write(project("environment: [KEY]"))
    laptop.shoal("env set -p shop-pr-1 KEY=former")
    laptop.shoal(UP)
    start_removal(laptop)

    assert "Waiting until the former preview shop-pr-1 is removed" in laptop.shoal(UP)
    assert environment(laptop) == {}


def test_removal_during_the_build_stops_the_deploy(laptop: Checkout) -> None:
    build = ChangedImagePlan.build

    def build_and_remove(plan: ChangedImagePlan) -> ProjectImages:
        images = build(plan)
        start_removal(laptop)
        laptop.cluster.wait(60)
        return images

    laptop.write(project("build: .") | DOCKERFILE)
    with patch.object(ChangedImagePlan, "build", build_and_remove):
        assert "was removed during the build" in laptop.shoal(UP, 1)
    assert laptop.cluster.get(PREVIEWS_PATH) == []


def test_image_of_a_removed_preview_is_not_pushed(laptop: Checkout) -> None:
    def remove_during_build(*_: object) -> str:
        start_removal(laptop)
        laptop.cluster.wait(60)
        return "id"

    laptop.write(project("build: .") | DOCKERFILE)
    with (
        patch("cli.stack.build.images._ProjectBuilder._build", remove_during_build),
        patch("cli.stack.build.images._ProjectBuilder._publish", side_effect=AssertionError("it would register again")),
    ):
        assert "was removed during the build" in laptop.shoal(UP, 1)


def test_config_files_need_not_be_committed(laptop: Checkout) -> None:
    laptop.write(project("configs: [used]", "configs: {used: {file: conf}, unused: {file: conf}}") | {"conf": "1"})
    assert "Ignoring" not in laptop.shoal(UP)


def test_preview_follows_any_checkout_and_leaves_plain_deploys_alone(laptop: Checkout, clone: Checkout) -> None:
    commit(laptop, project("environment: [KEY]"))
    laptop.write({".env": "KEY=production", "compose.override.yaml": "services: {extra: {image: app}}"})
    laptop.shoal("up --wait")
    laptop.shoal(UP)
    assert "No changes" in laptop.shoal("plan")

    commit(clone, project("environment: [KEY=rewritten]"))
    assert "WARNING" not in clone.shoal(UP)
    assert environment(laptop) == {"KEY": "rewritten"}


def test_stack_deploy_uses_the_same_variables_and_refuses_unbuilt_images(laptop: Checkout) -> None:
    command = "stack deploy -c compose.yaml shop-pr-1"
    laptop.write(project("environment: [A=$KEY]"))
    with patch.dict(os.environ, KEY="shell"):
        assert "KEY=VALUE" in laptop.shoal(command, 1)
        laptop.shoal("env set -p shop-pr KEY=group")
        assert "expires" in laptop.shoal(command)
    assert environment(laptop) == {"A": "group"}

    laptop.write(project("build: ."))
    assert "shoal up -p shop-pr-1" in laptop.shoal(command, 1)


def test_up_names_the_ignored_shell_variables_but_not_their_values(laptop: Checkout) -> None:
    commit(laptop, {**project("environment: ['A=${TAG:-latest} $URL', BARE]"), ".env": "URL=${NESTED:-none}"})
    with patch.dict(os.environ, TAG="hunter2", BARE="hunter2", NESTED="hunter2", UNUSED="hunter2"):
        output = laptop.shoal(UP)
        assert re.findall(r"Ignoring (\w+) in the shell", output) == ["BARE", "NESTED", "TAG"]
        assert 'shoal env set -p shop-pr-1 TAG="$TAG"' in output
        assert "hunter2" not in output

        assert "did you mean" not in laptop.shoal("env set -p shop-pr-2 TAG=hunter2")
        assert "Ignoring TAG" not in laptop.shoal("up -p shop-pr-2 --wait")


def test_create_prints_the_most_memory_that_the_limits_allow(laptop: Checkout) -> None:
    assert "up to 7.5GiB of memory" in laptop.shoal("preview create shop-pr --max-tasks 3")


def test_list_shows_the_state(laptop: Checkout) -> None:
    laptop.write(project("restart: always"))
    for command, state in (
        ("env set -p shop-pr-1 A=1", "not deployed"),
        (UP, "running"),
        ("compose -p shop-pr-1 stop", "stopped"),
    ):
        laptop.shoal(command)
        assert laptop.shoal("preview ls --format {{.State}}").strip() == state


def test_missing_variable_is_explained_by_denied_access(laptop: Checkout) -> None:
    commit(laptop, project("environment: ['KEY=${KEY:?}']"))
    denied = ApiError(403, "access to stack shop is denied")
    with patch("cli.stack.checkout.variables.require_stored_variables", side_effect=denied):
        assert denied.reason in laptop.shoal("up -d -p shop", code=15)
