"""Tests which changes of local values stop a deploy, and that ordinary ones pass without a warning."""

import os
from unittest.mock import patch

import pytest

from cli.api.client import DaemonClient
from cli.stack.deployed.node import DeployTargetNode
from tests.harness.git_repository import GitRepository
from tests.simulation.variables.checkout import Checkout

pytestmark = pytest.mark.long

UP = "up --no-start"
LOSS = "to an empty one, a sample or a default: KEY\n"
OVERRIDDEN = "would replace the stored values of these variables: KEY\n"
PLAIN = "environment: {KEY: '${KEY}'}"
DEFAULT = "environment: {KEY: '${KEY:-changeme}'}"
ENV_FILE = "env_file: .env"
INHERITED = "environment: [KEY]"


class Pipeline:
    """Runs each job in a new shallow clone, in a new directory."""

    def __init__(self, laptop: Checkout) -> None:
        self._laptop = laptop
        self._repository = GitRepository(laptop.directory / "repository")
        self._job_count = 0

    def commit(self, web: str, files: dict[str, str] | None = None, rest: str = "") -> None:
        service = f"web: {{image: 'app:${{TAG:-1}}', volumes: ['data:/data'], {web}}}"
        compose = f"name: shop\nservices: {{{service}}}\nvolumes: {{data: {{}}}}\n{rest}"
        self._repository.commit({"compose.yaml": compose, **(files or {})})

    def start_job(self, files: dict[str, str] | None = None) -> Checkout:
        self._job_count += 1
        job = Checkout(self._laptop.cluster, self._laptop.directory / f"job{self._job_count}")
        url = self._repository.directory.as_uri()
        self._repository.git("clone", "-q", "--depth=1", url, str(job.directory))
        job.write(files or {})
        return job


@pytest.fixture
def pipeline(laptop: Checkout) -> Pipeline:
    return Pipeline(laptop)


def expect_pass(checkout: Checkout, flags: str = "", **shell: str) -> None:
    with patch.dict(os.environ, shell):
        output = checkout.shoal(f"{UP} {flags}")
    lines = [line for line in output.splitlines() if "variable is not set" not in line]  # as in Compose
    assert [line for line in lines if "WARNING" in line or "would" in line] == []


def expect_stop(checkout: Checkout, text: str, flags: str = "", **shell: str) -> None:
    with patch.dict(os.environ, shell):
        output = checkout.shoal(f"{UP} {flags}", 1)
    assert (output.count(text), output.count("would")) == (1, 1), output
    assert "hunter2" not in output


@pytest.mark.parametrize("shell", [{}, {"KEY": ""}])
@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize(("web", "files"), [(PLAIN, {}), (PLAIN, {".env": "KEY=sample"}), (DEFAULT, {})])
def test_job_without_its_secret_stops_with_one_finding(
    pipeline: Pipeline, web: str, files: dict[str, str], is_down: bool, shell: dict[str, str]
) -> None:
    pipeline.commit(web, files)
    job = pipeline.start_job()
    expect_pass(job, KEY="hunter2")
    if is_down:
        job.shoal("down")
    expect_stop(pipeline.start_job(), LOSS, **shell)
    expect_pass(pipeline.start_job(), KEY="rotated")


def test_removal_that_finds_no_volume_keeps_the_source_of_a_secret(pipeline: Pipeline) -> None:
    pipeline.commit(PLAIN)
    job = pipeline.start_job()
    expect_pass(job, KEY="hunter2")
    job.shoal("down")
    job.shoal("down -v -p shop")
    expect_stop(job, LOSS)


@pytest.mark.parametrize("line", ["KEY=", "", "KEY=sample"])
@pytest.mark.parametrize("web", [PLAIN, DEFAULT, ENV_FILE, INHERITED])
def test_generated_env_file_can_rotate_a_secret_but_not_lose_it(pipeline: Pipeline, web: str, line: str) -> None:
    pipeline.commit(web, {".env.example": "KEY=sample"})
    expect_pass(pipeline.start_job({".env": "TAG=1\nKEY=first"}))
    expect_pass(pipeline.start_job({".env": "TAG=2\nKEY=hunter2"}))

    job = pipeline.start_job({".env": f"TAG=3\n{line}"})
    expect_stop(job, LOSS)
    job.shoal(f"{UP} --yes")
    expect_pass(pipeline.start_job({".env": f"TAG=4\n{line}"}))


@pytest.mark.parametrize("web", [PLAIN, DEFAULT, ENV_FILE])
def test_reused_workspace_cannot_empty_a_secret(pipeline: Pipeline, web: str) -> None:
    pipeline.commit(web)
    job = pipeline.start_job({".env": "KEY=hunter2"})
    expect_pass(job)
    job.write({".env": "KEY="})
    expect_stop(job, LOSS)


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize(
    ("reference", "files"),
    [("DEBUG", {}), ("DEBUG=${DEBUG:-}", {}), ("DEBUG=${DEBUG:-0}", {}), ("DEBUG", {".env": "DEBUG=0"})],
)
def test_checkout_can_drop_its_switch(pipeline: Pipeline, reference: str, files: dict[str, str], is_down: bool) -> None:
    pipeline.commit(f"environment: ['{reference}']", files)
    laptop = pipeline.start_job()
    expect_pass(laptop, TAG="v2", DEBUG="1")
    if is_down:
        laptop.shoal("down")
    expect_pass(laptop, TAG="v2")
    expect_pass(laptop)


@pytest.mark.parametrize("value", ["", "next"])
@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize(("web", "flags"), [(PLAIN, ""), (ENV_FILE, ""), (PLAIN, "--env-file live.env")])
def test_commit_can_empty_or_change_a_value(
    pipeline: Pipeline, web: str, flags: str, is_down: bool, value: str
) -> None:
    name = "live.env" if flags else ".env"
    pipeline.commit(web, {name: "KEY=first"})
    job = pipeline.start_job()
    expect_pass(job, flags)
    if is_down:
        job.shoal("down")
    pipeline.commit(web, {name: f"KEY={value}"})
    expect_pass(pipeline.start_job(), flags)
    assert job.environment() == {"KEY": value}


@pytest.mark.parametrize("web", [PLAIN, ENV_FILE])
def test_commit_can_change_the_example_that_jobs_copy(pipeline: Pipeline, web: str) -> None:
    for value in ("first", "second", ""):
        pipeline.commit(web, {".env.example": f"KEY={value}"})
        expect_pass(pipeline.start_job({".env": f"KEY={value}"}))


@pytest.mark.parametrize("example", ["env.example", "example.env", "sample.env"])
def test_example_that_is_not_hidden_supplies_the_samples(pipeline: Pipeline, example: str) -> None:
    pipeline.commit("environment: [KEY, DOMAIN]", {example: "KEY=sample\nDOMAIN=internal"})
    expect_pass(pipeline.start_job({".env": "KEY=hunter2\nDOMAIN=internal"}))

    pipeline.commit("environment: [KEY, DOMAIN]", {example: "KEY=sample"})
    expect_stop(pipeline.start_job({".env": "KEY=sample"}), LOSS)
    expect_pass(pipeline.start_job({".env": "KEY=hunter2"}))


@pytest.mark.parametrize("value", ["local", ""])
@pytest.mark.parametrize(("web", "files"), [(PLAIN, {}), ("user: $URL", {".env": "URL=db:${KEY}"})])
def test_shell_needs_consent_once_to_replace_a_stored_value(
    pipeline: Pipeline, web: str, files: dict[str, str], value: str
) -> None:
    pipeline.commit(web, files)
    laptop = pipeline.start_job()
    laptop.shoal("env set KEY=hunter2")
    expect_pass(laptop, TAG="2", KEY="hunter2")
    expect_stop(laptop, OVERRIDDEN, TAG="2", KEY=value)

    with patch.dict(os.environ, KEY=value):
        laptop.shoal(f"{UP} --yes")
    expect_pass(laptop, TAG="3", KEY=value)


def test_override_of_a_stored_value_stays_accepted_after_down(pipeline: Pipeline) -> None:
    pipeline.commit(PLAIN)
    laptop = pipeline.start_job()
    laptop.shoal("env set KEY=hunter2")
    with patch.dict(os.environ, KEY="local"):
        laptop.shoal(f"{UP} --yes")
    laptop.shoal("down")
    expect_pass(laptop, KEY="local")


def test_uncommitted_env_file_option_cannot_replace_a_stored_value(pipeline: Pipeline) -> None:
    pipeline.commit(PLAIN)
    laptop = pipeline.start_job({"dev.env": "KEY=local"})
    laptop.shoal("env set KEY=hunter2")
    expect_stop(laptop, OVERRIDDEN, "--env-file dev.env")


def test_secret_file_stays_protected_after_down(pipeline: Pipeline) -> None:
    pipeline.commit("secrets: [key]", rest="secrets: {key: {file: key}}")
    job = pipeline.start_job({"key": "hunter2"})
    expect_pass(job)
    job.shoal("down")
    expect_stop(pipeline.start_job({"key": "test"}), "would replace secrets.key")
    expect_pass(pipeline.start_job({"key": "hunter2"}))


def test_secret_file_stays_protected_after_a_deploy_of_another_service(pipeline: Pipeline) -> None:
    pipeline.commit("secrets: [key]}, docs: {image: app", rest="secrets: {key: {file: key}}")
    expect_pass(pipeline.start_job({"key": "hunter2"}))
    laptop = pipeline.start_job({"key": "test"})
    expect_pass(laptop, "docs")
    expect_stop(laptop, "would replace secrets.key")

    laptop.shoal(f"{UP} --yes")
    laptop.write({"key": "rotated"})
    expect_pass(laptop)


def test_checkout_can_edit_a_tracked_config(pipeline: Pipeline) -> None:
    pipeline.commit("configs: [site]", {"site": "first"}, "configs: {site: {file: site}}")
    expect_pass(pipeline.start_job())
    expect_pass(pipeline.start_job({"site": "edited"}))


@pytest.mark.parametrize("is_down", [False, True])
def test_blank_file_cannot_replace_a_secret(pipeline: Pipeline, is_down: bool) -> None:
    pipeline.commit("secrets: [key]", rest="secrets: {key: {file: key}}")
    job = pipeline.start_job({"key": "\n"})
    expect_pass(job)
    job.write({"key": "hunter2"})
    expect_pass(job)
    if is_down:
        job.shoal("down")

    job.write({"key": "\n"})
    expect_stop(job, "The blank file key would replace secrets.key")
    job.shoal(f"{UP} --yes")
    expect_pass(job)


def test_config_outside_git_is_code_but_an_untracked_one_is_not(pipeline: Pipeline, clone: Checkout) -> None:
    pipeline.commit("configs: [site]", rest="configs: {site: {file: site}}")
    job = pipeline.start_job({"site": "first"})
    expect_pass(job)
    expect_stop(pipeline.start_job({"site": "local"}), "would replace configs.site")

    (clone.directory / "compose.yaml").write_text((job.directory / "compose.yaml").read_text())
    clone.write({"site": "edited"})
    expect_pass(clone)


@pytest.mark.parametrize("web", ["environment: {KEY: $KEY, BETA: $BETA}", ENV_FILE])
def test_generated_env_file_can_return_a_switch_to_its_sample(pipeline: Pipeline, web: str) -> None:
    pipeline.commit(web, {".env.example": "KEY=sample\nBETA=false"})
    expect_pass(pipeline.start_job({".env": "KEY=hunter2\nBETA=true"}))
    expect_stop(pipeline.start_job({".env": "KEY=development\nBETA=false"}), "or a default: BETA\n")
    expect_pass(pipeline.start_job({".env": "KEY=hunter2\nBETA=false"}))


@pytest.mark.parametrize(("web", "is_lost"), [(ENV_FILE, False), (DEFAULT, False), (INHERITED, False), (PLAIN, True)])
def test_generated_env_file_can_drop_what_the_example_has_dropped(pipeline: Pipeline, web: str, is_lost: bool) -> None:
    pipeline.commit(web, {".env.example": "TAG=1\nKEY="})
    expect_pass(pipeline.start_job({".env": "TAG=2\nKEY=hunter2"}))
    pipeline.commit(web, {".env.example": "TAG=1"})
    job = pipeline.start_job({".env": "TAG=3"})
    assert (LOSS in job.shoal(UP, int(is_lost))) == is_lost


def test_checkout_can_drop_any_value_that_has_a_default(pipeline: Pipeline) -> None:
    pipeline.commit(DEFAULT)
    laptop = pipeline.start_job()
    expect_pass(laptop, KEY="app:*")
    expect_pass(laptop)


@pytest.mark.parametrize("flags", ["", "-f compose.yaml"])
@pytest.mark.parametrize(
    ("extra", "loss"),
    [
        ("services: {web: {x-shoal: {web: 'shop.example.com:80'}}}", "the route shop.example.com"),
        ("volumes: {data: {x-shoal: {copies: 1}}}", "replicas of volume data"),
        ("services: {web: {user: debug}, monitor: {image: app, deploy: {replicas: 2}}}", ""),
    ],
)
def test_fewer_files_cannot_drop_a_protection_after_down(pipeline: Pipeline, flags: str, extra: str, loss: str) -> None:
    pipeline.commit("user: www", {"prod.yaml": extra})
    job = pipeline.start_job()
    job.shoal(f"{UP} -f compose.yaml -f prod.yaml")
    job.shoal("down -p shop")
    if loss:
        expect_stop(job, f"Without prod.yaml, the stack would lose {loss}.", flags)
        job.shoal(f"{UP} {flags} --yes")
        job.shoal("down")
    expect_pass(job, flags)


def test_omitted_file_is_compared_after_down_without_its_required_variables(pipeline: Pipeline) -> None:
    pipeline.commit("user: www", {"prod.yaml": "services: {web: {deploy: {replicas: 3}, user: '${KEY:?}'}}"})
    job = pipeline.start_job()
    expect_pass(job, "-f compose.yaml -f prod.yaml", KEY="hunter2")
    job.shoal("down -p shop")
    expect_stop(job, "Without prod.yaml, the stack would lose replicas of service web.")


OVERRIDE = {"compose.override.yaml": "services: {web: {user: developer}}"}


def test_only_a_first_remote_deploy_needs_consent_for_the_override_file(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(DaemonClient, "is_remote", True)
    pipeline.commit("user: www", OVERRIDE)
    job = pipeline.start_job()
    expect_stop(job, "would apply compose.override.yaml")
    assert "would apply compose.override.yaml" in job.shoal("compose run --detach web", 1)
    expect_pass(job, "-f compose.yaml -f compose.override.yaml")
    expect_pass(job)
    job.shoal("down")
    expect_pass(pipeline.start_job())


def test_remote_development_node_applies_the_override_file(pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DaemonClient, "is_remote", True)
    monkeypatch.setattr(DeployTargetNode, "is_development", True)
    pipeline.commit("user: www", OVERRIDE)
    job = pipeline.start_job()
    expect_pass(job)
    assert job.container()["User"] == "developer"
