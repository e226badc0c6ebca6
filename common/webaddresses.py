"""The web addresses of a service: those of its spec, those of its labels, and the one that it has on its own machine."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING

import msgspec

from common.compose.names import AS_PROJECT, NAMESPACE
from common.model import ServiceSpec, WebAddress
from common.notation.web import LABEL, from_labels, normalize_hostname

if TYPE_CHECKING:
    from common.traefik.labels import Found

HERE = ("localhost", "internal")  # what ends so is known to nodes and their neighbours alone: no authority certifies it
MARKED = "/.well-known/acme-challenge/shoal"  # by HTTP: what stands before the nodes lets it through as it does proofs
_OTHERS = {  # ports of well-known programs that speak something else than HTTP
    *(21, 22, 23, 25, 53, 110, 143, 389, 445, 465, 587, 636, 993, 995, 1433, 1521, 1883, 2049, 2181, 3306, 3389, 4222, 5432, 5672, 5900),
    *(6379, 6432, 6667, 8883, 9042, 9092, 11211, 27017, 33060, 50051),
}  # fmt: skip


def addresses(spec: ServiceSpec) -> tuple[WebAddress, ...]:
    return (*named(spec), *normalize_routes(_local(spec)))


def named(spec: ServiceSpec) -> tuple[WebAddress, ...]:
    """Those that somebody chose. Labels that make no sense give none: `labelled` says why, and they are refused where they are new."""
    found = tuple(spec.web)
    if LABEL in spec.labels:
        with suppress(ValueError):
            found = (*found, *labelled(spec))
    if spec.traefik:
        there = {address.at for address in found}
        found = (*found, *(address for address in of_traefik(spec).addresses if address.at not in there))
    return tuple(normalize_routes(found))


def normalize_routes(routes: Iterable[WebAddress]) -> Iterator[WebAddress]:
    """Yield the routes with their hostnames in lowercase ASCII, omitting invalid hostnames.

    Labels, and specs that an earlier release stored, hold names as they were typed. Certificates and HAProxy's map files
    accept only the normalized form.
    """
    for route in routes:
        if host := normalize_hostname(route.host):
            also = [*filter(None, map(normalize_hostname, route.also))]
            yield msgspec.structs.replace(route, host=host, also=also)


def labelled(spec: ServiceSpec) -> tuple[WebAddress, ...]:
    """Raises ValueError."""
    return _read(frozenset((name, text) for name, text in spec.labels.items() if name.startswith(LABEL)))


def of_traefik(spec: ServiceSpec) -> Found:
    """What Traefik's labels of the service and its containers say, whether or not they count."""
    from common.traefik.labels import Found, read  # most clusters have none

    container = spec.task_template.container_spec
    labels = {**(container.labels if container else {}), **spec.labels}
    found = read(frozenset((name, text) for name, text in labels.items() if is_of_traefik(name)))
    if found.addresses and spec.endpoint_spec and spec.endpoint_spec.mode == "dnsrr":
        return Found(notes=("with endpoint mode dnsrr no node leads to the service: it has no web address",))
    return found


def is_of_traefik(label: str) -> bool:
    return label[:8].lower() == "traefik."


@lru_cache(maxsize=1000)
def _read(labels: frozenset[tuple[str, str]]) -> tuple[WebAddress, ...]:
    return msgspec.convert(from_labels(dict(labels)), tuple[WebAddress, ...])


def _local(spec: ServiceSpec) -> Iterator[WebAddress]:
    """What `shoal up` deploys is at https://SERVICE.STACK.localhost, by the one port that it publishes."""
    stack, endpoint = spec.labels.get(NAMESPACE, ""), spec.endpoint_spec
    if AS_PROJECT not in spec.labels or not stack or endpoint is None:
        return
    ports = {port.target_port for port in endpoint.ports if (port.protocol, port.publish_mode) == ("tcp", "ingress")}
    if len(ports) == 1 and not ports & _OTHERS:
        name = spec.name.removeprefix(f"{stack}_")
        host = ".".join(part.lower().replace("_", "-").strip("-") for part in (name, stack))
        yield WebAddress(host=f"{host}.localhost", port=ports.pop())


def files_of(spec: ServiceSpec) -> Iterator[str]:
    """Ids of the secrets and configs that the addresses of a stored service name."""
    for address in spec.web:
        yield from filter(None, (address.certificate, address.accounts, *address.errors.values()))


def is_here(host: str) -> bool:
    return host.rpartition(".")[2] in HERE


def certified(address: WebAddress) -> bool:
    """Whether the cluster's authority is to certify it."""
    return address.tls in ("", "both") and not address.certificate and not is_here(address.host)


def to_prove(found: Iterable[WebAddress]) -> list[str]:
    """The names that the authority is to certify, and may ask nodes to prove."""
    hosts = (host for address in found if certified(address) for host in (address.host, *address.also))
    return sorted({host for host in hosts if not is_here(host)})


def covers(certified: Collection[str], name: str) -> bool:
    """Whether a certificate for these names is good for this one: by itself, or by a * in place of its first label."""
    return name in certified or f"*.{name.partition('.')[2]}" in certified
