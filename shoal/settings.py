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
from common.errors import InvalidArgument
from common.fs.textfiles import read_text
from common.host import requirements
from common.host.subids import resolve_subids
from common.identity.file import is_in_cluster
from common.net.registry_address import listen_addresses
from common.net.store_address import check_store
from common.settings import Settings, convert, group_id
from common.text.suggest import closest_match
from common.version import VERSION
from common.web.origin_checks import is_loopback

DEFAULT_CONFIG_FILE = Path("/etc/shoal/shoald.toml")
_CACHE_NAME_PATTERN = re.compile(r"[a-z0-9]+([._-][a-z0-9]+)*")  # becomes the first component of its repository names
_HOSTNAME_PATTERN = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9.:-]{0,252}|::[a-fA-F0-9:.]*")
_MAX_SOCKET_PATH = 107  # bytes of sun_path without the trailing NUL: unix(7)
_LOG_DRIVERS = ("json-file", "local", "none", "syslog", "journald", "fluentd", "gelf")
SETTING_HELP = {
    "root": "folder of all durable state",
    "state": "folder of run-time files: sockets, mounts, namespaces",
    "hosts": "where to listen, instead of unix://STATE/shoal.sock: unix:///path, or tcp://address:port with the three tls settings or "
    "on a node of a cluster; repeatable",
    "group": "group whose members may use the UNIX socket, as root may",
    "userns_remap": "run containers as users that own nothing on the machine: default, or USER[:GROUP] of /etc/subuid and /etc/subgid",
    "selinux_enabled": "give containers SELinux labels, as the machine's policy has them for containers",
    "tls_ca": "CA certificate that signs the clients' certificates, for tcp:// hosts",
    "tls_cert": "the server's certificate",
    "tls_key": "the server's private key",
    "tls_names": "host names and addresses by which users reach this node, for the certificate that a node of a cluster shows them "
    "without the three tls settings; its own addresses are in it anyway. The first one is in the contexts of new users; repeatable",
    "dashboard": "serve the dashboard at the tcp:// hosts, https://HOST:PORT/dashboard/, to the cluster's users",
    "oidc_issuer": "OpenID Connect provider by which people sign in at the tcp:// hosts: the address that it calls itself; the same on all "
    "managers",
    "oidc_client": "this cluster's client id there",
    "oidc_secret": "file with the client's secret; none for a public client",
    "oidc_groups": "what members of the provider's groups may: GROUP=ROLE, or GROUP=deploy:STACK:STACK; * is everybody; repeatable",
    "oidc_groups_claim": "the claim that names a person's groups",
    "oidc_name_claim": "the claim that becomes the user's name",
    "oidc_scopes": "scopes to ask for, instead of those that the provider has of profile, email, groups and offline_access; repeatable",
    "runtime": "OCI runtime: a name on the PATH or a path",
    "conmon": "the container monitor: a name on the PATH or a path",
    "cgroup_parent": "parent of all containers' control groups",
    "default_cgroupns_mode": "control group namespace of containers without --cgroupns: private or host; if empty, private where the "
    "machine has control groups of version 2",
    "default_ipc_mode": "IPC namespace of containers without --ipc: private or shareable",
    "cdi_spec_dirs": "folders of the vendors' CDI files, which describe GPUs and other devices; repeatable",
    "bridge": "interface name of the default bridge",
    "address_pools": "IPv4 pools from which new networks get their subnets, BASE/LENGTH:SUBNET-LENGTH; repeatable",
    "ipv6_pools": "the same for IPv6; repeatable",
    "dns": "name servers for containers that have no --dns of their own; repeatable",
    "host_gateway_ips": "addresses that host-gateway means in --add-host NAME:host-gateway, instead of the gateway of the container's "
    "network; repeatable",
    "log_driver": "default log driver of containers: json-file, local, none, syslog, journald, fluentd or gelf",
    "log_opts": "default options of the log driver, KEY=VALUE; repeatable",
    "log_level": "debug, info, warning or error",
    "audit_log": "where each request that changes something is noted: FILE, syslog, or syslog:ADDRESS, as syslog:udp://HOST:514",
    "web_log": "file where each request to a web address is noted",
    "wireguard_port": "UDP port for encrypted networks; the cluster's other nodes must reach it",
    "labels": "labels of this engine, KEY=VALUE; repeatable",
    "storage": "storage driver: overlay2",
    "layer_format": "how new image layers are kept: files, erofs (one image each, from Linux 6.12), or auto: what works here",
    "store": "the cluster's store: raft, or etcd://HOST:PORT,HOST:PORT of an etcd cluster; memory for tests",
    "store_prefix": "prefix of the cluster's keys in etcd, /shoal/NAME; each cluster needs its own",
    "store_ca": "CA certificate of etcd's servers; switches TLS on",
    "store_cert": "this node's client certificate for etcd",
    "store_key": "its private key",
    "insecure_registries": "registries (host, host:port, network) that may lack TLS or a known certificate; repeatable",
    "registry_mirrors": "mirrors that are asked first: https://HOST for docker.io, or REGISTRY=https://HOST; repeatable",
    "registry_certs": "folder with HOST:PORT/*.crt, CAs of registries, and *.cert with *.key, client certificates for them",
    "cache_size": "MiB of cached image content that no image uses, for other nodes and later pulls; the least recently used goes first",
    "peers_port": "TCP port at which other nodes fetch image content and managers reach tasks' containers; another one where it is in use",
    "managers_reach": "which containers of this node the managers' nodes reach: those of tasks, or all",
    "registry": "where the cluster's registry listens, or off; other addresses than loopback need the three settings below; repeatable",
    "registry_users": "accounts for the registry at other addresses than loopback: a file that `htpasswd -B` writes",
    "registry_cert": "the registry's certificate at these addresses",
    "registry_key": "its private key",
    "registry_caches": "registries that the cluster's registry caches, as localhost:5000/NAME/…: NAME or NAME=URL; repeatable",
    "limits": "limits, NAME=NUMBER, see docs/reference/limits.md; repeatable",
    "experimental": "tell clients that this engine is experimental: Docker's own offers `docker build --squash` to no other",
    "shutdown_timeout": "seconds that a clean stop may take",
    "replace_managers_after": "seconds after which a manager that does not answer is demoted, if another one was added meanwhile",
}


def load_settings(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> tuple[Settings, bool]:
    """Return the settings from all sources and whether --check was given. Raises InvalidArgument."""
    parser = build_parser()
    args, unknown = parser.parse_known_args(argv)
    if unknown and not unknown[0].startswith("-"):
        parser.error(f"options alone are possible, not {unknown[0]!r}")
    if unknown:
        names = [f"--{field.encode_name}" for field in msgspec.structs.fields(Settings)]
        parser.error(f"unknown option {unknown[0]}{_suggestion(unknown[0].partition('=')[0], names)}")
    flags = vars(args)
    check = bool(flags.pop("check"))
    environ = os.environ if environ is None else environ
    path = flags.pop("config") or environ.get("SHOAL_CONFIG_FILE")
    values = _from_file(Path(path) if path else DEFAULT_CONFIG_FILE, required=path is not None)
    values |= _from_environment(environ)
    values |= {name: value for name, value in flags.items() if value is not None}
    return validate_settings(_build_settings(values)), check


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="shoald",
        usage="shoald [OPTIONS]",
        allow_abbrev=False,
        description="The node daemon of Shoal: the Docker Engine API, containers, and a cluster of one.",
        epilog="Examples:\n  shoald setup        # makes this machine a node\n  shoald --check\n"
        "  shoald --root /srv/shoal --state /run/shoal2 --hosts unix:///run/shoal2.sock",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--version", action="version", version=f"%(prog)s {VERSION}")
    parser.add_argument(
        "--check",
        action="store_true",
        help="validate the settings and the machine's programs, print the settings and exit",
    )
    parser.add_argument(
        "--config", metavar="FILE", help=f"TOML file with settings (default {DEFAULT_CONFIG_FILE} where it exists)"
    )
    for field in msgspec.structs.fields(Settings):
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
            raise InvalidArgument(f"the settings file {path} does not exist")
        return {}
    try:
        raw = tomllib.loads(read_text(path))
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"the settings file {path} cannot be read: {error}") from None
    names = {f.encode_name: f.name for f in msgspec.structs.fields(Settings)}
    for key in raw:
        if key not in names:
            raise InvalidArgument(f"unknown setting {key!r} in {path}{_suggestion(key, names)}")
    return {names[key]: value for key, value in raw.items()}


def _suggestion(word: str, names: Collection[str]) -> str:
    closest = closest_match(word, names)
    return f": did you mean {closest}?" if closest else ": `shoald --help` shows all"


def _from_environment(environ: Mapping[str, str]) -> dict[str, Any]:
    """Read the SHOAL_… variables. Lists and maps are comma-separated, as in SHOAL_LABELS=a=1,b=2."""
    values: dict[str, Any] = {}
    for field in msgspec.structs.fields(Settings):
        text = environ.get(f"SHOAL_{field.name.upper()}")
        if text is not None:
            values[field.name] = text.split(",") if _is_list(field) or _is_map(field) else text
    return values


def _build_settings(values: dict[str, Any]) -> Settings:
    fields = {f.name: f for f in msgspec.structs.fields(Settings)}
    encoded = {}
    for name, value in values.items():
        if _is_map(fields[name]) and isinstance(value, list):
            value = dict(_parse_key_value(name, item) for item in value)
        encoded[fields[name].encode_name] = str(Path(value).absolute()) if fields[name].type is Path else value
    try:
        return convert(encoded)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"invalid setting: {error}") from None


def _is_list(field: msgspec.structs.FieldInfo) -> bool:
    return str(field.type).startswith("list")


def _is_map(field: msgspec.structs.FieldInfo) -> bool:
    return str(field.type).startswith("dict")


def _parse_key_value(name: str, text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not key or not equals:
        raise InvalidArgument(f"invalid value {text!r} of setting {name}: it looks like KEY=VALUE")
    return key, value


def validate_settings(settings: Settings) -> Settings:
    """Return the settings if a daemon can start with them. Raises InvalidArgument with the problem and its fix."""
    for host in settings.hosts:
        _check_host(host, settings)
    if settings.dashboard and not any(host.startswith("tcp://") for host in settings.hosts):
        raise InvalidArgument(
            "--dashboard is for a host that others reach over TLS: give --hosts tcp://0.0.0.0:2376 too, and --hosts unix://… for "
            "this machine. Without, use `shoal dashboard`"
        )
    for path in (settings.socket, settings.manager_socket):
        _check_socket(path)
    for name in settings.tls_names:
        if not _HOSTNAME_PATTERN.fullmatch(name):
            raise InvalidArgument(f"invalid tls name {name!r}: a host name or an address without a port is needed")
    if settings.root == Path("/"):  # the daemon makes its root inaccessible to other users
        raise InvalidArgument("root is a folder of Shoal's own, not /: choose another one by --root")
    requirements.check_requirements(settings)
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
        _check_address(server, "name server")
    for address in settings.host_gateway_ips:
        _check_address(address, "address of the host")
    if not 1 <= settings.wireguard_port <= 65535:
        raise InvalidArgument(f"invalid wireguard-port {settings.wireguard_port}: use 1 to 65535")
    for label in settings.labels:
        _parse_key_value("labels", label)
    _check_registry(settings)
    _check_oidc(settings)
    limits.parse_limits(settings.limits)
    if len(settings.bridge) > 15:
        raise InvalidArgument(f"bridge name {settings.bridge!r} is longer than the kernel's 15 characters")
    return settings


def _check_socket(path: Path) -> None:
    if len(os.fsencode(path)) > _MAX_SOCKET_PATH:
        raise InvalidArgument(
            f"the socket {path} would have a path of more than {_MAX_SOCKET_PATH} bytes, which the kernel does not take: "
            "choose a shorter --state or --hosts"
        )


def _check_choice(name: str, value: str, choices: Sequence[str]) -> None:
    if value not in choices:
        raise InvalidArgument(f"invalid {name} {value!r}: known are {', '.join(choices)}")


def _check_audit_log(text: str) -> None:
    if text:
        from worker.api.audit import create_audit_queue

        create_audit_queue(text)


def _check_web_log(text: str) -> None:
    path = Path(text)
    if text and (not path.is_absolute() or (path.exists() and not path.is_file())):
        raise InvalidArgument(f"invalid web-log {text!r}: it is the full path of a file")


def _check_store(settings: Settings) -> None:
    check_store(settings.store, settings.store_prefix)
    configured = [name for name in ("store_ca", "store_cert", "store_key") if getattr(settings, name)]
    if bool(settings.store_cert) != bool(settings.store_key):
        raise InvalidArgument(
            "a certificate for etcd needs its private key: give --store-cert and --store-key together"
        )
    if settings.store_cert and not settings.store_ca:
        raise InvalidArgument("a certificate for etcd is of use over TLS only: give --store-ca too")
    for name in configured:
        if not Path(getattr(settings, name)).is_file():
            raise InvalidArgument(f"{name.replace('_', '-')} {getattr(settings, name)!r} is not a file")


def _check_registry(settings: Settings) -> None:
    """Validate the registry settings. Listening beyond loopback requires TLS and authentication."""
    for text in settings.registry_caches:
        name, equals, url = text.partition("=")
        if not _CACHE_NAME_PATTERN.fullmatch(name) or (equals and not url.startswith(("https://", "http://"))):
            raise InvalidArgument(
                f"invalid registry cache {text!r}: it looks like docker.io, or hub=https://registry-1.docker.io"
            )
    if all(address.is_loopback for address in listen_addresses(settings.registry)):
        return
    for name in ("registry_users", "registry_cert", "registry_key"):
        flag = name.replace("_", "-")
        if name == "registry_users" and not settings.registry_users and is_in_cluster(settings.root):
            continue  # the cluster's users can authenticate
        if not getattr(settings, name):
            raise InvalidArgument(f"a registry that listens beyond loopback needs TLS and accounts: give --{flag} too")
        if not Path(getattr(settings, name)).is_file():
            raise InvalidArgument(f"{flag} {getattr(settings, name)!r} is not a file")
    if not settings.registry_users:
        return
    try:
        read_text(settings.registry_users)
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"registry-users {settings.registry_users!r} cannot be read: {error}") from None


def _check_oidc(settings: Settings) -> None:
    grants = [*map(parse_grant, settings.oidc_groups)]
    if not settings.oidc_issuer:
        if grants or settings.oidc_secret:
            raise InvalidArgument("--oidc-groups and --oidc-secret are for a provider: give --oidc-issuer too")
        return
    address = urlsplit(settings.oidc_issuer)
    if address.scheme != "https" and not (address.scheme == "http" and is_loopback(address.netloc)):
        raise InvalidArgument(f"invalid oidc-issuer {settings.oidc_issuer!r}: it begins with https://")
    if not grants:
        raise InvalidArgument("nobody could sign in by the provider: say by --oidc-groups GROUP=ROLE who may do what")
    if settings.oidc_secret and not Path(settings.oidc_secret).is_file():
        raise InvalidArgument(f"oidc-secret {settings.oidc_secret!r} is not a file")


def _check_host(host: str, settings: Settings) -> None:
    if host.startswith("unix:///"):
        return
    address, colon, port = host.removeprefix("tcp://").rpartition(":")
    if not host.startswith("tcp://") or not colon or not address or not port.isdecimal():
        raise InvalidArgument(f"invalid host {host!r}: it looks like unix:///run/shoal.sock or tcp://address:port")
    missing = [n for n in ("tls_ca", "tls_cert", "tls_key") if not getattr(settings, n)]
    if len(missing) == 3 and is_in_cluster(settings.root):
        return
    if missing:
        names = ", ".join("--" + n.replace("_", "-") for n in missing)
        raise InvalidArgument(
            f"host {host} needs mutual TLS: give {names} too. A node of a cluster needs none of them: "
            "start it without this host, then `shoal swarm init`"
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
        raise InvalidArgument(f"invalid address pool {text!r}: it looks like 172.16.0.0/12:16")


def _check_address(text: str, what: str) -> None:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        raise InvalidArgument(f"invalid {what} {text!r}: an IP address is needed") from None
