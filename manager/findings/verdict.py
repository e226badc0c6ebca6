"""Decides whether a service works for its users: its tasks, ports, routes, DNS records and certificates.

`shoal up`, `stack deploy`, `status`, `web ls`, `doctor`, notifications and the dashboard all report these problems.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from typing import NamedTuple

from common.model import Secret, Service, WebRoute
from common.protocol.checkup import ERROR, WARNING
from common.reasons import Reason
from common.web.idn import display_hostname
from common.web.service_routes import (
    explicit_web_routes,
    is_localhost_name,
    is_private_hostname,
    needs_acme_certificate,
    route_hostnames,
    terminates_tls,
)
from manager.dispatcher.proxy_config import services_with_routes
from manager.findings import route_problems
from manager.findings.cut_off import suggest_failover
from manager.findings.web_details import CustomCertificateStatus, custom_certificate_ids, inspect_custom_certificate
from manager.state.services.health import FAILED, HEALTHY, ServiceHealth, assess_health
from manager.state.stacks.secondary_jobs import is_failed_secondary_job
from manager.state.status.problems import (
    CERTIFICATE,
    DNS,
    PORT,
    ROUTE,
    TASKS,
    ServiceProblem,
    find_crash_loop_problem,
    find_denied_pull,
    find_port_problem,
    find_reload_problem,
    find_restore_problem,
    find_task_problem,
    with_restart_remedy,
)
from manager.state.status.recent_restarts import RecentRestarts, find_recent_restarts
from manager.state.tasks.sidecars import is_one_off_command
from manager.state.web.web_certificates import find_serving_certificate
from manager.store.base import StoreView
from manager.validation.ignored_settings import unenforced_access_controls
from manager.validation.node_policy import is_development_cluster
from manager.web_dns import HostnameChecker


class ServiceVerdict(NamedTuple):
    """Holds the health of a service's tasks, all of its problems (errors first) and its recent restarts.

    `is_excused` means that it has failed, but is only a job of a secondary project.
    """

    health: ServiceHealth
    problems: list[ServiceProblem]
    restarts: RecentRestarts | None
    is_excused: bool = False


class ServiceAssessor:
    """Assesses the services of one view, without I/O.

    DNS problems are those that `hostnames` has already found. Without `unseal`, certificates from secrets are not inspected.
    """

    def __init__(
        self,
        view: StoreView,
        hostnames: HostnameChecker | None = None,
        unseal: Callable[[Secret], Secret] | None = None,
    ) -> None:
        self._view = view
        self._hostnames = hostnames
        self._unseal = unseal

    def assess(self, service: Service) -> ServiceVerdict:
        """Return the verdict. The automatic `.localhost` route is not part of it, because the service may not speak HTTP."""
        health = assess_health(self._view, service)
        if is_one_off_command(service):
            return ServiceVerdict(health, _find_one_off_problems(self._view, service, health), None)

        restarts = find_recent_restarts(self._view, service)
        if is_failed_secondary_job(self._view, service):
            return ServiceVerdict(health, [], restarts, is_excused=True)

        task_problem = find_task_problem(service, health)
        if task_problem and health.cause == Reason.NODE_DOWN:
            task_problem = task_problem._replace(remedy=suggest_failover(self._view, service) or task_problem.remedy)
        if task_problem is None or task_problem.level != ERROR:
            task_problem = find_crash_loop_problem(service, health, restarts) or task_problem
        if task_problem and task_problem.cause and (denied := find_denied_pull(self._view, service)):
            task_problem = task_problem._replace(cause=denied)
        if task_problem:
            task_problem = with_restart_remedy(self._view, task_problem, service, health)

        problems = [*filter(None, (task_problem, find_port_problem(self._view, service)))]
        problems += filter(None, (find_restore_problem(self._view, service), find_reload_problem(self._view, service)))
        if not service.stopped:
            for route in explicit_web_routes(service.spec):
                problems += self._additional_route_problems(service, route, health)
        problems.sort(key=lambda problem: problem.level != ERROR)
        return ServiceVerdict(health, problems, restarts)

    def _additional_route_problems(
        self, service: Service, route: WebRoute, health: ServiceHealth
    ) -> Iterator[ServiceProblem]:
        """Yield the route's problems with its address, except for those that only repeat the state of the tasks."""
        address = f"{display_hostname(route.host)}{route.path}"
        have_tasks_exited = health.state == HEALTHY and health.done > 0
        for problem in self.route_problems(service, route, health):
            if problem.level == ERROR and problem.check in (CERTIFICATE, DNS) and self._is_side_route(service, route):
                problem = problem._replace(level=WARNING)
            if problem.check == TASKS and have_tasks_exited and not route.maintenance:
                remedy = f"check `shoal service logs {service.spec.name}`: a server must keep running in the foreground"
                yield ServiceProblem(ROUTE, ERROR, f"{address}: the service's tasks have exited", remedy)
            elif problem.check == DNS:
                yield problem
            elif problem.check not in (TASKS, PORT):
                yield problem._replace(text=f"{address}: {problem.text}")

    def _is_side_route(self, service: Service, route: WebRoute) -> bool:
        """Return whether the route's hostname has never served, while another hostname of the service does."""
        if not route_problems.has_never_served(self._view, service, route):
            return False
        return any(other.host != route.host and self._is_serving(other) for other in explicit_web_routes(service.spec))

    def _is_serving(self, route: WebRoute) -> bool:
        """Return whether visitors reach the application at the route's hostname, as far as DNS and certificates show."""
        if route.redirect or is_localhost_name(route.host):
            return False
        dns_problem = self._hostnames.problems.get(route.host) if self._hostnames else None
        if dns_problem and dns_problem.level == ERROR:
            return False
        if not needs_acme_certificate(route):
            return all(finding.level != ERROR for finding in self.custom_certificate(route).findings)
        certificate = find_serving_certificate(self._view, route.host)
        return certificate is not None and certificate.not_after > self._view.now

    def route_problems(self, service: Service, route: WebRoute, health: ServiceHealth) -> Iterator[ServiceProblem]:
        """Yield the problems of one route, ending with those of single nodes."""
        view = self._view
        if problem := route_problems.find_backend_problem(view, service, route, health):
            yield problem
        yield from route_problems.find_config_problems(view, service, route)
        yield from route_problems.find_share_problems(view, route)
        yield from route_problems.find_acme_problems(view, route)

        for finding in self.custom_certificate(route).findings:
            text = f"{finding.text}: {finding.next}"
            yield ServiceProblem(CERTIFICATE, finding.level, text, secret_id=self._certificate_secret_id(route))
        for setting in unenforced_access_controls(view, service.spec):
            if setting.host_path in ("", route.host_path):
                yield ServiceProblem(ROUTE, WARNING, setting.reason)
        if self._hostnames is not None and not is_development_cluster(view):  # it gets notices instead
            for text, found in self._hostnames.problems_for(route).items():
                yield ServiceProblem(DNS, found.level, text, found.hint)
        yield from self._proxy_problems

    def custom_certificate(self, route: WebRoute) -> CustomCertificateStatus:
        """Inspect the certificate from a secret that nodes present for the route, if there is one."""
        if self._unseal is None or not terminates_tls(route):
            return CustomCertificateStatus(None, [])
        return inspect_custom_certificate(self._view, route, self._certificate_secret_id(route), self._unseal)

    def _certificate_secret_id(self, route: WebRoute) -> str:
        return route.certificate or self._custom_certificate_ids.get(route.host, "")

    @cached_property
    def _custom_certificate_ids(self) -> dict[str, str]:
        services = sorted(services_with_routes(self._view), key=lambda service: service.spec.name)
        return custom_certificate_ids(route for service in services for route in explicit_web_routes(service.spec))

    @cached_property
    def _proxy_problems(self) -> list[ServiceProblem]:
        return route_problems.find_proxy_problems(self._view)


def _find_one_off_problems(view: StoreView, service: Service, health: ServiceHealth) -> list[ServiceProblem]:
    """Return only warnings, because the application works without the command."""
    name = service.spec.name
    if health.state == FAILED:
        remedy = f"check `shoal service logs {name}`, and dismiss it with `shoal service rm {name}`"
        return [ServiceProblem(TASKS, WARNING, f"one-off command {name} has failed: {health.reason}", remedy)]
    problems = (find_task_problem(service, health), find_port_problem(view, service))
    return [problem._replace(level=WARNING) for problem in problems if problem]


def public_hostnames(services: Iterable[Service]) -> set[str]:
    """Return the hostnames of the services' routes that need DNS records."""
    routes = (route for service in services for route in explicit_web_routes(service.spec))
    return {host for host in route_hostnames(routes) if not is_private_hostname(host)}
