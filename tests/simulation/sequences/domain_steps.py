"""Turns the dashboard's domain on and off, while a stack of its own tries to claim the hostname and the proxy's ports.

No certificate is issued. These steps require virtual time.
"""

import json
from collections.abc import Callable
from pathlib import Path

from common.model import Cluster, Service
from common.web.service_routes import explicit_web_routes, route_hostnames
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import REPOSITORY
from tests.simulation.sequences.target import Result
from tests.simulation.sequences.virtual import VirtualCluster

DOMAIN_STACK = "portal"
SETTLE_TIME = 60  # seconds
HOSTNAMES = ("shoal.example.com", "other.example.com")
TRUSTED_HEADERS = {"none": [], "host": ["X-Forwarded-Host"], "two": ["X-Forwarded-Port", "X-Forwarded-Prefix"]}
CLAIMS = {
    "none": {},
    "route": {"x-shoal": {"web": "Shoal.example.com:80"}},
    "redirect": {"x-shoal": {"web": [{"address": "www.example.com:80", "redirect_from": ["shoal.example.com."]}]}},
    "label": {"deploy": {"labels": {"shoal.web": "other.example.com:80"}}},
    "wildcard": {"x-shoal": {"web": "*.example.com:80"}},
    "ingress": {"ports": ["442-443:442-443"]},
    "host": {"ports": [{"target": 80, "published": 80, "mode": "host"}]},
}


class DomainSteps:
    def __init__(self, target: VirtualCluster, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._directory = directory
        self._log = log
        self._hostname = ""
        self._trusted_headers: list[str] | None = None  # until a step sets them

    def do_domain_enable(self, hostname: str) -> None:
        is_free = not self._list_claims(hostname)
        result = self._change_domain("enable", hostname)
        require((result.code == 0) == is_free, "only-free-domain-is-enabled", result.output)
        if is_free:
            self._hostname = hostname

    def do_domain_disable(self) -> None:
        result = self._change_domain("disable")
        require(result.code == 0, "domain-is-disabled", result.output)
        self._hostname = ""

    def do_domain_claim(self, claim: str) -> None:
        service = {"image": f"{REPOSITORY}:0", "environment": {"APP": f"{DOMAIN_STACK}|worker|app|0|||"}}
        document = {"name": DOMAIN_STACK, "services": {"app": service | CLAIMS[claim]}}
        self._directory.mkdir(exist_ok=True)
        (self._directory / "compose.yaml").write_text(json.dumps(document))
        result = self._shoal("up", "-d")
        is_reserved = self._hostname and claim not in ("none", "wildcard") and "for the dashboard" in result.output
        is_proxy_port = "ports" in CLAIMS[claim] and any(
            f"in use by the proxy for service '{name}'" in result.output for name in self._list_routed_neighbors()
        )
        require(result.code == 0 or is_reserved or is_proxy_port, "only-reserved-claim-is-refused", result.output)

    def do_domain_rollback(self, scope: str) -> None:
        """Roll back the "stack" or its "service", which may be refused."""
        self._shoal(*(("rollback",) if scope == "stack" else ("service", "rollback", f"{DOMAIN_STACK}_app")))

    def do_domain_trust(self, choice: str) -> None:
        """Replace the headers that the load balancer in front of the domain supplies."""
        before = self._running_task_ids()
        flags = [f"--trusted-header={name}" for name in TRUSTED_HEADERS[choice] or [""]]
        result = self._shoal("web", "update", "--trusted=10.1.0.0/16", *flags)
        require(result.code == 0, "headers-are-trusted", result.output)
        require(self._running_task_ids() == before, "domain-restarts-nothing", flags)
        self._trusted_headers = TRUSTED_HEADERS[choice]

    def check_after_any_step(self) -> None:
        if self._trusted_headers is not None:
            (cluster,) = self._target.world.view.all(Cluster)
            require(cluster.web.trusted_headers == self._trusted_headers, "trusted-headers-are-kept", cluster.web)
        if self._hostname:
            claims = self._list_claims(self._hostname)
            require(not claims, "domain-is-exclusive", claims)

    def _list_claims(self, hostname: str) -> list[str]:
        claims = []
        for service in self._target.world.view.all(Service):
            ports = service.spec.endpoint_spec.ports if service.spec.endpoint_spec else []
            has_port = any(port.published_port in (80, 443) for port in ports)
            if has_port or hostname in route_hostnames(explicit_web_routes(service.spec)):
                claims.append(service.spec.name)
        return claims

    def _list_routed_neighbors(self) -> list[str]:
        """Return the services of other stacks that have a route, for which the proxy needs ports 80 and 443."""
        specs = (service.spec for service in self._target.world.view.all(Service))
        return [spec.name for spec in specs if spec.name != f"{DOMAIN_STACK}_app" and explicit_web_routes(spec)]

    def _change_domain(self, *arguments: str) -> Result:
        before = self._running_task_ids()
        result = self._shoal("cluster", "dashboard", *arguments)
        require(self._running_task_ids() == before, "domain-restarts-nothing", arguments)
        return result

    def _running_task_ids(self) -> set[str]:
        return {task.id for task in self._target.world.find_running(DOMAIN_STACK, "worker")}

    def _shoal(self, *arguments: str) -> Result:
        self._directory.mkdir(exist_ok=True)
        result = self._target.run_command(self._directory, arguments, None)
        self._log(f"    shoal {' '.join(arguments)} -> {result.code}\n{result.output if result.code else ''}")
        self._target.wait(SETTLE_TIME)
        return result
