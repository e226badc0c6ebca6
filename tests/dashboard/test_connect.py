"""Tests connecting a private repository and editing the followed stack, in Chromium on a real node."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.dashboard import private_repository
from tests.dashboard.live_node import button, consent_checkbox, open_route, running_node
from tests.harness.daemon import Daemon
from tests.harness.git_repository import GitRepository
from tests.harness.wait import until

INITIAL_ROUTE = "connect"  # opened by the `page` fixture
TOKEN = "hush-token"
PASSWORD = "hush-$pass'word"
MULTILINE_KEY = "-----BEGIN KEY-----\nhush\n-----END KEY-----\n"
EXAMPLE = "DB_PASSWORD=\nSECRET_KEY=change-me\n"
FILES = {
    "Dockerfile": "FROM busybox\nRUN echo compiled $((6 * 7)) assets\n",
    "compose.yaml": """name: shop
services:
  web:
    build: .
    command: [httpd, -f]
    init: true
    environment: {PASSWORD: "${PASSWORD:?}", SALT: "${SALT:-changeme}"}
""",
    "compose.override.yaml": "services: {web: {hostname: development}}",
    "production.yaml": "services: {web: {ports: ['${PORT}:80']}}",
    "blog/compose.yaml": "services: {web: {image: 'localhost:5000/blog', deploy: {replicas: 0}}}",
}


class Remote(NamedTuple):
    url: str
    token_file: Path
    repository: GitRepository


@pytest.fixture(scope="module")
def shoald() -> Iterator[Daemon]:
    with running_node("--registry", "localhost:5000") as (daemon, _):
        daemon.docker("swarm", "init", "--advertise-addr", "127.0.0.1")  # users need a cluster
        yield daemon


@pytest.fixture
def remote(shoald: Daemon, tmp_path: Path) -> Iterator[Remote]:
    repository = GitRepository(tmp_path)
    repository.commit(FILES)
    repository.git("branch", "next")
    repository.git("update-server-info")
    token_file = tmp_path / ".git" / "token"
    token_file.write_text(TOKEN)

    command = shoald.inside(sys.executable, private_repository.__file__)
    with subprocess.Popen(
        command, cwd=token_file.parent, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ) as server:
        try:
            yield Remote(server.stdout.readline().strip(), token_file, repository)
        finally:
            server.terminate()


def submit_field(page: Page, label: str, value: str) -> Locator:
    field = page.get_by_label(label, exact=True)
    field.fill(value)
    expect(page.locator("form button.primary")).to_be_enabled()
    field.press("Enter")
    return field


def expect_rejected_value(page: Page, label: str, value: str, message: str) -> None:
    field = submit_field(page, label, value)
    expect(field.locator("..").get_by_role("alert")).to_contain_text(message)
    expect(field).to_have_value(value)


def list_secrets_of(shoald: Daemon, stack: str) -> list[str]:
    names = shoald.shoal("secret", "ls", "--format", "{{.Name}}").stdout.split()
    return sorted(name for name in names if name.startswith(stack))


def test_repository_is_connected_after_mistakes(page: Page, shoald: Daemon, remote: Remote) -> None:
    main = page.locator("main")
    page.get_by_label("Repository URL").fill(remote.url)
    expect_rejected_value(page, "Access token", "", "provide them")
    expect_rejected_value(page, "Access token", "hush-wrong", "rejected the credentials")
    page.get_by_label("Access token").fill(TOKEN)
    expect_rejected_value(page, "Branch", "missing", "not found")
    submit_field(page, "Branch", "main")
    expect(main).to_contain_text("Stack shop will also use compose.override.yaml")
    expect(main).to_contain_text("Commits have the deploy role")
    expect(main).to_contain_text("changeme")
    page.get_by_label("PASSWORD", exact=True).fill(f"{PASSWORD}\n")
    page.get_by_label("SALT", exact=True).fill(MULTILINE_KEY)

    button(page, "Back").click()
    submit_field(page, "Compose files", "compose.yaml:production.yaml")
    expect_rejected_value(page, "PORT", "8" * 70_000, "exceeds")
    assert list_secrets_of(shoald, "shop") == []
    expect(main).to_contain_text(f"shoal stack follow -p shop --branch main --secret shop-git-token {remote.url}")
    expect(main).not_to_contain_text("hush")

    submit_field(page, "PORT", "8090")  # the stack stays, and the lines for a Dockerfile publish 8080
    expect(page.get_by_role("region", name="Build log")).to_contain_text("compiled 42 assets")
    expect(page.get_by_role("region", name="Addresses").get_by_role("link", name="8090")).to_be_visible()
    (service,) = json.loads(shoald.shoal("service", "inspect", "shop_web").stdout)
    environment = service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
    assert {f"PASSWORD={PASSWORD}", f"SALT={MULTILINE_KEY}"} <= set(environment)
    assert shoald.shoal("stack", "strict", "shop").stdout == "on\n"
    assert "hush" not in page.evaluate("JSON.stringify([location.href, localStorage, sessionStorage])")
    assert "hush" not in shoald.tail(10_000)


def open_project_form(page: Page, remote: Remote, stack: str) -> None:
    page.get_by_label("Access token").fill(TOKEN)
    page.get_by_label("Path", exact=True).fill("blog")
    page.get_by_label("Stack name").fill(stack)
    submit_field(page, "Repository URL", remote.url)
    expect(page.get_by_label("Strict stack")).to_be_checked()


def test_cleared_checkbox_turns_the_strict_setting_off(page: Page, shoald: Daemon, remote: Remote) -> None:
    open_project_form(page, remote, "lax")
    expect(page.locator("main")).not_to_contain_text("shoal stack strict")
    page.get_by_label("Strict stack").uncheck()
    expect(page.locator("main")).to_contain_text("shoal stack strict off lax")
    button(page, "Connect and deploy").click()
    expect(page.get_by_role("heading", name="Deploy of lax")).to_be_visible()
    assert shoald.shoal("stack", "strict", "lax").stdout == "off\n"
    open_route(page, "stacks/lax")
    expect(page.locator("main")).to_contain_text("off: deploys go ahead")


def test_edits_keep_the_other_settings(page: Page, shoald: Daemon, remote: Remote) -> None:
    created = shoald.shoal("user", "create", "--role", "deploy", "--stack", "blog", "--token", "ci")
    assert created.returncode == 0, created.stderr
    shoald.shoal("secret", "create", "blog-git-token", str(remote.token_file))
    followed = shoald.shoal(
        "stack", "follow", "-p", "blog", "--path", "blog", "--user", "ci", "--secret", "blog-git-token", remote.url
    )
    assert "restrictions of user ci" in followed.stdout, followed.stderr
    open_route(page, "stacks/blog")
    section = page.get_by_role("region", name="Git repository")
    dialog = page.get_by_role("dialog")

    button(section, "Change branch").click()
    expect_rejected_value(page, "Branch", "a:b", "invalid branch")
    submit_field(page, "Branch", "next")
    page.wait_for_url("**/deploys")
    open_route(page, "stacks/blog", fresh=True)

    button(section, "Rotate token").click()
    expect_rejected_value(page, "Access token", "hush-new", "rejected the credentials")
    remote.token_file.write_text("hush-new")
    remote.repository.git("branch", "-D", "next")  # changing the branch needs the new token first
    remote.repository.git("update-server-info")
    button(dialog, "Save").click()
    for text in ("blog-git-token-2", "next", "restrictions of user ci"):
        expect(section).to_contain_text(text)
    assert list_secrets_of(shoald, "blog") == ["blog-git-token", "blog-git-token-2"]

    button(section, "Stop following").click()
    button(dialog, "Stop following").click()
    expect(section).to_have_count(0)


def compose(settings: str = "") -> str:
    return f"services: {{web: {{image: 'localhost:5000/app', deploy: {{replicas: 0}}, {settings}}}}}"


def replace_files(remote: Remote, files: dict[str, str]) -> None:
    remote.repository.git("rm", "-r", "-q", ".")
    remote.repository.commit(files)
    remote.repository.git("update-server-info")


def inspect_repository(page: Page, remote: Remote, fields: dict[str, str] | None = None) -> None:
    for label, value in {"Access token": TOKEN, **(fields or {})}.items():
        page.get_by_label(label, exact=True).fill(value)
    submit_field(page, "Repository URL", remote.url)


def deploy(page: Page, shoald: Daemon, stack: str) -> set[str]:
    """Return the environment of the first deploy."""
    button(page, "Connect and deploy").click()
    expect(page.get_by_role("heading", name=f"Deploy of {stack}")).to_be_visible()
    until(lambda: shoald.shoal("service", "inspect", f"{stack}_web").returncode == 0, "the commit is deployed")
    (service,) = json.loads(shoald.shoal("service", "inspect", f"{stack}_web").stdout)
    return set(service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"])


def test_first_deploy_has_its_env_files(page: Page, shoald: Daemon, remote: Remote, tmp_path: Path) -> None:
    settings = "env_file: [.env, {path: web.env, format: raw}], environment: {DB: '${DB_PASSWORD:?}'}"
    replace_files(remote, {"compose.yaml": compose(settings), ".env.example": EXAMPLE})
    shoald.shoal("stack", "strict", "off", "files")
    inspect_repository(page, remote, {"Stack name": "files", "Compose files": "compose.yaml"})
    dotenv = page.get_by_role("region", name="Env file .env")
    main = page.locator("main")
    expect(dotenv).to_contain_text(".env.example lists DB_PASSWORD, SECRET_KEY.")
    expect(main).to_contain_text("Still needed: .env, web.env, DB_PASSWORD.")

    dotenv.get_by_label("Paste the file").fill("A=1\nB='hush")
    expect(dotenv.get_by_role("alert")).to_contain_text("line 2: unbalanced quotes")
    dotenv.get_by_label("Paste the file").fill(EXAMPLE)
    expect(main).to_contain_text("knows the value of SECRET_KEY")
    expect(main).to_contain_text("Still needed: web.env, DB_PASSWORD, a decision on the warning above.")

    saved = tmp_path / "production.txt"
    saved.write_text("DB_PASSWORD=hush-file\r\nSECRET_KEY='hush $key'\r\n", encoding="utf-16")
    dotenv.get_by_label("Or upload it").set_input_files(saved)
    page.get_by_role("region", name="Env file web.env").get_by_label("Paste the file").fill('RAW="a$b"')
    expect(main).to_contain_text("It sets RAW.")
    expect_rejected_value(page, "DB_PASSWORD", "8" * 70_000, "exceeds")
    assert shoald.call_api("/shoal/v1/cluster/stacks/files/variables") == []
    assert shoald.shoal("stack", "strict", "files").stdout == "off\n"

    page.get_by_label("DB_PASSWORD", exact=True).fill("hush-typed")
    assert {"DB=hush-typed", "SECRET_KEY=hush $key", 'RAW="a$b"'} <= deploy(page, shoald, "files")
    assert shoald.shoal("stack", "strict", "files").stdout == "on\n"
    assert "hush" not in shoald.tail(10_000)


def test_missing_dotenv_and_sample_password_need_a_decision(page: Page, shoald: Daemon, remote: Remote) -> None:
    settings = "env_file: .env, environment: {DB: '${DB_PASSWORD:-postgres}'}"
    replace_files(remote, {"compose.yaml": compose(settings), ".env.example": EXAMPLE})
    inspect_repository(page, remote, {"Stack name": "typed"})
    page.get_by_label("SECRET_KEY", exact=True).fill("hush-key")
    accept_samples = consent_checkbox(page)
    accept_samples.check()
    expect(button(page, "Connect and deploy")).to_be_disabled()

    page.get_by_label("I have no .env: use the variables below").check()
    expect(button(page, "Connect and deploy")).to_be_enabled()
    accept_samples.uncheck()
    expect(button(page, "Connect and deploy")).to_be_disabled()
    accept_samples.check()
    assert deploy(page, shoald, "typed") == {"DB=postgres", "SECRET_KEY=hush-key"}


def test_first_commit_with_an_override_file_needs_consent(page: Page, shoald: Daemon, remote: Remote) -> None:
    override = "services: {web: {environment: {DEBUG: '1'}}}"
    replace_files(remote, {"compose.yaml": compose(), "compose.override.yaml": override})
    inspect_repository(page, remote, {"Stack name": "debug"})
    button(page, "Connect and deploy").click()
    button(page, "Deploy anyway").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("alert")).to_contain_text("compose.override.yaml")
    assert shoald.shoal("service", "inspect", "debug_web").returncode != 0

    consent_checkbox(dialog).check()
    button(dialog, "Deploy").click()
    until(lambda: shoald.shoal("service", "inspect", "debug_web").returncode == 0, "the commit is deployed")


def test_found_compose_files_can_be_selected(page: Page, remote: Remote) -> None:
    files = {"docker-compose.prod.yml": f"name: chosen\n{compose()}", "docker/compose.mail.yaml": "services: {}"}
    replace_files(remote, files)
    inspect_repository(page, remote)
    expect(page.locator("form")).to_contain_text("the repository's root has no compose.yaml")
    expect_rejected_value(page, "Compose files", "prod.yml", "has no file prod.yml")
    expect_rejected_value(page, "Path", "nowhere", "has no file or directory nowhere")
    expect_rejected_value(page, "Path", "docker-compose.prod.yml", "is not among the compose files")

    for file in files:
        page.get_by_label(file).check()
    button(page, "Continue").click()
    expect(page.get_by_role("heading", name="Stack chosen")).to_be_visible()
    expect(page.locator("main")).to_contain_text(", ".join(files))


def test_dockerfile_gets_lines_that_work(page: Page, shoald: Daemon, remote: Remote) -> None:
    replace_files(remote, {"app/Dockerfile": "FROM busybox\nEXPOSE 80\n"})
    inspect_repository(page, remote, {"Stack name": "lines"})
    lines = page.get_by_role("group", name="Lines to add").locator("pre")
    expect(lines).to_contain_text("build: ./app restart: always")
    expect(lines).to_contain_text('ports: ["8080:80"]')

    remote.repository.commit({"compose.yaml": lines.inner_text()})
    remote.repository.git("update-server-info")
    button(page, "Continue").click()
    expect(button(page, "Connect and deploy")).to_be_enabled()
    expect(page.locator("main")).not_to_contain_text("cannot be read")

    page.get_by_text("Import a .env file").click()
    page.get_by_label("Paste the file").fill("SECRET_KEY=hush-key")
    assert "SECRET_KEY=hush-key" in deploy(page, shoald, "lines")
    shoald.shoal("stack", "rm", "lines")


def test_each_env_file_lists_the_example_next_to_it(page: Page, remote: Remote) -> None:
    examples = {".env.example": EXAMPLE, "api/.env.example": "API_URL=\n"}
    replace_files(remote, {"docker/compose.yaml": compose("env_file: [../.env, ../api/.env]"), **examples})
    inspect_repository(page, remote, {"Compose files": "docker/compose.yaml"})
    expect(page.get_by_role("region", name="Env file ../.env")).to_contain_text("lists DB_PASSWORD, SECRET_KEY.")
    expect(page.get_by_role("region", name="Env file ../api/.env")).to_contain_text("api/.env.example lists API_URL.")


@pytest.mark.parametrize("field", ["Path", "Compose files"])
def test_generic_directory_names_the_stack_only_for_the_command(
    page: Page, shoald: Daemon, remote: Remote, field: str
) -> None:
    replace_files(remote, {"docker/docker-compose.yml": compose()})
    inspect_repository(page, remote, {field: "docker/docker-compose.yml"})
    expect(page.get_by_role("heading", name="Stack site")).to_be_visible()

    shoald.shoal("secret", "create", "token", str(remote.token_file))
    source = {"URL": remote.url, "Path": "docker/docker-compose.yml", "ExplicitPath": True, "Secret": "token"}
    assert shoald.call_api("/shoal/v1/cluster/stacks/site/follow/name", "POST", body=source) == {"Name": "docker"}


def test_errors_name_no_flags(page: Page, shoald: Daemon, remote: Remote) -> None:
    replace_files(remote, {"compose.yaml": f"name: 'a b'\n{compose()}"})
    inspect_repository(page, remote)
    expect(page.locator("form").get_by_role("alert").first).to_contain_text(
        "only letters, digits, - and _ Correct that, or enter a stack name"
    )
    page.get_by_label("Stack name").fill("flagless")
    expect_rejected_value(page, "Deploy user", "nobody", "add or edit that user under Users")


def test_admin_role_is_given_only_on_request(page: Page, shoald: Daemon, remote: Remote) -> None:
    replace_files(remote, {"compose.yaml": compose("privileged: true, environment: [A=1]")})
    page.get_by_label("Admin role").check()
    inspect_repository(page, remote, {"Stack name": "agent"})
    expect(page.locator("main")).to_contain_text("Commits have the admin role")
    expect(page.locator("main")).to_contain_text("--admin")
    assert deploy(page, shoald, "agent") == {"A=1"}
