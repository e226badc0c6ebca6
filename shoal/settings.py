"""Loads the daemon's settings. In increasing precedence: defaults, the TOML file, SHOAL_… environment variables, flags.

All sources share one schema, so `--log-level debug`, `log-level = "debug"` and `SHOAL_LOG_LEVEL=debug` are equivalent.
"""

from __future__ import annotations

import argparse
import ipaddress
import os
import re
import tomllib
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec

from common import limits
from common.auth.oidc_groups import parse_group_mapping as parse_grant
from common.disk_settings import parse_build_memory, parse_disk_amount, parse_image_retention
from common.errors import InvalidArgument
from common.fs.textfiles import read_text
from common.host import requirements
from common.host.subids import resolve_subids
from common.identity.file import is_in_cluster
from common.installation import HOST_CONFIG_FILE
from common.net.registry_address import registry_listen_addresses
from common.net.store_address import check_store_address, check_store_certificate_flags
from common.settings import DaemonSettings, group_id, settings_from_values
from common.specs.node_resources import parse_node_resources
from common.text.addresses import split_address
from common.text.suggest import closest_match
from common.version import VERSION
from common.web.origin_checks import is_loopback

DEFAULT_CONFIG_FILE = HOST_CONFIG_FILE
_CACHE_NAME_PATTERN = re.compile(r"[a-z0-9]+([._-][a-z0-9]+)*")  # becomes the first component of its repository names
_HOSTNAME_PATTERN = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9.:-]{0,252}|::[a-fA-F0-9:.]*")
_MIN_BUILD_MEMORY = 6 << 20  # bytes; the lowest limit of any container
_MAX_SOCKET_PATH = 107  # bytes of sun_path without the trailing NUL: unix(7)
_LOG_DRIVERS = ("json-file", "local", "none", "syslog", "journald", "fluentd", "gelf")
SETTING_HELP = {
    "root": "Root directory of persistent state",
    "state": "Directory for runtime files: sockets, mounts and namespaces",
    "hosts": (
        "Address to listen on instead of unix://STATE/shoal.sock: unix:///path or tcp://address:port. TCP requires "
        "cluster membership, or --tls-ca, --tls-cert and --tls-key (repeatable)"
    ),
    "group": "Group for the UNIX socket; its members get root-level access",
    "dev": "Run as a development node: `shoal up` follows Docker Compose, and the node cannot be part of a larger cluster",
    "userns_remap": "Run containers in a user namespace: default, or USER[:GROUP] from /etc/subuid and /etc/subgid",
    "selinux_enabled": "Enable SELinux labels for containers",
    "tls_ca": "CA certificate for verifying clients on tcp:// hosts",
    "tls_cert": "TLS server certificate file",
    "tls_key": "TLS server private key file",
    "tls_names": (
        "Additional hostname or address for the cluster-issued server certificate, which is used without "
        "--tls-cert. The first one appears in new users' contexts (repeatable)"
    ),
    "dashboard": "Serve the dashboard to cluster users on tcp:// hosts, at https://HOST:PORT/dashboard/",
    "oidc_issuer": "Issuer URL of the OpenID Connect provider for sign-in on tcp:// hosts; must be the same on all managers",
    "oidc_client": "OpenID Connect client ID",
    "oidc_secret": "File that contains the OpenID Connect client secret; omit for a public client",
    "oidc_groups": "Map a provider group to a role: GROUP=ROLE or GROUP=deploy:STACK:STACK; * matches all users (repeatable)",
    "oidc_groups_claim": "Claim that lists the user's groups",
    "oidc_name_claim": "Claim to use as the user name",
    "oidc_scopes": (
        "Scope to request; defaults to those of profile, email, groups and offline_access that the provider supports (repeatable)"
    ),
    "runtime": "Name or path of the OCI runtime",
    "conmon": "Name or path of the container monitor",
    "cgroup_parent": "Parent cgroup for all containers",
    "default_cgroupns_mode": "Default cgroup namespace mode for containers: private or host (default: private on cgroup v2)",
    "default_ipc_mode": "Default IPC mode for containers: private or shareable",
    "cdi_spec_dirs": "Directory of CDI specs, which describe GPUs and other devices (repeatable)",
    "bridge": "Interface name of the default bridge",
    "address_pools": "IPv4 pool for the subnets of new networks, as BASE/LENGTH:SUBNET-LENGTH (repeatable)",
    "ipv6_pools": "IPv6 pool for the subnets of new networks, as BASE/LENGTH:SUBNET-LENGTH (repeatable)",
    "dns": "Default DNS server for containers (repeatable)",
    "host_gateway_ips": (
        "IP address that host-gateway resolves to in --add-host; defaults to the gateway of the container's network (repeatable)"
    ),
    "log_driver": "Default log driver for containers: json-file, local, none, syslog, journald, fluentd or gelf",
    "log_opts": "Default log driver option, as KEY=VALUE (repeatable)",
    "task_log_days": "Days for which the logs of removed tasks are kept; 0 keeps none",
    "task_log_size": "Size in MiB of the logs of removed tasks; beyond it, logs are deleted early",
    "log_level": "Log level: debug, info, warning or error",
    "audit_log": "Audit log for requests that make changes: FILE, syslog, or syslog:ADDRESS such as syslog:udp://HOST:514",
    "web_log": "Access log file for requests to web routes",
    "web_addresses": "IP address on which the web proxy listens (repeatable; default: all)",
    "web_http_port": "Port on which the web proxy serves HTTP",
    "web_https_port": "Port on which the web proxy serves HTTPS",
    "data_path_sources": "Further IP address from which other nodes accept this node's VXLAN packets (repeatable)",
    "wireguard_port": "UDP port for encrypted networks; must be reachable from other nodes",
    "labels": "Engine label, as KEY=VALUE (repeatable)",
    "node_generic_resources": "Resource that services can reserve, as KIND=COUNT or KIND=NAME (repeatable)",
    "storage": "Storage driver: overlay2",
    "layer_format": "Storage format of new image layers: files, erofs (requires Linux 6.12), or auto to detect support",
    "store": "Cluster store: raft, etcd://HOST:PORT,HOST:PORT, or memory (for tests)",
    "store_prefix": "Key prefix in etcd, such as /shoal/NAME; must be unique to each cluster",
    "store_ca": "CA certificate of the etcd servers; enables TLS",
    "store_cert": "Client certificate for etcd",
    "store_key": "Private key of the etcd client certificate",
    "insecure_registries": "Registry (host, host:port or CIDR) that may use plain HTTP or an untrusted certificate (repeatable)",
    "registry_mirrors": "Preferred registry mirror: https://HOST for docker.io, or REGISTRY=https://HOST (repeatable)",
    "registry_certs": "Directory of registry CA certificates (HOST:PORT/*.crt) and client certificates (*.cert with *.key)",
    "cache_size": "Size in MiB of the LRU cache of unused image content, kept for other nodes and later pulls",
    "build_memory": (
        "Memory limit of each RUN command in a build: a size, a percentage of the node's memory, or both for the "
        "smaller one; 0 disables it"
    ),
    "build_cache_size": "Size limit of the build cache: a size, a percentage of the disk, or both for the smaller one",
    "image_retention": (
        "How long to keep the images of removed services, or forever to disable image collection. The leader's value "
        "applies to the registry"
    ),
    "min_free_disk": (
        "Free space below which the node is under disk pressure and cancels builds: a size, a percentage of the disk, or both for the "
        "smaller one; 0 disables the check"
    ),
    "peers_port": "TCP port on which nodes fetch image content and managers access task containers; another is chosen if it is in use",
    "managers_reach": "Containers on this node that manager nodes can access: tasks or all",
    "registry": "Listen address of the cluster registry, or off. Non-loopback addresses require TLS and authentication (repeatable)",
    "registry_users": "Credentials file (`htpasswd -B`) for the registry on non-loopback addresses",
    "registry_cert": "TLS certificate for the registry on non-loopback addresses",
    "registry_key": "Private key of the registry certificate",
    "registry_caches": "Upstream registry to cache at localhost:5000/NAME/…, as NAME or NAME=URL (repeatable)",
    "limits": "Override a limit, as NAME=NUMBER; see docs/reference/limits.md (repeatable)",
    "experimental": "Report the engine as experimental, which the docker CLI requires for `docker build --squash`",
    "shutdown_timeout": "Seconds that the manager process gets to exit when the daemon stops, before it is killed",
    "replace_managers_after": "Seconds after which an unreachable manager is demoted, if another was added after it failed",
}


def load_settings(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> tuple[DaemonSettings, bool]:
    """Return the settings from all sources and whether --check was given. Raises InvalidArgument."""
    parser = build_parser()
    args, unknown = parser.parse_known_args(argv)
    if unknown and not unknown[0].startswith("-"):
        parser.error(f"unexpected argument {unknown[0]!r}: shoald accepts only options")
    if unknown:
        names = [f"--{field.encode_name}" for field in msgspec.structs.fields(DaemonSettings)]
        parser.error(f"unknown option {unknown[0]}{_suggestion(unknown[0].partition('=')[0], names)}")
    flags = vars(args)
    check = bool(flags.pop("check"))
    environ = os.environ if environ is None else environ
    values = _from_file_and_environment(flags.pop("config"), environ)
    values |= {name: value for name, value in flags.items() if value is not None}
    return validate_settings(_build_settings(values)), check


def read_configured_settings() -> DaemonSettings:
    """Return the settings of a daemon that is started without flags. Raises InvalidArgument."""
    return _build_settings(_from_file_and_environment(None, os.environ))


def find_configured_runtime() -> str:
    """Return the runtime that the file or the environment sets, or "" if neither does. Raises InvalidArgument."""
    return str(_from_file_and_environment(None, os.environ).get("runtime", ""))


def find_config_file() -> Path:
    return Path(os.environ.get("SHOAL_CONFIG_FILE") or DEFAULT_CONFIG_FILE)


def _parse_toml(text: str) -> dict[str, Any]:
    """Raises ValueError, with a hint if the line has a character that was probably pasted from a web page."""
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        position = re.search(r"\(at line (\d+)", str(error))
        line = text.split("\n")[int(position[1]) - 1] if position else ""
        if "\u00a0" in line:
            raise ValueError(f"{error}: replace the non-breaking space with a regular space") from None
        if re.search("[\u2018\u2019\u201c\u201d]", line):
            raise ValueError(f"{error}: replace the curly quotes with straight ones") from None
        raise


def _from_file_and_environment(config_flag: str | None, environ: Mapping[str, str]) -> dict[str, Any]:
    path = config_flag or environ.get("SHOAL_CONFIG_FILE")
    values = _from_file(Path(path) if path else DEFAULT_CONFIG_FILE, required=path is not None)
    values |= _from_environment(environ)
    return values


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="shoald",
        usage="shoald [OPTIONS]",
        allow_abbrev=False,
        description="Run the Shoal node daemon, which serves the Docker Engine API, runs containers and starts as a single-node cluster.",
        epilog=(
            "Examples:\n  shoald setup        # set up this host as a node\n  shoald --check\n  shoald --root "
            "/srv/shoal --state /run/shoal2 --hosts unix:///run/shoal2.sock"
        ),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--version", action="version", version=f"%(prog)s {VERSION}")
    parser.add_argument(
        "--check",
        action="store_true",
        help="Validate the settings and dependencies, print the settings and exit",
    )
    parser.add_argument(
        "--config", metavar="FILE", help=f"TOML configuration file (default {DEFAULT_CONFIG_FILE}, if it exists)"
    )
    for field in msgspec.structs.fields(DaemonSettings):
        parser.add_argument(
            f"--{field.encode_name}",
            dest=field.name,
            metavar="VALUE",
            help=SETTING_HELP[field.name],
            **_argparse_options(field),
        )
    return parser


def _argparse_options(field: msgspec.structs.FieldInfo) -> dict[str, Any]:
    if field.type is bool:
        return {"nargs": "?", "const": "true"}  # the bare flag means true
    return {"action": "append"} if _is_list(field) or _is_map(field) else {}


def _from_file(path: Path, *, required: bool) -> dict[str, Any]:
    if not path.exists():
        if required:
            raise InvalidArgument(f"configuration file {path} does not exist")
        return {}
    try:
        raw = _parse_toml(read_text(path))
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"cannot read configuration file {path}: {error}") from None
    names = {f.encode_name: f.name for f in msgspec.structs.fields(DaemonSettings)}
    for key in raw:
        if key not in names:
            raise InvalidArgument(f"unknown setting {key!r} in {path}{_suggestion(key, names)}")
    return {names[key]: value for key, value in raw.items()}


def _suggestion(word: str, names: Collection[str]) -> str:
    closest = closest_match(word, names)
    return f": did you mean {closest}?" if closest else ": see `shoald --help`"


def _from_environment(environ: Mapping[str, str]) -> dict[str, Any]:
    """Read the SHOAL_… variables. Lists and maps are comma-separated, as in SHOAL_LABELS=a=1,b=2."""
    values: dict[str, Any] = {}
    for field in msgspec.structs.fields(DaemonSettings):
        text = environ.get(f"SHOAL_{field.name.upper()}")
        if text is not None:
            values[field.name] = text.split(",") if _is_list(field) or _is_map(field) else text
    return values


def _build_settings(values: dict[str, Any]) -> DaemonSettings:
    fields = {f.name: f for f in msgspec.structs.fields(DaemonSettings)}
    encoded = {}
    for name, value in values.items():
        if _is_map(fields[name]) and isinstance(value, list):
            value = dict(_parse_key_value(name, item) for item in value)
        encoded[fields[name].encode_name] = str(Path(value).absolute()) if fields[name].type is Path else value
    try:
        return settings_from_values(encoded)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"invalid setting: {error}") from None


def _is_list(field: msgspec.structs.FieldInfo) -> bool:
    return str(field.type).startswith("list")


def _is_map(field: msgspec.structs.FieldInfo) -> bool:
    return str(field.type).startswith("dict")


def _parse_key_value(name: str, text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not key or not equals:
        raise InvalidArgument(f"invalid value {text!r} for setting {name}: expected KEY=VALUE")
    return key, value


def validate_settings(settings: DaemonSettings) -> DaemonSettings:
    """Return the settings if a daemon can start with them. Raises InvalidArgument with the problem and its fix."""
    for host in settings.hosts:
        _check_host(host, settings)
    has_tcp_host = any(host.startswith("tcp://") for host in settings.hosts)
    if settings.dashboard and not has_tcp_host and not is_in_cluster(settings.root):
        raise InvalidArgument(
            "--dashboard requires a tcp:// host: add --hosts tcp://0.0.0.0:2376, and --hosts unix://… for local "
            "access. For a local dashboard, run `shoal dashboard` instead"
        )
    for path in (settings.socket, settings.manager_socket):
        _check_socket(path)
    for name in settings.tls_names:
        if not _HOSTNAME_PATTERN.fullmatch(name):
            raise InvalidArgument(f"invalid TLS name {name!r}: expected a hostname or IP address without a port")
    if settings.root == Path("/"):  # the daemon makes its root inaccessible to other users
        raise InvalidArgument("the root directory cannot be /: choose a dedicated directory with --root")
    requirements.check_host_requirements(settings)
    group_id(settings.group)
    resolve_subids(settings.userns_remap)
    _check_choice("default-cgroupns-mode", settings.default_cgroupns_mode, ("", "private", "host"))
    _check_choice("default-ipc-mode", settings.default_ipc_mode, ("private", "shareable"))
    _check_choice("log-driver", settings.log_driver, _LOG_DRIVERS)
    _check_choice("log-level", settings.log_level, ("debug", "info", "warning", "error"))
    _check_choice("storage", settings.storage, ("overlay2",))
    _check_choice("managers-reach", settings.managers_reach, ("tasks", "all"))
    _check_choice("layer-format", settings.layer_format, ("auto", "files", "erofs"))
    _check_audit_log(settings.audit_log)
    _check_web_log(settings.web_log)
    _check_store(settings)
    for pool in [*settings.address_pools, *settings.ipv6_pools]:
        _check_pool(pool)
    for server in settings.dns:
        _check_address(server, "DNS server")
    for address in settings.host_gateway_ips:
        _check_address(address, "host gateway IP")
    _check_port("wireguard-port", settings.wireguard_port)
    for source in settings.data_path_sources:
        _check_address(source, "data path source")
    _check_web_listeners(settings)
    for label in settings.labels:
        _parse_key_value("labels", label)
    parse_node_resources(settings.node_generic_resources)
    _check_registry(settings)
    _check_build_memory(settings.build_memory)
    parse_disk_amount("build-cache-size", settings.build_cache_size)
    parse_disk_amount("min-free-disk", settings.min_free_disk)
    parse_image_retention(settings.image_retention)
    _check_oidc(settings)
    limits.parse_limits(settings.limits)
    if len(settings.bridge) > 15:
        raise InvalidArgument(f"bridge name {settings.bridge!r} exceeds the kernel's limit of 15 characters")
    return settings


def _check_socket(path: Path) -> None:
    if len(os.fsencode(path)) > _MAX_SOCKET_PATH:
        raise InvalidArgument(
            f"socket path {path} exceeds the kernel's limit of {_MAX_SOCKET_PATH} bytes: choose a shorter --state or --hosts"
        )


def _check_choice(name: str, value: str, choices: Sequence[str]) -> None:
    if value not in choices:
        raise InvalidArgument(f"invalid {name} {value!r}: must be one of {', '.join(choices)}")


def _check_audit_log(text: str) -> None:
    if text:
        from worker.api.access.audit import create_audit_queue

        create_audit_queue(text)


def _check_port(name: str, port: int) -> None:
    if not 1 <= port <= 65535:
        raise InvalidArgument(f"invalid {name} {port}: must be between 1 and 65535")


def _check_web_listeners(settings: DaemonSettings) -> None:
    _check_port("web-http-port", settings.web_http_port)
    _check_port("web-https-port", settings.web_https_port)
    if settings.web_http_port == settings.web_https_port:
        raise InvalidArgument(f"web-http-port and web-https-port are both {settings.web_http_port}: use two ports")
    for address in settings.web_addresses:
        _check_address(address, "web address")


def _check_web_log(text: str) -> None:
    path = Path(text)
    if text and (not path.is_absolute() or (path.exists() and not path.is_file())):
        raise InvalidArgument(f"invalid web-log {text!r}: must be an absolute path to a file")


def _check_store(settings: DaemonSettings) -> None:
    check_store_address(settings.store, settings.store_prefix)
    configured = [name for name in ("store_ca", "store_cert", "store_key") if getattr(settings, name)]
    check_store_certificate_flags(settings.store_ca, settings.store_cert, settings.store_key)
    for name in configured:
        if not Path(getattr(settings, name)).is_file():
            raise InvalidArgument(f"{name.replace('_', '-')} {getattr(settings, name)!r} is not a file")


def _check_build_memory(text: str) -> None:
    limit = parse_build_memory(text).resolve(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"))
    if 0 < limit < _MIN_BUILD_MEMORY:
        raise InvalidArgument(f"invalid build-memory {text!r}: the minimum is 6m, or 0 for no limit")


def _check_registry(settings: DaemonSettings) -> None:
    """Validate the registry settings. Listening beyond loopback requires TLS and authentication."""
    for text in settings.registry_caches:
        name, equals, url = text.partition("=")
        if not _CACHE_NAME_PATTERN.fullmatch(name) or (equals and not url.startswith(("https://", "http://"))):
            raise InvalidArgument(
                f"invalid registry cache {text!r}: expected NAME or NAME=URL, such as docker.io or hub=https://registry-1.docker.io"
            )
    if all(address.is_loopback for address in registry_listen_addresses(settings.registry)):
        return
    for name in ("registry_users", "registry_cert", "registry_key"):
        flag = name.replace("_", "-")
        if name == "registry_users" and not settings.registry_users and is_in_cluster(settings.root):
            continue  # the cluster's users can authenticate
        if not getattr(settings, name):
            raise InvalidArgument(f"a registry on a non-loopback address requires TLS and authentication: set --{flag}")
        if not Path(getattr(settings, name)).is_file():
            raise InvalidArgument(f"{flag} {getattr(settings, name)!r} is not a file")
    if not settings.registry_users:
        return
    try:
        read_text(settings.registry_users)
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"cannot read registry-users {settings.registry_users!r}: {error}") from None


def _check_oidc(settings: DaemonSettings) -> None:
    grants = [*map(parse_grant, settings.oidc_groups)]
    if not settings.oidc_issuer:
        if grants or settings.oidc_secret:
            raise InvalidArgument("--oidc-groups and --oidc-secret require --oidc-issuer")
        return
    address = urlsplit(settings.oidc_issuer)
    if address.scheme != "https" and not (address.scheme == "http" and is_loopback(address.netloc)):
        raise InvalidArgument(f"invalid oidc-issuer {settings.oidc_issuer!r}: must start with https://")
    if not grants:
        raise InvalidArgument("--oidc-issuer requires at least one --oidc-groups GROUP=ROLE, or no user can sign in")
    if settings.oidc_secret and not Path(settings.oidc_secret).is_file():
        raise InvalidArgument(f"oidc-secret {settings.oidc_secret!r} is not a file")


def _check_host(host: str, settings: DaemonSettings) -> None:
    if host.startswith("unix:///"):
        return
    address, port = split_address(host.removeprefix("tcp://"))
    if not host.startswith("tcp://") or not address or not port.isdecimal():
        raise InvalidArgument(f"invalid host {host!r}: expected unix:///path or tcp://address:port")
    missing = [n for n in ("tls_ca", "tls_cert", "tls_key") if not getattr(settings, n)]
    if len(missing) == 3 and is_in_cluster(settings.root):
        return
    if missing:
        names = ", ".join("--" + n.replace("_", "-") for n in missing)
        raise InvalidArgument(
            f"host {host} requires mutual TLS: set {names}. To use cluster-issued certificates instead, first start "
            "without this host and run `shoal swarm init`"
        )
    for name in ("tls_ca", "tls_cert", "tls_key"):
        if not Path(getattr(settings, name)).is_file():
            raise InvalidArgument(f"{name.replace('_', '-')} {getattr(settings, name)!r} is not a file")


def _check_pool(text: str) -> None:
    base, _, length = text.rpartition(":")
    try:
        network = ipaddress.ip_network(base)
        valid = network.prefixlen <= int(length) <= network.max_prefixlen
    except ValueError:
        valid = False
    if not valid:
        raise InvalidArgument(
            f"invalid address pool {text!r}: expected BASE/LENGTH:SUBNET-LENGTH, such as 172.16.0.0/12:16"
        )


def _check_address(text: str, description: str) -> None:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        raise InvalidArgument(f"invalid {description} {text!r}: must be an IP address") from None
