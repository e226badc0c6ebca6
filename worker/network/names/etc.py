"""Determines the contents of each container's resolv.conf, hosts and hostname. worker/network/names/files.py handles the file formats."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from pathlib import Path

from common.settings import DaemonSettings
from worker.network.base import NetworkSandboxSpec
from worker.network.model.live import LiveNetwork
from worker.network.model.records import NetworkEndpoint, NetworkRecordStore, parse_cidr_address
from worker.network.names import files
from worker.network.names.files import ResolvConf

_GENERATED_RESOLV_CONF = "resolv.conf.generated"  # what Shoal last wrote; versions before 0.8.0 kept no such copy


class ContainerEtcFiles:
    def __init__(self, settings: DaemonSettings, records: NetworkRecordStore) -> None:
        self._settings = settings
        self._records = records

    def effective_resolv_conf(self, spec: NetworkSandboxSpec) -> ResolvConf:
        """Return the DNS config for queries that can reach the host's loopback, as those of the embedded resolver can."""
        return self._apply_overrides(files.read_host_resolv_conf(), spec)

    def _apply_overrides(self, host: ResolvConf, spec: NetworkSandboxSpec) -> ResolvConf:
        """The container's options override the daemon's settings, which override the host's resolv.conf."""
        dns = spec.dns or tuple(self._settings.dns)
        return files.apply_dns_overrides(host, dns=dns, search=spec.dns_search, options=spec.dns_options)

    def write(
        self, spec: NetworkSandboxSpec, endpoints: Sequence[NetworkEndpoint], networks: Sequence[LiveNetwork], mode: str
    ) -> None:
        directory = self._records.etc_dir(spec.container_id)
        directory.mkdir(exist_ok=True)
        files.write_etc_file(directory / "hostname", spec.hostname + "\n")
        resolv_conf = files.render_resolv_conf(self._build_resolv_conf(spec, networks, mode))
        files.write_etc_file(directory / "resolv.conf", resolv_conf)
        files.write_etc_file(directory / _GENERATED_RESOLV_CONF, resolv_conf)
        files.write_etc_file(directory / "hosts", self._render_hosts(spec, endpoints, networks, mode))

    def refresh_resolv_conf(self, spec: NetworkSandboxSpec, networks: Sequence[LiveNetwork], mode: str) -> None:
        """Rewrite a running container's resolv.conf, unless the container has edited it, as a VPN client does."""
        resolver = self._build_resolv_conf(spec, networks, mode)
        if not resolver.servers:
            return

        directory = self._records.etc_dir(spec.container_id)
        desired = files.render_resolv_conf(resolver)
        generated = files.read_etc_file(directory / _GENERATED_RESOLV_CONF)
        if desired == generated:
            return

        current = files.read_etc_file(directory / "resolv.conf")
        is_unedited = bool(generated) and current == generated
        if is_unedited:
            files.write_etc_file(directory / "resolv.conf", desired)
        if is_unedited or current == desired:
            files.write_etc_file(directory / _GENERATED_RESOLV_CONF, desired)

    def _build_resolv_conf(self, spec: NetworkSandboxSpec, networks: Sequence[LiveNetwork], mode: str) -> ResolvConf:
        if spec.embedded_dns or any(network.embedded_dns for network in networks):
            return files.with_embedded_dns(self.effective_resolv_conf(spec))
        if mode == "host":
            return self.effective_resolv_conf(spec)
        host = files.bypass_stub_resolver(files.read_host_resolv_conf())
        return files.without_loopback_servers(self._apply_overrides(host, spec))

    def _render_hosts(
        self, spec: NetworkSandboxSpec, endpoints: Sequence[NetworkEndpoint], networks: Sequence[LiveNetwork], mode: str
    ) -> str:
        extra = [files.parse_extra_host(text) for text in spec.extra_hosts]
        gateways = chain(
            (e.gateway4 or e.gateway6 for e in endpoints), (str(b.ip) for n in networks for b in n.gateways)
        )
        # An internal network has no gateway, so fall back to the bridge's address. In host mode, the host is reachable on loopback.
        gateway = self._settings.host_gateway_ips or [next(filter(None, gateways), "127.0.0.1")]
        resolved = [
            (name, ip) for name, address in extra for ip in (gateway if address == files.HOST_GATEWAY else [address])
        ]
        resolved += [(" ".join(link.names), link.address) for link in spec.links]
        if mode == "host":
            return _read_etc_hosts() + "".join(f"{address}\t{name}\n" for name, address in resolved)
        return files.render_hosts_file(_own_host_entries(spec, endpoints), resolved)


def _own_host_entries(
    spec: NetworkSandboxSpec, endpoints: Sequence[NetworkEndpoint]
) -> Iterator[tuple[str, list[str]]]:
    fqdn = ".".join(filter(None, (spec.hostname, spec.domainname)))
    names = dict.fromkeys((fqdn, fqdn.partition(".")[0]))
    for endpoint in endpoints:
        for text in (endpoint.ipv4, endpoint.ipv6):
            if text:
                yield str(parse_cidr_address(text).ip), [name for name in names if name]


def _read_etc_hosts() -> str:
    try:
        return Path("/etc/hosts").read_text(errors="replace")
    except OSError:
        return ""
