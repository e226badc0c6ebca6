"""Builds what the proxies need in addition to service endpoints: certificates and their keys, basic auth credentials and error pages."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator

from common.errors import InvalidArgument
from common.model import (
    Certificate,
    Cluster,
    Config,
    ListedHostname,
    Node,
    PreviewGroup,
    Secret,
    Service,
    WebCertificate,
    WebConfig,
)
from common.protocol.wire import ServedHostname, WebSettings
from common.web.service_routes import all_web_routes, route_secret_and_config_ids
from manager.state.cluster_version import do_managers_run_release
from manager.state.web.dashboard_domain import get_dashboard_domain
from manager.state.web.listed_hostnames import find_listed_certificate, find_served_entry
from manager.state.web.web_certificates import names_in_use
from manager.store.base import ObjectChange, StoreView

SETTINGS_ID = "cluster"  # the only key in Assignments.web


def build_proxy_settings(view: StoreView, unseal_secret: Callable[[Secret], Secret]) -> WebSettings | None:
    """Return the proxy settings, or None if there is no route, health port or dashboard domain."""
    config = next((cluster.web for cluster in view.all(Cluster)), WebConfig())
    domain = get_dashboard_domain(view)
    if not view.size(Service, "routes", "any") and not config.health_port and domain is None:
        return None
    routes = [route for service in view.find(Service, "routes", "with files") for route in service.spec.web]

    def read_secrets(ids: Iterable[str]) -> dict[str, bytes]:
        secrets = (view.get(Secret, id) for id in dict.fromkeys(ids) if id)
        return {secret.id: unseal_secret(secret).spec.data for secret in secrets if secret}

    configs = [view.get(Config, id) for id in dict.fromkeys(id for route in routes for id in route.errors.values())]
    passwords = [route.basic_auth_secret for route in routes]
    passwords += (group.spec.basic_auth_secret for group in view.all(PreviewGroup))
    return WebSettings(
        probe_token=cluster_probe_token(view),
        thumbprint=config.thumbprint,
        trusted=config.trusted,
        trusted_headers=_find_trusted_headers(view, config),
        proxy_protocol=config.proxy_protocol,
        health_port=config.health_port,
        opens_health_port=config.opens_health_port,
        accounts=read_secrets(passwords),
        client_cas=read_secrets(route.client_ca for route in routes),
        pages={config.id: config.spec.data for config in configs if config},
        dashboard_hostname=domain.hostname if domain else "",
        dashboard_managers=_list_manager_peer_addresses(view) if domain else [],
    )


def _find_trusted_headers(view: StoreView, config: WebConfig) -> list[str] | None:
    if config.trusted and not config.trusted_headers and not do_managers_run_release(view, "0.9.0"):
        return None
    return config.trusted_headers


def _describe_manager(node: object) -> tuple[str, str] | None:
    """Return what the settings depend on."""
    if isinstance(node, Node) and node.spec.role == "manager":
        return node.description.peer_address, node.description.engine.engine_version
    return None


def _list_manager_peer_addresses(view: StoreView) -> list[str]:
    return sorted(filter(None, (node.description.peer_address for node in view.find(Node, "role", "manager"))))


def cluster_probe_token(view: StoreView) -> str:
    """Return a token that lets a client verify that it reached this cluster, without revealing the cluster ID."""
    id = next((cluster.id for cluster in view.all(Cluster)), "")
    return hashlib.sha256(f"web addresses of {id}".encode()).hexdigest()[:32]


def load_proxy_certificate(
    view: StoreView, id: str, unseal_secret: Callable[[Secret], Secret], unseal: Callable[[str, bytes], bytes]
) -> Certificate | None:
    """Return a certificate with its key. `id` identifies a cluster-managed certificate or a secret that a route refers to."""
    managed = view.get(WebCertificate, id)
    if managed is not None and managed.dashboard_domain_id:
        return None  # only managers hold its key
    if managed is not None and managed.listing:
        return None  # it is sent with its hostname
    if managed is not None:
        key = unseal(id, managed.sealed_key).decode() if managed.chain else ""
        return Certificate(names=managed.spec.names, chain=managed.chain, key=key) if key else None
    secret = view.get(Secret, id)
    return (
        parse_user_certificate(unseal_secret(secret).spec.data)
        if secret and id in certificate_secret_ids(view)
        else None
    )


def build_served_hostname(view: StoreView, name: str, unseal: Callable[[str, bytes], bytes]) -> ServedHostname | None:
    entry = find_served_entry(view, name)
    if entry is None:
        return None
    certificate = find_listed_certificate(view, name)
    if certificate is None or not names_in_use(view, certificate):
        return ServedHostname(service_id=entry.service_id)
    if not certificate.chain:
        return ServedHostname(service_id=entry.service_id, has_tls=True)

    lines = (*certificate.chain.encode().splitlines(), *unseal(certificate.id, certificate.sealed_key).splitlines())
    pem = b"".join(line + b"\n" for line in lines if line.strip())  # a blank line would end HAProxy's command
    return ServedHostname(service_id=entry.service_id, has_tls=True, pem=pem)


def affected_listed_hostnames(change: ObjectChange) -> set[str]:
    names = set()
    for version in (change.before, change.after):
        if isinstance(version, ListedHostname) and version.is_served:
            names.add(version.hostname)
        elif isinstance(version, WebCertificate) and version.listing:
            names.add(version.spec.name)
    return names


def certificate_secret_ids(view: StoreView) -> Iterator[str]:
    """Yield the IDs of the secrets that hold user-provided certificates."""
    for service in view.find(Service, "routes", "with files"):
        yield from (route.certificate for route in service.spec.web if route.certificate)


def services_with_routes(view: StoreView) -> Iterable[Service]:
    return view.find(Service, "routes", "any")


def affected_proxy_object_ids(change: ObjectChange) -> Iterable[str]:
    """Return the IDs of the certificates that a change may affect, and `SETTINGS_ID` if it may affect the settings."""
    before, after = change.before, change.after
    match change.object:
        case WebCertificate(id=id):
            return (id,) if _involves_declared_certificate(change) else ()
        case PreviewGroup():
            return (SETTINGS_ID,)
        case Node():
            return (SETTINGS_ID,) if _describe_manager(before) != _describe_manager(after) else ()
        case Cluster():
            configs = [(each.web, each.dashboard_domain) for each in (before, after) if isinstance(each, Cluster)]
            return (SETTINGS_ID,) if len(configs) < 2 or configs[0] != configs[1] else ()
        case Service():
            specs = [object.spec for object in (before, after) if isinstance(object, Service)]
            if len(specs) == 2 and all_web_routes(specs[0]) == all_web_routes(specs[1]):
                return ()
            files = dict.fromkeys(id for spec in specs for id in route_secret_and_config_ids(spec))
            return (*files, SETTINGS_ID) if any(all_web_routes(spec) for spec in specs) else ()
    return ()


def _involves_declared_certificate(change: ObjectChange) -> bool:
    return any(isinstance(each, WebCertificate) and not each.listing for each in (change.before, change.after))


def parse_user_certificate(data: bytes) -> Certificate | None:
    """Parse a PEM file that holds a chain and its key. Return None if it is invalid; the route listing reports the error.

    `names` stays empty, because nodes read the hostnames from the certificate itself.
    """
    from cryptography import x509  # imported lazily to save memory

    from common.identity.x509_utils import certificate_to_pem, load_chain_and_key, private_key_to_pem

    try:
        chain, key = load_chain_and_key(data.decode(errors="replace"))
        chain[0].extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except (InvalidArgument, ValueError, x509.ExtensionNotFound):
        return None
    return Certificate(chain="".join(map(certificate_to_pem, chain)), key=private_key_to_pem(key))
