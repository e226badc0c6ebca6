"""Tests that a clone cannot undo another checkout's uncommitted settings, and that ordinary scripts are not stopped."""

import os
import shutil
from unittest.mock import patch

import pytest

from common.fs.checkout_identity import CheckoutIdentity
from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import STACK_PATH, Checkout

pytestmark = pytest.mark.long

UP = "up --no-start"
OVERRIDE = "compose.override.yaml"
EXTENDED = "services: {b: {environment: [KEY=sample]}}"


def compose(web: str = "", rest: str = "") -> dict[str, str]:
    services = f"services:\n  web: {{image: app, {web}}}\n  api: {{image: app, environment: [MODE]}}"
    return {"compose.yaml": f"name: shop\n{services}\n{rest}"}


# The committed files, and the one in which users replace "sample".
LAYOUTS = {
    "env_file": (compose("env_file: .env") | {".env": "KEY=sample"}, ".env"),
    "reference": (compose("command: $URL") | {".env": "KEY=sample\nURL=db:${KEY}"}, ".env"),
    "compose": (compose("environment: [KEY=sample]"), "compose.yaml"),
    "extends": (compose("extends: {file: b.yaml, service: b}") | {"b.yaml": EXTENDED}, "b.yaml"),
    "secret": (compose("secrets: [key]", "secrets: {key: {file: key}}") | {"key": "sample"}, "key"),
}
each_layout = pytest.mark.parametrize("layout", LAYOUTS)


class Team:
    """Holds the laptop's repository, and clones it."""

    def __init__(self, laptop: Checkout) -> None:
        self.laptop = laptop
        self.repository = GitRepository(laptop.directory / "repository")
        laptop.directory = self.repository.directory

    def clone(self, name: str = "clone") -> Checkout:
        """Replace any earlier clone of that name with a new one, as a CI job does."""
        directory = self.laptop.directory.with_name(name)
        shutil.rmtree(directory, ignore_errors=True)
        clone = Checkout(self.laptop.cluster, directory)
        self.repository.git("clone", "-q", ".", str(directory))
        return clone

    def deploy_edit(self, layout: str, command: str = UP) -> None:
        self.repository.commit(LAYOUTS[layout][0])
        edit(self.laptop, layout, "hunter2")
        self.laptop.shoal(command)


def edit(checkout: Checkout, layout: str, value: str) -> None:
    files, name = LAYOUTS[layout]
    (checkout.directory / name).write_text(files[name].replace("sample", value))


@pytest.fixture
def team(laptop: Checkout) -> Team:
    return Team(laptop)


@each_layout
def test_only_the_editing_checkout_can_revert_an_edit(team: Team, layout: str) -> None:
    team.deploy_edit(layout)
    output = team.clone().shoal(f"{UP} -f compose.yaml", 1)
    assert f"uncommitted edit of {LAYOUTS[layout][1]}" in output
    assert "hunter2" not in output + str(team.laptop.cluster.get(f"{STACK_PATH}/variables/values?files=1"))

    edit(team.laptop, layout, "sample")
    team.laptop.shoal(UP)
    assert team.laptop.revision() == 2


@each_layout
def test_commit_replaces_an_edit_only_after_the_edit_was_committed(team: Team, layout: str) -> None:
    team.deploy_edit(layout)
    edit(team.laptop, layout, "another-sample")
    team.repository.commit({})
    team.clone().shoal(UP, 1)

    for value in ("hunter2", "sample"):
        edit(team.laptop, layout, value)
        team.repository.commit({})
    team.clone().shoal(UP)
    assert team.laptop.revision() == 2


@pytest.mark.parametrize(
    ("web", "rest", "code"),
    [
        ("user: VALUE", "", 0),
        ("environment: [KEY=VALUE]", "", 1),
        ("env_file: VALUE.env", "", 1),
        ("secrets: [{source: key, target: VALUE}]", "secrets: {key: {file: first.env}}", 1),
        ("secrets: [key]", "secrets: {key: {file: VALUE.env}}", 1),
        ("configs: [key]", "configs: {key: {content: VALUE}}", 1),
    ],
)
def test_commit_wins_over_an_edit_of_the_same_setting_unless_it_can_be_a_secret(
    team: Team, web: str, rest: str, code: int
) -> None:
    def version(value: str) -> dict[str, str]:
        return compose(web.replace("VALUE", value), rest.replace("VALUE", value))

    team.repository.commit(version("first") | {f"{name}.env": f"KEY={name}" for name in ("first", "hot", "reviewed")})
    team.repository.write(version("hot"))
    team.laptop.shoal(UP)
    team.repository.commit(version("first") | {"README": "an unrelated commit"})
    team.clone().shoal(UP, 1)

    team.repository.commit(version("reviewed"))
    team.clone().shoal(UP, code)


def test_only_a_later_commit_wins_over_an_edit(team: Team) -> None:
    team.repository.commit(compose("command: --requirepass sample"))
    outdated = team.clone("outdated")
    team.repository.commit(compose("command: --appendonly --requirepass sample"))
    team.repository.write(compose("command: --appendonly --requirepass hunter2"))
    team.laptop.shoal(UP)
    assert "uncommitted edit of compose.yaml" in outdated.shoal(UP, 1)

    team.repository.commit(compose("command: --aclfile /users"))
    shallow = Checkout(team.laptop.cluster, outdated.directory.with_name("shallow"))
    team.repository.git("clone", "-q", "--depth=1", team.repository.directory.as_uri(), str(shallow.directory))
    shallow.shoal(UP)


def test_new_clone_cannot_drop_a_file_that_an_earlier_release_deployed_at_its_path(team: Team) -> None:
    team.repository.commit(compose("environment: [KEY=sample]"))
    job = team.clone()
    job.write({"secrets.yaml": "services: {web: {environment: [KEY=hunter2]}}"})
    with patch("cli.stack.commit.request.with_sources", lambda _project, _sections, templates: templates):
        job.shoal(f"{UP} -f compose.yaml -f secrets.yaml")
    assert "Without secrets.yaml" in team.clone().shoal(UP, 1)


@pytest.mark.parametrize("web", ["env_file: .env", "command: $KEY"])
def test_advice_for_a_tracked_env_file_lets_later_commits_change_it(team: Team, web: str) -> None:
    team.repository.commit(compose(web) | {".env": "KEY=sample"})
    team.laptop.write({".env": "KEY=hunter2"})
    team.laptop.shoal(UP)
    assert "`shoal env set -p shop KEY`" in team.clone().shoal(UP, 1)
    team.laptop.shoal("env set -p shop KEY=hunter2")

    team.repository.commit({".env": "KEY=sample\nMODE=2"})
    team.clone().shoal(UP)
    assert "hunter2" in str(team.laptop.container())
    assert team.laptop.environment("api") == {"MODE": "2"}


@each_layout
def test_renamed_checkout_on_a_renamed_host_can_revert_its_edit_but_a_copy_cannot(team: Team, layout: str) -> None:
    team.deploy_edit(layout)
    laptop = team.laptop
    original = laptop.directory
    edit(laptop, layout, "sample")
    renamed = original.rename(original.with_name("renamed"))
    shutil.copytree(renamed, original)
    assert "uncommitted edit" in laptop.shoal(UP, 1)

    laptop.directory = renamed
    with patch("socket.gethostname", return_value="renamed"):
        assert "WARNING" not in laptop.shoal(UP)
    assert laptop.revision() == 2


def test_checkout_can_revert_the_edit_that_it_deployed_with_0_5_0(team: Team) -> None:
    with patch.object(CheckoutIdentity, "id", property(lambda identity: identity._legacy_source_id)):
        team.deploy_edit("compose")
    edit(team.laptop, "compose", "sample")
    team.clone().shoal(UP, 1)
    team.laptop.shoal(UP)


def test_moved_project_removes_its_own_services(laptop: Checkout) -> None:
    parent = laptop.directory
    laptop.directory = parent / "shop"
    laptop.directory.mkdir()
    (laptop.directory / "compose.yaml").write_text("services: {web: {image: app}, api: {image: app}}")
    laptop.shoal(UP)

    laptop.directory = parent.rename(parent.with_name("moved")) / "shop"
    (laptop.directory / "compose.yaml").write_text("services: {web: {image: app}}")
    assert "deployed from" not in laptop.shoal(UP)
    assert [service["Spec"]["Name"] for service in laptop.cluster.get("/services")] == ["shop_web"]


def test_job_without_git_can_remove_its_override_file_in_a_new_directory_at_the_same_path(laptop: Checkout) -> None:
    (laptop.directory / "compose.yaml").write_text(compose()["compose.yaml"])
    laptop.write({OVERRIDE: "services: {web: {user: www}}"})
    laptop.shoal(UP)
    earlier = laptop.directory.rename(laptop.directory.with_name("earlier"))
    shutil.copytree(earlier, laptop.directory, ignore=shutil.ignore_patterns(OVERRIDE))
    laptop.shoal(UP)


@each_layout
def test_script_can_edit_every_fresh_clone(team: Team, layout: str) -> None:
    team.repository.commit(LAYOUTS[layout][0])
    for value in ("first", "second"):
        job = team.clone()
        edit(job, layout, value)
        job.shoal(UP)
    team.clone().shoal(UP, 1)

    team.repository.commit({"compose.yaml": "name: shop\nservices: {api: {image: app}}"})
    team.clone().shoal(UP)
    assert team.laptop.revision() == 3


def test_script_can_generate_files_with_other_contents(team: Team) -> None:
    team.repository.commit(compose("env_file: .env"))
    for variables, setting in (("A=1\nMODE=1", "user: a"), ("A=2", "hostname: a")):
        job = team.clone()
        job.write({".env": variables, OVERRIDE: f"services: {{web: {{{setting}}}}}"})
        output = job.shoal(UP)
    assert "services.web.user" in output
    assert job.environment() == {"A": "2"}


def test_edit_is_protected_after_other_operations(team: Team) -> None:
    team.deploy_edit("compose", "up --wait")
    clone = team.clone()
    for commands in (["up --wait --scale api=2 api"], ["env set MODE=1 --apply"], ["up --wait --yes", "rollback"]):
        for command in commands:
            clone.shoal(command)
        assert "  services.web.environment.KEY\n" in clone.shoal(UP, 1)


def test_edit_is_protected_after_a_deploy_without_files(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    team.deploy_edit("compose")
    with monkeypatch.context() as dashboard:
        dashboard.setattr("cli.stack.commit.request.with_sources", lambda _project, _sections, templates: templates)
        dashboard.setattr("cli.stack.commit.request.describe_origin", lambda _: None)
        team.laptop.shoal(f"{UP} --scale web=2")
    assert "  services.web.environment.KEY\n" in team.clone().shoal(UP, 1)


def test_edit_that_the_shell_exports_is_protected(team: Team) -> None:
    team.repository.commit(compose() | {".env": "MODE=sample"})
    team.laptop.write({".env": "MODE=hunter2"})
    with patch.dict(os.environ, MODE="hunter2"):
        team.laptop.shoal(UP)
    assert "uncommitted edit of .env" in team.clone().shoal(UP, 1)


def test_partial_deploy_ignores_the_secrets_and_volumes_of_other_services(team: Team) -> None:
    web = "secrets: [key], volumes: ['data:/data']"
    secrets = "secrets: {key: {file: key}}\n"
    team.repository.commit(compose(web, secrets + "volumes: {data: {}}"))
    edited = compose(web, secrets + "volumes: {data: {labels: [a=b]}}")
    (team.laptop.directory / "compose.yaml").write_text(edited["compose.yaml"])
    team.laptop.write({"key": "hunter2"})
    team.laptop.shoal(UP)

    clone = team.clone()
    clone.shoal(f"{UP} api")
    assert "  volumes.data.labels.a\n" in clone.shoal(f"{UP} web", 1)


def test_missing_secret_file_is_an_invalid_project(team: Team) -> None:
    team.repository.commit(compose("secrets: [key]", "secrets: {key: {file: key}}"))
    team.laptop.write({"key": "hunter2"})
    team.laptop.shoal(UP)
    assert "cannot read" in team.clone().shoal(UP, 15)


@pytest.mark.parametrize(("layout", "code"), [("env_file", 1), ("reference", 1), ("compose", 0)])
def test_edit_that_an_earlier_release_deployed_is_reported(team: Team, layout: str, code: int) -> None:
    with patch("cli.stack.commit.request.with_sources", lambda _project, _sections, templates: templates):
        team.deploy_edit(layout)
    team.repository.git("commit", "--allow-empty", "-m", "later")
    output = team.clone().shoal(UP, code)
    assert "uncommitted changes" in output
    assert output.count("  services.web.") == 1


def test_commit_and_shell_replace_values_that_an_earlier_release_deployed(team: Team) -> None:
    team.repository.commit(compose("env_file: .env") | {".env": "KEY=1\nMODE=app:${BUILD}"})
    team.laptop.write({"build.log": ""})
    with patch("cli.stack.commit.request.with_sources", lambda _project, _sections, templates: templates):
        team.laptop.shoal(UP)
    team.repository.commit({".env": "KEY=2\nMODE=app:${BUILD}"})
    with patch.dict(os.environ, BUILD="2"):
        team.clone().shoal(UP)
    assert team.laptop.environment() == {"KEY": "2", "MODE": "app:2"}


def test_clone_cannot_restore_what_an_edit_removed(team: Team) -> None:
    team.repository.commit(compose("ports: ['81:80'], env_file: .env") | {".env": "DEBUG=1"})
    team.laptop.write({"compose.yaml": "services: {web: {image: app, env_file: .env}}", ".env": ""})
    team.laptop.shoal(UP)
    output = team.clone().shoal(UP, 1)
    assert "  services.api\n  services.web.ports\n" in output
    assert "  services.web.environment.DEBUG\n" in output


def test_commit_can_rename_and_delete_files_but_not_add_an_override(team: Team) -> None:
    team.repository.commit(compose() | {OVERRIDE: "services: {web: {user: a}}"})
    team.clone("first").shoal(UP)
    team.repository.git("mv", "compose.yaml", "compose.yml")
    team.repository.git("mv", OVERRIDE, "compose.override.yml")
    team.repository.commit({"compose.override.yml": "services: {web: {user: b}}"})
    team.clone("second").shoal(UP)
    team.repository.git("rm", "compose.override.yml")
    team.repository.commit({})
    assert "  services.web.user\n" in team.laptop.shoal(UP, 1)
    team.clone("second").shoal(UP)

    team.repository.commit({OVERRIDE: "services: {web: {user: developer}}"})
    assert "  services.web.user\n" in team.laptop.shoal(UP, 1)


@pytest.mark.parametrize("prefix", ["compose", "compose.override"])
@pytest.mark.parametrize("is_clone", [False, True])
def test_commit_can_remove_settings_from_a_file_that_it_renames(team: Team, prefix: str, is_clone: bool) -> None:
    old = f"docker-{prefix}.yml"
    before = compose("user: a, deploy: {replicas: 3}")["compose.yaml"]
    team.repository.commit({"docker-compose.yml": compose()["compose.yaml"]} | {old: before})
    team.laptop.shoal(UP)
    team.repository.git("rm", old)
    team.repository.commit({f"{prefix}.yml": compose()["compose.yaml"]})

    checkout = team.clone() if is_clone else team.laptop
    assert "Without" not in checkout.shoal(UP)
    assert not checkout.container().get("User")


def test_commit_cannot_drop_replicas_by_uncovering_an_old_file(team: Team) -> None:
    team.repository.commit(compose("deploy: {replicas: 3}") | {"docker-compose.yml": compose()["compose.yaml"]})
    team.laptop.shoal(UP)
    team.repository.git("rm", "compose.yaml")
    team.repository.commit({})
    assert "  services.web.deploy.replicas\n" in team.laptop.shoal(UP, 1)


def test_renaming_a_file_does_not_undo_its_uncommitted_edit(team: Team) -> None:
    team.repository.commit({"docker-compose.yml": compose()["compose.yaml"]})
    team.laptop.write({"docker-compose.yml": compose("user: a")["compose.yaml"]})
    team.laptop.shoal(UP)
    team.repository.git("rm", "--force", "docker-compose.yml")
    team.repository.commit(compose())
    assert "  services.web.user\n" in team.clone().shoal(UP, 1)


@pytest.mark.parametrize("files", ["compose.yaml", "compose.yaml:other.yaml", f"compose.yaml:live.yaml:{OVERRIDE}"])
def test_commit_cannot_drop_replicas_by_selecting_other_files(team: Team, files: str) -> None:
    overrides = {
        "live.yaml": "services: {web: {deploy: {replicas: 3}}}",
        "other.yaml": "services: {web: {user: a}}",
        OVERRIDE: "services: {web: {deploy: {replicas: 1}}}",
    }
    team.repository.commit(compose() | overrides | {".env": "COMPOSE_FILE=compose.yaml:live.yaml"})
    team.laptop.shoal(UP)
    team.repository.commit({".env": f"COMPOSE_FILE={files}"})
    assert "  services.web.deploy.replicas\n" in team.clone().shoal(UP, 1)


def test_default_env_file_cannot_replace_a_forgotten_one(team: Team) -> None:
    team.repository.commit(compose() | {".env": "MODE=debug", "production.env": "MODE=safe"})
    team.laptop.shoal(f"{UP} --env-file production.env")
    assert "Pass `--env-file production.env`" in team.laptop.shoal(UP, 1)
    team.laptop.shoal(f"{UP} --env-file .env")


def test_unset_variable_is_removed_from_a_clone(team: Team) -> None:
    team.repository.commit(compose())
    team.laptop.write({".env": "MODE=1\nOTHER=1"})
    for command in ("env import .env", UP, "env unset MODE"):
        team.laptop.shoal(command)
    team.clone().shoal(UP)
    assert team.laptop.environment("api") == {}


def test_followed_repository_replaces_only_edits_made_while_following(team: Team) -> None:
    laptop = team.laptop
    team.deploy_edit("compose", "up --wait")
    url = laptop.cluster.push("shop", LAYOUTS["compose"][0])
    laptop.shoal(f"stack follow -p shop {url}")
    assert "uncommitted edit" in laptop.shoal("stack sync shop", 1)

    team.clone().shoal("up --wait --yes")
    laptop.cluster.push("shop", compose("environment: [KEY=sample], user: www"))
    for command in ("stack sync shop", "up --wait", "stack sync --force shop"):
        laptop.shoal(command)
    assert laptop.environment() == {"KEY": "sample"}


def test_repository_of_another_owner_is_reported(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    team.repository.commit(compose())
    monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")
    assert f"--add safe.directory {team.laptop.directory}`" in team.laptop.shoal(UP)


def test_committed_env_file_option_cannot_replace_a_stored_secret(team: Team) -> None:
    """This is Budibase's layout."""
    up = f"{UP} --env-file hosting.properties"
    team.repository.commit(compose() | {"hosting.properties": "MODE=sample"})
    team.laptop.write({"hosting.properties": "MODE=hunter2"})
    team.laptop.shoal(up)
    team.laptop.shoal("env import hosting.properties")
    clone = team.clone()
    assert "replace the stored values of these variables: MODE" in clone.shoal(up, 1)
    clone.shoal(UP)
    assert clone.revision() == 1

    clone.shoal(up, 1)
    clone.shoal(f"{up} --yes")
    team.repository.commit({"hosting.properties": "MODE=next"})
    team.clone().shoal(up)


def test_clone_cannot_drop_an_ignored_override_file(team: Team) -> None:
    """This is Weblate's layout."""
    team.repository.commit(compose() | {".gitignore": OVERRIDE})
    team.laptop.write({OVERRIDE: "services: {web: {ports: ['8080:80']}}"})
    team.laptop.shoal(UP)
    clone = team.clone()
    clone.shoal(f"{UP} -f compose.yaml api")
    assert f"Without {OVERRIDE}, these settings would change:\n  services.web.ports\n" in clone.shoal(UP, 1)
    clone.shoal(f"{UP} -f compose.yaml")


def test_clone_without_the_project_name_stops_at_the_stacks_port(team: Team) -> None:
    """This is OpenCTI's layout."""
    team.repository.commit({"compose.yaml": "services: {web: {image: app, user: $KEY, ports: ['8080:80']}}"})
    team.laptop.write({".env": "COMPOSE_PROJECT_NAME=shop\nKEY=hunter2"})
    team.laptop.shoal("up --wait")
    team.laptop.shoal("env import .env")
    clone = team.clone()
    assert "shop_web" in clone.shoal("up -d", 15)
    clone.shoal("plan -p shop")


def test_service_keeps_the_project_name_that_an_import_skips(team: Team) -> None:
    """This is InvenTree's layout. Invoice Ninja's also edits a tracked `.env`."""
    team.repository.commit(compose("env_file: .env") | {".env": "COMPOSE_PROJECT_NAME=shop\nKEY=sample"})
    team.laptop.write({".env": "COMPOSE_PROJECT_NAME=shop\nKEY=hunter2"})
    team.laptop.shoal("up --wait")
    team.laptop.shoal("env import .env")
    clone = team.clone()
    clone.shoal("up --wait")
    assert clone.revision() == 1

    clone.shoal("env set KEY=hunter3 --apply")
    clone.shoal("plan")
    assert clone.environment() == {"COMPOSE_PROJECT_NAME": "shop", "KEY": "hunter3"}


DATA = {OVERRIDE: "services: {web: {volumes: ['data:/data']}}\nvolumes: {data: {}}"}


@pytest.mark.parametrize("layout", ["env_file", "compose", "secret"])
def test_edit_stays_protected_after_down(team: Team, layout: str) -> None:
    team.repository.commit(DATA)
    team.deploy_edit(layout)
    team.laptop.shoal("down")
    job = team.clone()
    assert "uncommitted edit" in job.shoal(UP, 1)
    job.shoal(f"{UP} api")
    assert "uncommitted edit" in job.shoal(UP, 1)

    edit(job, layout, "hunter2")
    job.shoal(UP)
    job.shoal("down")
    edit(job, layout, "sample")
    job.shoal(UP)
    team.clone().shoal(UP)


@pytest.mark.parametrize("web", ["user: '${KEY:-sample}'", "env_file: [{path: .env, required: false}]"])
def test_untracked_env_file_is_needed_after_down(team: Team, web: str) -> None:
    team.repository.commit(compose(web) | DATA)
    team.laptop.write({".env": "KEY=hunter2"})
    for command in (UP, "down", "env set OTHER=1", "env unset OTHER"):
        team.laptop.shoal(command)
    assert "Without .env" in team.clone().shoal(UP, 1)
    assert "hunter2" not in str(team.laptop.cluster.get(f"{STACK_PATH}/variables/values?files=1"))

    team.laptop.shoal("env import .env")
    team.clone().shoal(UP)


@pytest.mark.parametrize(("files", "commands"), [({}, ["down"]), (DATA, ["down -v"]), (DATA, ["down", "down -v"])])
def test_clone_proceeds_after_down_without_data(team: Team, files: dict[str, str], commands: list[str]) -> None:
    team.repository.commit(files)
    team.deploy_edit("env_file", "up --wait")
    for command in commands:
        team.laptop.shoal(command)
    team.clone().shoal(UP)
    assert team.laptop.environment()["KEY"] == "sample"
