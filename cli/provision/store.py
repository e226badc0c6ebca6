"""Checks that future managers can use the cluster's etcd, gives them its certificates, and moves a new cluster's state there."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

import msgspec

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.provision.findings import Finding
from cli.provision.nodes import list_nodes
from cli.provision.plan import HostPlan, Step
from cli.provision.progress import Report, commit_change, map_concurrently, wait_until
from cli.provision.remote import RemoteHost, run_over_ssh
from common.errors import InvalidArgument
from common.fs.textfiles import read_pem
from common.net import etcd_probe
from common.net.store_address import ETCD_SCHEME, check_store_address, check_store_certificate_flags, etcd_urls
from common.net.store_api import (
    MIGRATE_PATH,
    STORE_CERTIFICATES_PATH,
    STORE_LOCATION_PATH,
    StoreCertificates,
    StoreLocation,
)

DEFAULT_PREFIX = "/shoal"


class EtcdAccess(NamedTuple):
    location: StoreLocation
    certificates: StoreCertificates


def parse_store_flags(store: str, prefix: str, ca: str, cert: str, key: str) -> EtcdAccess | None:
    """Read the certificate files, or return None for Raft. Raises InvalidArgument."""
    if store == "raft":
        if prefix or ca or cert or key:
            raise InvalidArgument("--store-prefix and the etcd certificates require --store etcd://HOST:PORT")
        return None
    if not store.startswith(ETCD_SCHEME):
        raise InvalidArgument(f"invalid store {store!r}: use raft or etcd://HOST:PORT[,HOST:PORT...]")
    location = StoreLocation(store, prefix or DEFAULT_PREFIX)
    check_store_address(location.store, location.prefix)
    check_store_certificate_flags(ca, cert, key)

    try:
        texts = [path and read_pem(path) for path in (ca, cert, key)]
    except OSError as error:
        raise InvalidArgument(f"cannot read {error.filename}: {error.strerror}") from None
    for path, text in zip((ca, cert, key), texts, strict=True):
        if path and "-----BEGIN" not in text:
            raise InvalidArgument(f"{path} is not a PEM file")
    return EtcdAccess(location, StoreCertificates(*texts))


def fetch_etcd_access(manager: DaemonClient) -> EtcdAccess | None:
    """Return what a new manager needs, or None if the cluster uses Raft or is too old to supply it."""
    location = _fetch_location(manager)
    if not location.is_etcd:
        return None
    certificates = _fetch_certificates(manager)
    return None if certificates is None else EtcdAccess(location, certificates)


def check_requested_store(manager: DaemonClient, requested: EtcdAccess) -> Iterator[Finding]:
    """Check that a cluster that already exists uses the requested store."""
    if not _uses_store(manager, requested.location):
        yield Finding("", f"the cluster already uses {_fetch_location(manager)}: move it with `shoal cluster migrate`")


def check_etcd_access(hosts: Mapping[str, RemoteHost], plans: Sequence[HostPlan], etcd: EtcdAccess) -> list[Finding]:
    """Probe etcd from each future manager. A host without Python is checked once it has one."""

    def check(plan: HostPlan) -> Finding | None:
        host = hosts[plan.facts.name]
        error, is_used = _probe_from(host, plan.facts.probe_python, etcd)
        if error:
            return Finding(host.name, f"cannot use etcd ({error}): check its endpoints, certificates and firewall")
        if Step.INIT not in plan.steps or not is_used:
            return None
        is_resuming = plan.facts.daemon and plan.facts.can_use_socket and _uses_store(host.daemon, etcd.location)
        if is_resuming:
            return None
        return Finding("", f"etcd prefix {etcd.location.prefix} is already in use: pass another --store-prefix")

    managers = [plan for plan in plans if plan.facts.probe_python and {Step.INIT, Step.PROMOTE} & {*plan.steps}]
    return [*filter(None, map_concurrently(check, managers))]


def install_certificates(daemon: DaemonClient, etcd: EtcdAccess) -> None:
    """Give a node the certificates. Raises CliError if it is too old to accept them."""
    if not etcd.certificates.ca:
        return
    if _fetch_certificates(daemon) is None:
        raise CliError("this node's version cannot receive the etcd certificates: run `shoal cluster upgrade` first")
    daemon.post(STORE_CERTIFICATES_PATH, msgspec.to_builtins(etcd.certificates))


def move_state_to_etcd(daemon: DaemonClient, etcd: EtcdAccess, report: Report) -> None:
    """Migrate a standalone node, so that its cluster uses etcd from the start. Safe to repeat. Raises CliError."""

    def migrate() -> None:
        if not _uses_store(daemon, etcd.location):
            daemon.post(MIGRATE_PATH, {"store": etcd.location.store, "prefix": etcd.location.prefix})

    wait_until(lambda: list_nodes(daemon), "the manager to start", report)
    install_certificates(daemon, etcd)
    commit_change(migrate, report)
    wait_until(lambda: _uses_store(daemon, etcd.location), "the manager to switch to etcd", report)


def _probe_from(host: RemoteHost, python: str, etcd: EtcdAccess) -> tuple[str, bool]:
    """Run the probe on a host. The key travels on standard input, and is not written to the host's disk."""
    location, certificates = etcd
    urls = etcd_urls(location.store, tls=bool(certificates.ca))
    arguments = (urls, location.prefix, certificates.ca, certificates.cert, certificates.key)
    source = Path(etcd_probe.__file__).read_text(encoding="utf-8")
    script = f"{source}\narguments = {arguments!r}\nprint()\nprint(json.dumps(probe_etcd(*arguments)))\n"
    output = run_over_ssh(host.destination, [python, "-I", "-"], script.encode())
    error, is_used = json.loads(output.splitlines()[-1])
    return error, is_used


def _fetch_location(daemon: DaemonClient) -> StoreLocation:
    return msgspec.convert(daemon.get(STORE_LOCATION_PATH), StoreLocation)


def _uses_store(daemon: DaemonClient, location: StoreLocation) -> bool:
    current = _fetch_location(daemon)
    return (current.store, current.prefix) == (location.store, location.prefix)


def _fetch_certificates(daemon: DaemonClient) -> StoreCertificates | None:
    try:
        return msgspec.convert(daemon.get(STORE_CERTIFICATES_PATH), StoreCertificates)
    except ApiError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        return None
