"""Looks up the dashboard's domain, its certificate and the ports that it needs."""

from __future__ import annotations

from common.model import Cluster, Node, WebCertificate
from common.model.dashboard_domain import DashboardDomain
from common.model.web import ProxyListenConfig
from manager.store.base import StoreView


def get_dashboard_domain(view: StoreView) -> DashboardDomain | None:
    return next((cluster.dashboard_domain for cluster in view.all(Cluster)), None)


def list_dashboard_hostnames(view: StoreView) -> set[str]:
    """Return the domain's hostname, or an empty set while it is disabled."""
    domain = get_dashboard_domain(view)
    return {domain.hostname} if domain else set()


def find_dashboard_certificate(view: StoreView) -> WebCertificate | None:
    """Return the certificate of the current domain. Its `chain` is empty until the first order completes."""
    domain = get_dashboard_domain(view)
    if domain is None:
        return None
    certificates = view.find(WebCertificate, "hostname", domain.hostname)
    return next((each for each in certificates if each.dashboard_domain_id == domain.id), None)


def list_proxy_ports(view: StoreView) -> list[int]:
    """Return the TCP ports on which any node's proxy listens."""
    ports = {*view.sizes(Node, "http_port"), *view.sizes(Node, "https_port")}
    return sorted(map(int, ports)) or [*ProxyListenConfig().ports]


def list_protected_ports(view: StoreView) -> list[int]:
    """Return the TCP ports that no service can newly publish, because it would receive the domain's visitors."""
    return list_proxy_ports(view) if get_dashboard_domain(view) else []
