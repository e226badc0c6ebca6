"""Runs a manager and a worker on separate lab hosts, and signs users in to the manager's dashboard.

    def test_viewer_sees_a_new_stack(two_nodes: TwoNodes, sign_in: SignIn) -> None:
        alice = sign_in("alice", route="stacks")
        bob = sign_in("bob", role="view", route="stacks", is_phone=True)
        two_nodes.deploy("shop", {"services": {"web": sleeper(node="worker1")}})
        expect(bob.get_by_role("link", name="shop")).to_be_visible()

The fixtures are in conftest.py. The tests of a file share one lab and its users, so they need their own names for stacks, and must
start what they stop. Each test gets new pages. Two files can run concurrently, because a lab has its own network and disks.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from playwright.sync_api import Browser, Page, expect

from examples.lab.layout import LabError
from tests.dashboard.browser import CHROMIUM_FLAGS, PHONE, PageOpener, prepare_launcher
from tests.dashboard.live_node import button
from tests.dashboard.private_git import bridge_namespace
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.wait import until

USERS_PATH = "/shoal/v1/cluster/users"

SignIn = Callable[..., Page]  # `TwoNodes.sign_in` without its first argument


def sleeper(node: str = "", **keys: object) -> dict[str, object]:
    """Return a compose service that runs until it is stopped, on `node` if one is named."""
    service: dict[str, object] = {"image": "busybox", "command": "sleep 1d", "stop_signal": "SIGKILL"}
    if node:
        service["deploy"] = {"placement": {"constraints": [f"node.hostname=={node}"]}}
    return service | keys


class TwoNodes:
    """Holds the hosts manager1 and worker1, which have the busybox image, and a Chromium on their bridge."""

    def __init__(self, cluster_lab: ClusterLab, browser: Browser, directory: Path) -> None:
        self.lab = cluster_lab
        self.manager, self.worker = cluster_lab.hosts
        self.browser = browser
        self.origin = f"https://{self.manager.ip}:2376"
        self.tokens: dict[str, str] = {}  # by user name
        self._directory = directory

    def call_api(self, path: str, method: str = "GET", **options: Any) -> Any:
        """Call the manager's API as root. `options` are `body` and query parameters. Raises LabError."""
        return call_host_api(self.manager, path, method=method, **options)

    def deploy(self, stack: str, compose: dict[str, object], *flags: str) -> str:
        """Run `shoal up --detach` as root, and return its output. Raises LabError."""
        file = self._directory / stack / "compose.yaml"
        file.parent.mkdir(exist_ok=True)
        file.write_text(json.dumps(compose, indent=2))
        return self.manager.shoal("up", "--detach", "-p", stack, "-f", str(file), *flags)

    def set_user(self, name: str, role: str, stacks: Sequence[str] = ()) -> None:
        """Create the user, or change an existing user's permissions."""
        user = {"Role": role, "Stacks": stacks}
        if any(each["Spec"]["Name"] == name for each in self.call_api(USERS_PATH)):
            self.call_api(f"{USERS_PATH}/{name}/update", "POST", body=user, force="1")
        else:
            self.tokens[name] = self.call_api(USERS_PATH, "POST", body={"Name": name, **user})["Token"]

    def sign_in(
        self,
        visit: PageOpener,
        name: str,
        role: str = "admin",
        stacks: Sequence[str] = (),
        *,
        route: str = "",
        is_phone: bool = False,
    ) -> Page:
        """Give the user the role, and log in at `#/route` in a new browser context."""
        self.set_user(name, role, stacks)
        until(lambda: self._read_role(name) == role, f"the manager accepts {name} with the role {role}")

        device = PHONE if is_phone else {}
        page = visit(f"{self.origin}/dashboard/#/{route}", ignore_https_errors=True, **device)
        page.get_by_label("Access token").fill(self.tokens[name])
        button(page, "Log in").click()
        expect(page.locator("nav[aria-label=Pages]")).to_be_attached()
        expect(page.locator("main h1")).to_be_visible()
        return page

    def _read_role(self, name: str) -> str:
        """Return the role that the dashboard's server reports, or "" if it does not accept the user yet."""
        curl = ("curl", "-skfm5", "--noproxy", "*", "-H", f"Authorization: Bearer {self.tokens[name]}")
        with suppress(LabError):
            return json.loads(self.lab.outside(*curl, f"{self.origin}/dashboard/session"))["user"]["role"]
        return ""


@contextmanager
def running_two_nodes(browser: Browser, directory: Path) -> Iterator[TwoNodes]:
    with lab(1, 1) as cluster_lab:
        manager = cluster_lab.managers[0]
        cluster_lab.blueprint.flags.append("--dashboard")  # only a cluster's member accepts it
        manager.stop()
        manager.start()
        cluster_lab.cluster.until_ready()
        call_host_api(manager, "/shoal/v1/cluster/api", method="POST", body={})

        launcher = prepare_launcher(bridge_namespace(cluster_lab), directory)
        flags = [*CHROMIUM_FLAGS, "--no-proxy-server"]
        with closing(browser.browser_type.launch(executable_path=launcher, args=flags)) as lab_browser:
            yield TwoNodes(cluster_lab, lab_browser, directory)
