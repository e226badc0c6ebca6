"""Where a registry is spoken to: its addresses, mirrors, which may lack TLS, and its certificates. Opens no connection."""

from __future__ import annotations

import ipaddress
import re
import ssl
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Literal, NamedTuple

from common import trust
from common.errors import InvalidArgument
from common.reference import DEFAULT_DOMAIN, DOCKER_HUB_HOST, registry_domain
from common.registry_address import parse_mirrors
from common.settings import Settings


class RegistryEndpoint(NamedTuple):
    """`url` without a slash at its end; `verify`: its certificate must be good."""

    url: str
    verify: bool
    mirror: bool = False

    @property
    def host(self) -> str:
        return self.url.partition("://")[2].split("/")[0]


def registry_host(address: str) -> str:
    """Where the registry is that people write as `address`: its host, with the port."""
    registry = registry_domain(address)
    return DOCKER_HUB_HOST if registry == DEFAULT_DOMAIN else registry


def registry_endpoints(domain: str, settings: Settings, *, push: bool = False) -> list[RegistryEndpoint]:
    """In the order in which they are tried; nothing is pushed to a mirror."""
    first = () if push else _mirror_endpoints(domain, settings)
    return [*first, *_direct_endpoints(registry_host(domain), settings.insecure_registries)]


def _mirror_endpoints(domain: str, settings: Settings) -> Iterator[RegistryEndpoint]:
    for of, url in parse_mirrors(settings.registry_mirrors):
        if registry_host(of) == registry_host(domain):
            secure = not is_insecure(RegistryEndpoint(url, True).host, settings.insecure_registries)
            yield RegistryEndpoint(url, secure, True)


def _direct_endpoints(host: str, insecure: Sequence[str]) -> Iterator[RegistryEndpoint]:
    if is_insecure(host, insecure):
        yield RegistryEndpoint(f"https://{host}", False)
        yield RegistryEndpoint(f"http://{host}", False)
    else:
        yield RegistryEndpoint(f"https://{host}", True)


def is_insecure(host: str, insecure: Sequence[str]) -> bool:
    """Loopback addresses, and what the settings name."""
    name = _strip_port(host)
    return name == "localhost" or is_listed_insecure(host, insecure) or bool((at := _parse_ip(name)) and at.is_loopback)


def is_listed_insecure(host: str, insecure: Sequence[str]) -> bool:
    """By a host, an address with port, or a network."""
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
                raise InvalidArgument(f"the setting insecure-registries has {text!r}, which is no network") from None


def ssl_context_for(endpoint: RegistryEndpoint, folder: Path) -> ssl.SSLContext | Literal[False]:
    """What aiohttp verifies it by. `folder`/HOST:PORT may hold *.crt (CAs) and NAME.cert with NAME.key (our own)."""
    own = _certificate_dir(endpoint, folder)
    if not own.is_dir():
        return trust.system_client_context() if endpoint.verify else False
    context = trust.create_client_context()
    try:
        for file in sorted(own.glob("*.crt")):
            context.load_verify_locations(file)
        for file in sorted(own.glob("*.cert")):
            key = file.with_suffix(".key")
            if not key.exists():
                raise InvalidArgument(f"the certificate {file} lacks its key, {key.name}; those of CAs end in .crt")
            context.load_cert_chain(file, key)
    except (ssl.SSLError, OSError) as error:
        raise InvalidArgument(f"the certificates in {own} cannot be used: {error}") from None
    if not endpoint.verify:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def _certificate_dir(endpoint: RegistryEndpoint, folder: Path) -> Path:
    """That of a registry at HTTPS's own port is called with or without the port."""
    bare = endpoint.host.removesuffix(":443")
    found = (folder / name for name in (endpoint.host, bare, f"{bare}:443"))
    return next(filter(Path.is_dir, found), folder / endpoint.host)


def has_client_certificate(endpoint: RegistryEndpoint, folder: Path) -> bool:
    """Whether the registry is shown a certificate of ours."""
    return any(_certificate_dir(endpoint, folder).glob("*.cert"))
