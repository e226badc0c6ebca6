"""Describes the state of the names from `hostnames_from`. A customer's mistake is only a notice, because the service works."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from common.model import ListedHostname, Service, WebCertificate
from common.protocol.checkup import WARNING
from common.web.hostname_lists import find_listing_route
from manager.findings.finding import Finding, Kind
from manager.findings.route_problems import describe_certificate_problem
from manager.state.lookup import stack_name_of, summarize_names
from manager.state.web.listed_hostnames import find_listed_certificate, listed_hostname_id
from manager.state.web.web_certificates import names_in_use
from manager.store.base import StoreView

ACTIVE, PENDING, FAILED, IGNORED = "active", "pending", "failed", "ignored"


class HostnameState(NamedTuple):
    state: str
    reason: str = ""
    certificate: WebCertificate | None = None


def assess_listed_hostname(view: StoreView, entry: ListedHostname) -> HostnameState:
    if entry.ignored_reason:
        return HostnameState(IGNORED, entry.ignored_reason)
    if not entry.is_served:
        return HostnameState(PENDING, "it was just listed")
    certificate = find_listed_certificate(view, entry.hostname)
    if certificate is None or certificate.listing is None or not names_in_use(view, certificate):
        return HostnameState(ACTIVE)  # the route serves only HTTP

    dns_problem = certificate.listing.dns_problem
    reason = dns_problem or describe_certificate_problem(view, certificate)
    if certificate.not_after > view.now:
        return HostnameState(ACTIVE, reason, certificate)
    return HostnameState(FAILED if dns_problem or certificate.error else PENDING, reason)


def listed_hostname_notices(view: StoreView, service: Service) -> Iterator[Finding]:
    if not find_listing_route(service.spec):
        return
    name = service.spec.name
    stack = stack_name_of(service)

    if service.hostname_list and service.hostname_list.error and not service.stopped:
        text = f"service {name} keeps its last list of hostnames, because polling failed: {service.hostname_list.error}"
        remedy = f"fix the application, then run `shoal web hostnames --refresh {name}`"
        yield Finding(Kind.DNS, WARNING, name, text, remedy, stack)

    problems = {
        "get no certificate": _list_failing_names(view, service),
        "are ignored": [entry.hostname for entry in view.find(ListedHostname, "ignored", service.id)],
    }
    for problem, hostnames in problems.items():
        if hostnames:
            printable = sorted(each if each.isprintable() else ascii(each) for each in hostnames)
            text = f"some listed hostnames of service {name} {problem}: {summarize_names(printable)}"
            yield Finding(Kind.DNS, WARNING, name, text, f"see the reasons in `shoal web hostnames {name}`", stack)


def _list_failing_names(view: StoreView, service: Service) -> list[str]:
    names = (certificate.spec.name for certificate in view.find(WebCertificate, "listed_problem", "true"))
    entries = (view.get(ListedHostname, listed_hostname_id(service.id, name)) for name in names)
    return [entry.hostname for entry in entries if entry and entry.is_served]
