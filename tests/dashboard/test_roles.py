"""Tests that the setup forms give each role exactly what its commands allow, on both of the dashboard's servers."""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from common.auth.route_policy import RESTRICTED_ROLES, ROUTE_POLICY, allowed_api_routes
from common.version import VERSION
from tests.dashboard.browser import CHROMIUM_FLAGS, checked_pages, prepare_launcher
from tests.dashboard.form_actions import CLUSTER, ENV_FILE, FORM_ACTIONS, REPOSITORY, FormRequest
from tests.dashboard.live_node import button, open_route, running_node
from tests.dashboard.team import DashboardSession, Team
from tests.harness.wait import until

SERVERS = ("local", "manager")
COMPOSE_FILE = "services: {web: {image: 'localhost:5000/${COMPOSE_PROJECT_NAME}', deploy: {replicas: 0}}}"

Sessions = dict[str, dict[str, DashboardSession]]  # by role and server


@pytest.fixture(scope="module")
def team(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Team]:
    directory = tmp_path_factory.mktemp("team")
    (directory / ".env").write_bytes(ENV_FILE)
    compose_file = tmp_path_factory.mktemp("project") / "compose.yaml"
    compose_file.write_text(COMPOSE_FILE)

    with running_node("--registry", "localhost:5000") as (node, _):
        node.docker("swarm", "init", "--advertise-addr", node.address)
        node.stop()
        node.flags += ("--dashboard",)
        node.start()
        node.call_api(f"{CLUSTER}/api", "POST", body={})
        node.docker("secret", "create", "git-token", "-", stdin="token")
        node.docker("config", "create", "settings", "-", stdin="text")
        node.call_api(f"{CLUSTER}/stacks/site/follow", "POST", body={"URL": REPOSITORY})
        for stack in ("shop", "blog"):
            node.docker("tag", "busybox", f"localhost:5000/{stack}")
            node.docker("push", f"localhost:5000/{stack}")
            result = node.shoal("up", "--detach", "-p", stack, "-f", str(compose_file))
            assert result.returncode == 0, result.stderr
            node.call_api(f"{CLUSTER}/stacks/{stack}/variables", "POST", body={"Set": {"SIZE": "1"}})

        team = Team(node, directory)
        team.add_user("deploy", "shop", "site")
        for role in ("view", "metrics", "admin"):
            team.add_user(role)
        until(lambda: team.run_command("admin", "user ls")[0] == 0, "the manager accepts its users")
        yield team


@pytest.fixture(scope="module")
def sessions(team: Team) -> Iterator[Sessions]:
    # The metrics role can open neither dashboard, but can send a form's requests with its token.
    by_role = {"metrics": {"manager": DashboardSession(team.manager_origin, team.tokens["metrics"])}}
    with ExitStack() as servers:
        for role in ("admin", "deploy", "view"):
            local = servers.enter_context(team.run_local_dashboard(role))
            by_role[role] = {"local": local, "manager": team.sign_in_to_manager(role)}
        yield by_role


@pytest.fixture(scope="module")
def team_browser(team: Team, browser: Browser) -> Iterator[Browser]:
    launcher = prepare_launcher(team.netns.name, team.directory)
    with closing(browser.browser_type.launch(executable_path=launcher, args=CHROMIUM_FLAGS)) as instance:
        yield instance


def send_form_request(team: Team, origin: str, request: FormRequest, headers: dict[str, str]) -> tuple[int, str]:
    assert request.route.partition("?")[0] in ROUTE_POLICY, "a route that does not exist would be rejected too"
    method, path = request.route.format(name=request.name, id=request.name).split()
    return team.send(origin, method, path, request.body, headers)


@pytest.mark.parametrize("role", RESTRICTED_ROLES)
@pytest.mark.parametrize("name", FORM_ACTIONS)
def test_form_is_allowed_exactly_when_its_command_is(team: Team, sessions: Sessions, name: str, role: str) -> None:
    action = FORM_ACTIONS[name]
    exit_code, output = team.run_command(role, action.command)
    is_allowed = exit_code == 0
    assert is_allowed == (role in action.roles), output

    role_denial = f"(role {role}) is not allowed to"
    for session in sessions[role].values():
        for request in action.requests:
            status, text = send_form_request(team, session.origin, request, session.headers)
            details = (session.origin, request.route, text, output)
            if is_allowed:
                assert status < 300, details
            elif role_denial in output:
                assert status == 403, details
                assert role_denial in text, details
            else:  # the object is outside the user's stacks
                assert status in (403, 404), details
                assert json.loads(text)["message"] in output, details


@pytest.mark.parametrize("server", SERVERS)
def test_requests_need_the_session_and_the_dashboards_origin(team: Team, sessions: Sessions, server: str) -> None:
    session = sessions["admin"][server]
    assert team.send(session.origin, "GET", f"{CLUSTER}/api", None, session.headers)[0] == 200

    signed_in = {"Authorization": f"Bearer {session.token}"}
    other_port = f"{session.origin.rpartition(':')[0]}:1"
    rejections = [
        ({"Origin": session.origin}, 401),
        (session.headers | {"Authorization": "Bearer expired"}, 401),
        (signed_in | {"Origin": "https://other.example"}, 403),
        (signed_in | {"Origin": other_port}, 403),
        (signed_in | {"Sec-Fetch-Site": "cross-site"}, 403),
    ]
    if server == "local":
        rejections.append((signed_in | {"Host": "other.example", "Origin": "http://other.example"}, 403))

    requests = {request.route: request for action in FORM_ACTIONS.values() for request in action.requests}
    for request in requests.values():
        for headers, expected in rejections:
            status, text = send_form_request(team, session.origin, request, headers)
            assert status == expected, (request.route, headers, text)


def expect_offered(role: str, action: str, *controls: Locator) -> None:
    """Assert that the page has the controls if the role is allowed to perform the action, and lacks them otherwise."""
    for control in controls:
        if role in ("admin", *FORM_ACTIONS[action].roles):
            expect(control.first).to_be_visible()
        else:
            expect(control).to_have_count(0)


def open_titled_page(page: Page, route: str, title: str) -> None:
    open_route(page, route)
    expect(page.locator("main h1")).to_have_text(title)


def links_to(page: Page, route: str) -> Locator:
    return page.locator(f'a[href="#/{route}"]')


def check_stack_pages(page: Page, role: str) -> None:
    open_titled_page(page, "stacks", "Stacks")
    expect_offered(role, "connect-repository", links_to(page, "connect"))
    open_titled_page(page, "connect", "Connect a repository")
    expect_offered(role, "connect-repository", page.get_by_label("Repository URL"))

    open_titled_page(page, "stacks/site", "site")
    expect(page.get_by_role("region", name="Git repository")).to_be_visible()
    expect_offered(role, "change-branch", button(page, "Change branch"))
    expect_offered(role, "rotate-git-token", button(page, "Add token"))
    expect_offered(role, "stop-following", button(page, "Stop following"))

    open_titled_page(page, "stacks/shop/variables", "shop")
    expect(page.locator("main")).to_contain_text("SIZE")
    expect_offered(role, "import-env-file-of-shop", button(page, "Import"))
    open_route(page, "stacks/blog/variables")
    expect(page.locator("main h1")).not_to_have_text("shop")
    title = page.get_by_role("heading", name="blog", exact=True)  # unlike the variables, it needs no request
    expect_offered(role, "list-variables-of-blog", title, page.get_by_text("SIZE", exact=True))
    expect_offered(role, "import-env-file-of-blog", button(page, "Import"))


def check_cluster_pages(page: Page, role: str) -> None:
    open_titled_page(page, "users", "Users")
    expect_offered(role, "list-users", links_to(page, "users"))
    expect_offered(role, "add-user", button(page, "Add user"))
    expect_offered(role, "edit-user", button(page, "Edit view"))
    expect_offered(role, "replace-token", button(page, "Replace token of view"))
    expect_offered(role, "remove-user", button(page, "Remove view"))
    expect_offered(role, "enable-remote-access", page.get_by_role("region", name="Remote access"))

    open_titled_page(page, "secrets", "Secrets")
    expect_offered(role, "list-targets", links_to(page, "targets"))
    open_titled_page(page, "targets", "Backup targets")
    expect(page.locator("main [aria-busy=true]")).to_have_count(0)
    expect_offered(role, "add-target", button(page, "Add target"))
    expect_offered(role, "show-backup-schedule", page.get_by_role("region", name="Cluster backups"))

    open_titled_page(page, "events", "Events")
    expect_offered(role, "announce-deploys", links_to(page, "notify"))


@pytest.mark.parametrize("server", SERVERS)
@pytest.mark.parametrize("role", ["admin", "deploy", "view"])
def test_pages_offer_only_allowed_actions(team_browser: Browser, sessions: Sessions, role: str, server: str) -> None:
    session = sessions[role][server]
    storage = {"origin": session.origin, "localStorage": [{"name": "shoal.token", "value": session.token}]}
    with checked_pages(team_browser) as visit:
        page = visit(
            f"{session.origin}/dashboard/#/stacks", ignore_https_errors=True, storage_state={"origins": [storage]}
        )
        check_stack_pages(page, role)
        check_cluster_pages(page, role)


def test_viewer_is_offered_no_repair_or_removal(team: Team, team_browser: Browser, sessions: Sessions) -> None:
    session = sessions["view"]["manager"]
    storage = {"origin": session.origin, "localStorage": [{"name": "shoal.token", "value": session.token}]}
    with checked_pages(team_browser) as visit:
        page = visit(f"{session.origin}/dashboard/", ignore_https_errors=True, storage_state={"origins": [storage]})
        pages = {"network": "Checked 1 node", "images": "blog", "images/shop": "latest", "configs": "settings"}
        for route, loaded_text in pages.items():
            open_route(page, route)
            expect(page.locator("main")).to_contain_text(loaded_text, timeout=60_000)
            expect(page.get_by_role("button", name=re.compile("^(Repair|Prune|Remove|Show) ?"))).to_have_count(0)


def test_metrics_role_can_open_neither_dashboard(team: Team, team_browser: Browser) -> None:
    denial = "(role metrics) is not allowed"
    exit_code, output = team.run_command("metrics", "dashboard --no-browser")
    assert exit_code == 1
    assert denial in output

    with checked_pages(team_browser) as visit:
        page = visit(f"{team.manager_origin}/dashboard/", ignore_https_errors=True)
        page.get_by_label("Access token").fill(team.tokens["metrics"])
        button(page, "Log in").click()
        expect(page.get_by_role("alert")).to_contain_text(f"{denial} to open the dashboard")


def test_empty_cluster_offers_the_setup_steps_only_to_admins(visit, serve) -> None:
    server = serve(12)
    server.mock.cluster |= {"services": [], "tasks": [], "stacks": []}
    page = visit(server.address)
    steps = page.get_by_role("region", name="Get started")
    expect(steps).to_be_visible()

    session = {"server": "host-1", "version": VERSION}
    page.route("**/dashboard/session", lambda route: route.fulfill(json=session))
    for role in ("deploy", "view"):
        session["user"] = {"name": role, "role": role, "stacks": [], "allowed": allowed_api_routes(role)}
        page.reload()
        expect(page.get_by_text("No services yet")).to_be_visible()
        expect(steps).to_have_count(0)
