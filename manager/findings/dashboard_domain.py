"""Finds what keeps the dashboard's domain from working, and who else could pose as it."""

from __future__ import annotations

from collections.abc import Iterator

from common.errors import Unavailable
from common.model import Secret
from common.model.dashboard_domain import DashboardDomain
from common.model.web import TLS_PASSTHROUGH
from common.protocol.checkup import ERROR, UNKNOWN, WARNING
from common.web.service_routes import covers_hostname, explicit_web_routes
from manager.dispatcher.proxy_config import certificate_secret_ids, services_with_routes
from manager.findings.finding import Finding, Kind
from manager.findings.route_problems import describe_certificate_problem
from manager.findings.web_details import list_certified_names
from manager.state.vault import Vault
from manager.state.web.dashboard_domain import find_dashboard_certificate, get_dashboard_domain
from manager.state.web.listed_hostnames import find_listed_certificate
from manager.state.web.web_certificates import list_route_certificates
from manager.store.base import StoreView
from manager.validation.dashboard_domain import find_service_conflicts
from manager.web_dns import HostnameChecker


def dashboard_domain_findings(view: StoreView, hostnames: HostnameChecker | None) -> Iterator[Finding]:
    domain = get_dashboard_domain(view)
    if domain is None:
        return

    for conflict in find_service_conflicts(view, domain.hostname):
        yield _make_finding(domain, ERROR, conflict.text, conflict.remedy)

    problem = hostnames.problems.get(domain.hostname) if hostnames else None
    if problem and problem.level != UNKNOWN:
        yield _make_finding(domain, problem.level, problem.text, problem.hint)

    yield from _certificate_findings(view, domain)


def _certificate_findings(view: StoreView, domain: DashboardDomain) -> Iterator[Finding]:
    certificate = find_dashboard_certificate(view)
    if certificate is None:
        return

    remedy = f"fix the cause, then retry with `shoal web renew {domain.hostname}`"
    if certificate.is_deferred:
        text = "no certificate is ordered until the hostname reaches this development node"
        yield _make_finding(domain, WARNING, text, remedy)
    elif (certificate.chain or certificate.error) and (text := describe_certificate_problem(view, certificate)):
        yield _make_finding(domain, ERROR if certificate.not_after <= view.now else WARNING, text, remedy)


def _make_finding(domain: DashboardDomain, level: str, text: str, remedy: str) -> Finding:
    return Finding(Kind.DASHBOARD_DOMAIN, level, "", f"dashboard at {domain.hostname}: {text}", remedy)


def list_impersonation_risks(view: StoreView, vault: Vault, hostname: str) -> Iterator[str]:
    """Yield a warning for each party other than the managers that can have a valid certificate for the hostname."""
    for certificate in filter(None, (*list_route_certificates(view), find_listed_certificate(view, hostname))):
        has_expired = certificate.chain and certificate.not_after <= view.now
        if covers_hostname(certificate.spec.names, hostname) and not has_expired:
            yield (
                f"the certificate for {', '.join(certificate.spec.names)} is also valid for {hostname}, and every "
                "node holds its key: to keep workers from posing as the dashboard, choose another hostname"
            )

    for secret in filter(None, (view.get(Secret, id) for id in dict.fromkeys(certificate_secret_ids(view)))):
        if covers_hostname(_list_names_in_secret(vault, secret), hostname):
            yield (
                f"the certificate in secret {secret.spec.name} is also valid for {hostname}, and every node and the "
                "users of its stack can hold its key: to keep them from posing as the dashboard, choose another hostname"
            )

    yield from _list_passthrough_risks(view, hostname)


def _list_names_in_secret(vault: Vault, secret: Secret) -> set[str]:
    try:
        return list_certified_names(vault.unseal_secret(secret).spec.data)
    except Unavailable:  # the route's own problem reports this
        return set()


def _list_passthrough_risks(view: StoreView, hostname: str) -> Iterator[str]:
    """Yield a warning for each service that ends TLS for a name whose wildcard certificate would also cover the hostname."""
    parent = hostname.partition(".")[2]
    for service in services_with_routes(view):
        hosts = [route.host for route in explicit_web_routes(service.spec) if route.tls == TLS_PASSTHROUGH]
        related = [host for host in hosts if parent in (host, host.partition(".")[2])]
        if related:
            yield (
                f"service {service.spec.name} terminates TLS for {related[0]}. If it has a certificate for *.{parent}, "
                f"browsers can send it requests for {hostname}: unless you trust that service, choose another hostname"
            )
