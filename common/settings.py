"""Defines the daemon's settings once for flags, the TOML file and environment variables.

shoal/settings.py reads those three sources, and all other code receives the resulting object.
"""

from __future__ import annotations

import grp
import hashlib
from functools import cached_property
from ipaddress import ip_network
from pathlib import Path
from typing import Annotated, Any

import msgspec

from common.errors import InvalidArgument
from common.installation import DEFAULT_ROOT, is_installed_daemon

DEFAULT_STATE = "/run/shoal"
DEFAULT_GROUP = "shoal"
DEFAULT_REGISTRY_PORT = 5000
_DEFAULT_REGISTRY_ADDRESS = f"localhost:{DEFAULT_REGISTRY_PORT}"
_INGRESS_FALLBACK_SUBNETS = (
    "172.16.192.0/19",
    "172.16.160.0/19",
    "172.16.128.0/19",
    "172.16.96.0/19",
    "172.16.64.0/19",
    "192.168.224.0/19",
    "192.168.192.0/19",
)


def group_id(name: str) -> int | None:
    """Return the ID of the group, given by name or number, that may use the UNIX socket.

    Return None (root only) if `name` is empty, or is the default group and that group does not exist. Raises InvalidArgument for any
    other unknown group.
    """
    if name.isdecimal():
        return int(name)
    try:
        return grp.getgrnam(name).gr_gid if name else None
    except KeyError:
        if name == DEFAULT_GROUP:
            return None
    raise InvalidArgument(
        f"group {name!r} does not exist: create it with `groupadd {name}`, or choose another with --group"
    )


class DaemonSettings(msgspec.Struct, kw_only=True, dict=True, rename="kebab", forbid_unknown_fields=True):
    """Holds all settings and their defaults. Paths are absolute, and an empty string selects a value automatically."""

    root: Path = Path(DEFAULT_ROOT)
    state: Path = Path(DEFAULT_STATE)
    hosts: list[str] = []  # unix:///path and tcp://address:port; empty: unix://<state>/shoal.sock
    group: str = DEFAULT_GROUP  # group of the UNIX socket, if it exists
    dev: bool = False  # a development node, such as a laptop
    userns_remap: str = ""  # user whose subordinate IDs containers use; empty: no remapping
    selinux_enabled: bool = False  # label containers if the kernel has a policy
    tls_ca: str = ""  # for tcp:// hosts: the client CA, then the server's certificate and key
    tls_cert: str = ""
    tls_key: str = ""
    tls_names: list[str] = []  # names in the cluster-issued certificate for tcp:// hosts
    dashboard: bool = False  # serve the dashboard on tcp:// hosts
    oidc_issuer: str = ""  # OpenID Connect provider for cluster users; empty: none
    oidc_client: str = "shoal"
    oidc_secret: str = ""  # path of the client secret; empty for a public client
    oidc_groups: list[str] = []  # GROUP=ROLE or GROUP=deploy:STACK:STACK (common/auth/oidc_groups.py)
    oidc_groups_claim: str = "groups"
    oidc_name_claim: str = "preferred_username"
    oidc_scopes: list[str] = []  # empty: the standard scopes that the provider supports
    runtime: str = "crun"  # path or name of an OCI runtime
    conmon: str = "conmon"
    cgroup_parent: str = ""
    default_cgroupns_mode: str = ""  # private or host; empty: private on cgroup v2
    default_ipc_mode: str = "private"  # or shareable
    cdi_spec_dirs: list[str] = msgspec.field(default_factory=lambda: ["/etc/cdi", "/var/run/cdi"])
    bridge: str = ""  # name of the default bridge
    # Docker leaves 172.16.0.0/16 free, so compose files use it for fixed subnets.
    address_pools: list[str] = msgspec.field(
        default_factory=lambda: [
            "172.17.0.0/16:16",
            "172.18.0.0/15:16",
            "172.20.0.0/14:16",
            "172.24.0.0/13:16",
            "192.168.0.0/16:20",
        ]
    )
    ipv6_pools: list[str] = msgspec.field(default_factory=lambda: ["fd5a:6f61:6c00::/48:64"])
    dns: list[str] = []
    host_gateway_ips: list[str] = []  # what "host-gateway" resolves to; empty: the network's gateway
    log_driver: str = "json-file"
    log_opts: dict[str, str] = {}
    task_log_days: Annotated[int, msgspec.Meta(ge=0, le=36_500)] = 7
    task_log_size: Annotated[int, msgspec.Meta(ge=0)] = 1024  # MiB
    log_level: str = "info"
    audit_log: str = ""  # FILE, syslog or syslog:ADDRESS; empty: none
    web_log: str = ""  # access log file; empty: none
    web_addresses: list[str] = []  # IP addresses on which the proxy listens; empty: all
    web_http_port: int = 80
    web_https_port: int = 443
    data_path_sources: list[str] = []  # further addresses from which other nodes accept its VXLAN packets
    wireguard_port: int = 51820  # UDP, for the cluster's encrypted networks
    labels: list[str] = []  # engine labels, key=value
    node_generic_resources: list[str] = []  # KIND=COUNT or KIND=NAME
    storage: str = "overlay2"
    layer_format: str = "auto"  # of new image layers: files, erofs (images), auto
    store: str = "raft"  # backend of the cluster store: raft, memory or etcd://host:port,…
    store_prefix: str = "/shoal"  # key prefix in etcd
    store_ca: str = ""  # for etcd over TLS: its CA, then this node's client certificate and key
    store_cert: str = ""
    store_key: str = ""
    insecure_registries: list[str] = []  # host[:port] or networks
    registry_mirrors: list[str] = []  # https://host for docker.io, or registry=https://host
    registry_certs: Path = Path("/etc/shoal/certs.d")  # HOST:PORT/*.crt, *.cert with *.key
    cache_size: int = 2048  # MiB
    build_memory: str = "75%"  # this and the next three are parsed in common/disk_settings.py
    build_cache_size: str = "10%,10g"
    image_retention: str = "24h"
    min_free_disk: str = "5%,2g"
    peers_port: int = 7946  # TCP, for the cluster's other nodes
    managers_reach: str = "tasks"  # containers on this node that managers can access: tasks or all
    # listen addresses of the cluster's registry, or off
    registry: list[str] = msgspec.field(default_factory=lambda: [_DEFAULT_REGISTRY_ADDRESS])
    registry_users: str = ""  # for non-loopback access: an htpasswd -B file, then a certificate and key
    registry_cert: str = ""
    registry_key: str = ""
    registry_caches: list[str] = []  # upstreams for the pull-through cache: NAME or NAME=URL
    limits: dict[str, int] = {}  # see common/limits.py
    experimental: bool = False  # Docker's client requires this for --squash
    shutdown_timeout: int = 15  # seconds
    replace_managers_after: int = 30  # seconds

    @cached_property
    def instance_suffix(self) -> str:
        """Return six hex digits that distinguish daemons on one machine, or an empty string for the default root."""
        return "" if str(self.root) == DEFAULT_ROOT else hashlib.sha256(str(self.root).encode()).hexdigest()[:6]

    @cached_property
    def is_installed(self) -> bool:
        """Return whether this is the host's installed daemon, and not a second one, such as a test's."""
        return is_installed_daemon(self.root)

    @property
    def wireguard_interface(self) -> str:
        return f"wg-shoal{self.instance_suffix}"

    @property
    def bridge_name(self) -> str:
        return self.bridge or f"shoal{self.instance_suffix or 0}"

    @property
    def nft_table(self) -> str:
        return f"shoal_{self.instance_suffix}" if self.instance_suffix else "shoal"

    @property
    def cgroup_root(self) -> str:
        """Return the absolute parent cgroup of new containers. Its path contains `docker`, which monitoring tools look for."""
        return self.cgroup_parent or (f"{self.former_cgroup_root}/docker" if self.instance_suffix else "/docker")

    @property
    def former_cgroup_root(self) -> str:
        """Return the parent cgroup of versions before 0.2.0, in which their containers keep running."""
        return self.cgroup_parent or ("/shoal-" + self.instance_suffix if self.instance_suffix else "/shoal")

    @property
    def overlay_address_pools(self) -> list[str]:
        """Return the address pools for a new cluster's overlay networks.

        Allocation starts in a range that LANs, VPNs and clouds rarely use. Each additional daemon on a machine starts with a
        separate /20, and takes its ingress network from the surrounding /16.
        """
        if not self.instance_suffix:
            return ["10.83.0.0/16", "10.0.0.0/8"]
        number = int(self.instance_suffix[:3], 16) << 4
        return [f"10.{number >> 8}.{number & 255}.0/20", f"10.{number >> 8}.0.0/16", "10.0.0.0/8"]

    @property
    def ingress_fallback_subnets(self) -> list[str]:
        """Return the subnets for a new cluster's ingress network if the host routes all of `overlay_address_pools`.

        They are outside the pools of bridge networks, and omit both ends of 172.16.0.0/16, where compose files have fixed subnets.
        """
        bridge_pools = [ip_network(pool.rpartition(":")[0], strict=False) for pool in self.address_pools]
        return [
            subnet
            for subnet in _INGRESS_FALLBACK_SUBNETS
            if not any(ip_network(subnet).overlaps(pool) for pool in bridge_pools)
        ]

    @property
    def socket(self) -> Path:
        """Return the path of the Engine API's UNIX socket."""
        return next(
            (Path(h.removeprefix("unix://")) for h in self.hosts if h.startswith("unix://")),
            self.state / "shoal.sock",
        )

    @property
    def manager_socket(self) -> Path:
        """Return the path of the UNIX socket on which the manager process serves cluster endpoints and worker sessions."""
        return self.state / "manager.sock"

    @property
    def store_error_file(self) -> Path:
        """Return the path of the file in which the manager process records why it cannot open its store."""
        return self.state / "store-error"

    @property
    def registry_listeners(self) -> list[str]:
        """Return the entries of `registry` to listen on. A development node leaves the default port to applications."""
        return [address for address in self.registry if not (self.dev and address == _DEFAULT_REGISTRY_ADDRESS)]

    @property
    def registry_socket(self) -> Path:
        """Return the path of the UNIX socket through which the daemon reaches its own registry."""
        return self.state / "images.sock"


def encode_settings(settings: DaemonSettings) -> bytes:
    """Encode the settings as JSON, for the manager process and `shoald --check`."""
    return msgspec.json.encode(settings, enc_hook=str)


def decode_settings(data: bytes) -> DaemonSettings:
    return msgspec.json.decode(data, type=DaemonSettings, dec_hook=_from_text)


def settings_from_values(values: dict[str, Any]) -> DaemonSettings:
    """Build DaemonSettings from kebab-case keys. Values may be typed or strings. Raises msgspec.ValidationError."""
    return msgspec.convert(values, DaemonSettings, strict=False, dec_hook=_from_text)


def _from_text(kind: type, value: Any) -> Any:
    return kind(value)
