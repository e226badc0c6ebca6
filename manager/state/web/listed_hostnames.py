"""Looks up the names that services list with `hostnames_from`, and decides whether the cluster's own hostnames take precedence."""

from __future__ import annotations

import hashlib

from common.model import ListedHostname, PreviewGroup, Service, WebCertificate
from common.web.hostname_lists import describe_unusable_entry
from common.web.service_routes import covering_wildcard
from manager.state.web.dashboard_domain import list_dashboard_hostnames
from manager.store.base import StoreView


def listed_hostname_id(service_id: str, hostname: str) -> str:
    return hashlib.sha256(f"{service_id} {hostname}".encode()).hexdigest()[:25]


def find_served_entry(view: StoreView, hostname: str) -> ListedHostname | None:
    return next((entry for entry in view.find(ListedHostname, "hostname", hostname) if entry.is_served), None)


def find_listed_certificate(view: StoreView, hostname: str) -> WebCertificate | None:
    return next((each for each in view.find(WebCertificate, "hostname", hostname) if each.listing), None)


def describe_unavailable_hostname(view: StoreView, hostname: str) -> str:
    """Return why no list can have the name, or "". The text names no other stack, because the application can read it."""
    if reason := describe_unusable_entry(hostname):
        return reason
    if hostname in list_dashboard_hostnames(view):
        return "it is the dashboard's domain"

    for name in (hostname, covering_wildcard(hostname)):
        if view.size(Service, "host", name) or view.size(Service, "redirect", name):
            return "a declared route has it"
    if view.size(Service, "login_host", hostname):  # the lister would decide who is logged in
        return "a declared route uses it in forward_auth"
    if any(hostname.endswith(f".{group.spec.domain}") for group in view.all(PreviewGroup)):
        return "it is in a domain of previews"
    return ""
