"""Determines a registry's endpoints, mirrors and TLS settings, without opening connections."""

from __future__ import annotations

import ipaddress
import re
import ssl
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Literal, NamedTuple

from common.errors import InvalidArgument
from common.net import tls_trust
from common.net.registry_address import is_local_registry, parse_registry_mirrors
from common.settings import DaemonSettings
from common.text.image_reference import DEFAULT_DOMAIN, DOCKER_HUB_HOST, registry_domain


class RegistryEndpoint(NamedTuple):
    """Identifies a registry base URL, with no trailing slash. `verify` enables certificate verification."""

    url: str
    verify: bool
    mirror: bool = False

    @property
    def host(self) -> str:
        return self.url.partition("://")[2].split("/")[0]


def registry_host(address: str) -> str:
    """Return the host and port to contact for a user-supplied registry address."""
    registry = registry_domain(address)
    return DOCKER_HUB_HOST if registry == DEFAULT_DOMAIN else registry


def registry_endpoints(domain: str, settings: DaemonSettings, *, push: bool = False) -> list[RegistryEndpoint]:
    """Return the endpoints in the order to try them. Mirrors are skipped for pushes."""
    mirrors = () if push else _mirror_endpoints(domain, settings)
    if is_local_registry(domain, settings.registry):
        return [*mirrors, RegistryEndpoint(f"http://{domain}", False)]
    return [*mirrors, *_direct_endpoints(registry_host(domain), settings.insecure_registries)]


def _mirror_endpoints(domain: str, settings: DaemonSettings) -> Iterator[RegistryEndpoint]:
    for upstream, url in parse_registry_mirrors(settings.registry_mirrors):
        if registry_host(upstream) == registry_host(domain):
            secure = not is_insecure_registry(RegistryEndpoint(url, True).host, settings.insecure_registries)
            yield RegistryEndpoint(url, secure, True)


def _direct_endpoints(host: str, insecure: Sequence[str]) -> Iterator[RegistryEndpoint]:
    if is_insecure_registry(host, insecure):
        yield RegistryEndpoint(f"https://{host}", False)
        yield RegistryEndpoint(f"http://{host}", False)
    else:
        yield RegistryEndpoint(f"https://{host}", True)


def is_insecure_registry(host: str, insecure: Sequence[str]) -> bool:
    """Return whether the host is a loopback address or is listed in insecure-registries."""
    name = _strip_port(host)
    return name == "localhost" or is_listed_insecure(host, insecure) or bool((ip := _parse_ip(name)) and ip.is_loopback)


def is_listed_insecure(host: str, insecure: Sequence[str]) -> bool:
    """Return whether `insecure` lists the host by name, by name and port, or by CIDR range."""
    name = _strip_port(host)
    address = _parse_ip(name)
    return (
        host in insecure
        or name in insecure
        or any(address in network for network in _insecure_networks(insecure) if address)
    )


def _strip_port(host: str) -> str:
    return re.sub(r":\d+$", "", host).strip("[]")


def _parse_ip(name: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(name)
    except ValueError:
        return None


def _insecure_networks(insecure: Sequence[str]) -> Iterator[ipaddress.IPv4Network | ipaddress.IPv6Network]:
    for text in insecure:
        if "/" in text:
            try:
                yield ipaddress.ip_network(text)
            except ValueError:
                raise InvalidArgument(f"invalid insecure-registries entry {text!r}: not a valid CIDR range") from None


def ssl_context_for(endpoint: RegistryEndpoint, certs_root: Path) -> ssl.SSLContext | Literal[False]:
    """Return aiohttp's `ssl` argument for an endpoint.

    `certs_root`/HOST:PORT may contain CA certificates (*.crt) and client certificates (NAME.cert with NAME.key).
    """
    directory = _certificate_dir(endpoint, certs_root)
    if not directory.is_dir():
        return tls_trust.system_tls_client_context() if endpoint.verify else False
    return _load_ssl_context(directory, _list_file_versions(directory), verify=endpoint.verify)


def _list_file_versions(directory: Path) -> tuple[object, ...]:
    """Return a value that changes whenever a file in the directory, or the target of a link, does."""
    versions = []
    for file in sorted(directory.glob("*")):
        with suppress(OSError):  # loading reports a file that matters
            status = file.stat()
            versions.append((file.name, status.st_ino, status.st_size, status.st_ctime_ns))
    return tuple(versions)


@lru_cache(maxsize=16)
def _load_ssl_context(directory: Path, _file_versions: tuple[object, ...], *, verify: bool) -> ssl.SSLContext:
    """The result is cached, because loading the system's CAs is slow, and only requests with one context share connections."""
    context = tls_trust.create_tls_client_context()
    try:
        for file in sorted(directory.glob("*.crt")):
            context.load_verify_locations(file)
        for file in sorted(directory.glob("*.cert")):
            key = file.with_suffix(".key")
            if not key.exists():
                raise InvalidArgument(
                    f"missing key {key.name} for client certificate {file}: CA certificates must use the extension .crt"
                )
            context.load_cert_chain(file, key)
    except (ssl.SSLError, OSError) as error:
        raise InvalidArgument(f"failed to load certificates from {directory}: {error}") from None
    if not verify:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def _certificate_dir(endpoint: RegistryEndpoint, certs_root: Path) -> Path:
    """Return the endpoint's certificate directory. For port 443, its name may omit the port."""
    bare = endpoint.host.removesuffix(":443")
    candidates = (certs_root / name for name in (endpoint.host, bare, f"{bare}:443"))
    return next(filter(Path.is_dir, candidates), certs_root / endpoint.host)


def has_client_certificate(endpoint: RegistryEndpoint, certs_root: Path) -> bool:
    return any(_certificate_dir(endpoint, certs_root).glob("*.cert"))
