"""Answers which ACME certificates are in use, and which one serves a hostname."""

from __future__ import annotations

from collections.abc import Sequence

from common.model import Cluster, Service, WebCertificate, WebConfig
from common.web.service_routes import covers_hostname
from manager.state.references import find_references
from manager.state.web.dashboard_domain import get_dashboard_domain
from manager.store.base import StoreView
from manager.store.resource_keys import resource_key


def get_web_config(view: StoreView) -> WebConfig:
    return next((cluster.web for cluster in view.all(Cluster)), WebConfig())


def list_declared_certificates(view: StoreView) -> Sequence[WebCertificate]:
    """Return all certificates except those of listed hostnames, of which there can be thousands."""
    return view.find(WebCertificate, "origin", "declared")


def list_route_certificates(view: StoreView) -> list[WebCertificate]:
    """Return the certificates that declared routes can use, which excludes the dashboard's."""
    return [certificate for certificate in list_declared_certificates(view) if not certificate.dashboard_domain_id]


def hostnames_needing_certificates(view: StoreView) -> list[str]:
    """Return the hostnames for which the current routes need an ACME certificate."""
    prefix = resource_key("certificate", "")
    return sorted(key.removeprefix(prefix) for key in view.sizes(Service, "uses") if key.startswith(prefix))


def is_certificate_referenced(view: StoreView, certificate: WebCertificate) -> bool:
    """Return whether a route needs the certificate, now or after a rollback."""
    hosts = (host for name in certificate.spec.names for host in _dependent_hostnames(view, name))
    return any(find_references(view, "certificate", host) for host in hosts)


def names_in_use(view: StoreView, certificate: WebCertificate) -> list[str]:
    """Return the certificate's names that current routes, lists or the dashboard need. Only these are renewed and monitored."""
    if certificate.listing:
        return [] if certificate.listing.unused_since else certificate.spec.names
    if certificate.dashboard_domain_id:
        domain = get_dashboard_domain(view)
        return [domain.hostname] if domain and domain.id == certificate.dashboard_domain_id else []

    def is_routed(host: str) -> bool:
        return any(reference.is_active for reference in find_references(view, "certificate", host))

    return [name for name in certificate.spec.names if any(map(is_routed, _dependent_hostnames(view, name)))]


def _dependent_hostnames(view: StoreView, name: str) -> list[str]:
    """Return the name itself and, for a wildcard, the hostnames that it covers and that have no separate certificate."""
    if not name.startswith("*."):
        return [name]
    certified = {host for certificate in list_route_certificates(view) for host in certificate.spec.names}
    hosts = hostnames_needing_certificates(view)
    return [name, *(host for host in hosts if host not in certified and covers_hostname([name], host))]


def find_serving_certificate(view: StoreView, host: str) -> WebCertificate | None:
    """Return the certificate that nodes present for `host`, which is the one issued last, or else the one on order."""
    matches = (cert for cert in list_route_certificates(view) if covers_hostname(cert.spec.names, host))
    return max(matches, key=lambda cert: (cert.not_before, host in cert.spec.names), default=None)


def is_from_previous_ca(view: StoreView, certificate: WebCertificate) -> bool:
    return certificate.directory not in ("", get_web_config(view).directory_url)


def is_overdue(view: StoreView, certificate: WebCertificate) -> bool:
    """Return whether orders are failing and the certificate is missing, from a previous CA, or in the last quarter of its lifetime."""
    remaining, lifetime = certificate.not_after - view.now, certificate.not_after - certificate.not_before
    return bool(certificate.error) and (remaining < lifetime / 4 or is_from_previous_ca(view, certificate))
