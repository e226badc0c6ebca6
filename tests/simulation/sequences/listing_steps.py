"""Lets an application list hostnames, while the stack of domain_steps.py and the dashboard claim some of them.

The application is polled only by `web hostnames --refresh`, and no certificate is issued. These steps require virtual time.
"""

import json
from collections.abc import Callable
from pathlib import Path

from common.model import Cluster, ListedHostname, Service, WebCertificate
from common.web.service_routes import covers_hostname, explicit_web_routes, route_hostnames
from tests.simulation.sequences.domain_steps import HOSTNAMES, SETTLE_TIME
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import REPOSITORY
from tests.simulation.sequences.target import Result
from tests.simulation.sequences.virtual import VirtualCluster

LISTING_STACK = "saas"
SERVICE = f"{LISTING_STACK}_app"
LISTS = {
    "customers": ["a.customer.example", "b.customer.example"],
    "claimed": ["a.customer.example", *HOSTNAMES],
    "empty": [],
}
BAD_REPLIES = {"blank": "", "page": "<h1>Error</h1>"}


class ListingSteps:
    def __init__(self, target: VirtualCluster, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._directory = directory
        self._log = log
        self._releases = 0
        self._listed: list[str] = []

    def do_listing_up(self, option: str) -> None:
        """Release a new version whose route has `hostnames_from` "on" or "off"."""
        self._releases += 1
        route = {"address": "app.saas.example:80"}
        if option == "on":
            route["hostnames_from"] = "http://app/domains"
        environment = {"APP": f"{LISTING_STACK}|worker|app|0|||", "RELEASE": str(self._releases)}
        service = {"image": f"{REPOSITORY}:0", "environment": environment, "x-shoal": {"web": [route]}}
        self._directory.mkdir(exist_ok=True)
        (self._directory / "compose.yaml").write_text(json.dumps({"name": LISTING_STACK, "services": {"app": service}}))
        self._shoal("up", "-d")

    def do_listing_rollback(self) -> None:
        self._shoal("rollback")

    def do_listing_down(self) -> None:
        self._shoal("down")

    def do_listing_leader(self) -> None:
        self._target.kill_leader()
        self._target.wait(SETTLE_TIME)

    def do_listing_reply(self, reply: str) -> None:
        self._target.daemon.hostname_list = BAD_REPLIES[reply] if reply in BAD_REPLIES else json.dumps(LISTS[reply])
        tasks = self._running_task_ids()
        result = self._shoal("web", "hostnames", "--refresh", SERVICE)

        is_accepted = reply in LISTS and self._has_option()
        require((result.code == 0) == is_accepted, "only-a-list-is-accepted", result.output)
        require(self._running_task_ids() == tasks, "list-restarts-nothing", reply)
        if is_accepted:
            self._listed = LISTS[reply]

    def check_after_any_step(self) -> None:
        if not self._releases:
            return
        if not self._has_option():
            self._listed = []

        view = self._target.world.view
        declared = {name for each in view.all(Service) for name in route_hostnames(explicit_web_routes(each.spec))}
        declared |= {each.dashboard_domain.hostname for each in view.all(Cluster) if each.dashboard_domain}
        expected = {name: not covers_hostname(declared, name) for name in self._listed}
        served = {entry.hostname: entry.is_served for entry in view.all(ListedHostname)}
        require(served == expected, "unclaimed-listed-names-are-served", (served, expected))

        ordered = {
            each.spec.name for each in view.all(WebCertificate) if each.listing and not each.listing.unused_since
        }
        require(ordered == {name for name in expected if expected[name]}, "served-names-get-certificates", ordered)

    def _has_option(self) -> bool:
        services = self._target.world.view.find(Service, "name", SERVICE)
        return any(route.hostnames_from for service in services for route in service.spec.web)

    def _running_task_ids(self) -> set[str]:
        return {task.id for task in self._target.world.find_running(LISTING_STACK, "worker")}

    def _shoal(self, *arguments: str) -> Result:
        self._directory.mkdir(exist_ok=True)
        result = self._target.run_command(self._directory, arguments, None)
        self._log(f"    shoal {' '.join(arguments)} -> {result.code}\n{result.output if result.code else ''}")
        self._target.wait(SETTLE_TIME)
        return result
