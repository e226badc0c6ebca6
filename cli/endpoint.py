"""Selects the daemon to connect to, and parses its address.

In order of precedence: -H; --context; SHOAL_HOST, DOCKER_HOST; SHOAL_CONTEXT, DOCKER_CONTEXT; the current context;
unix:///run/shoal/shoal.sock. As the `docker` command, the client ignores Shoal's variables and the current context.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping

from cli import contexts
from cli.api.address import Endpoint, TlsConfig
from cli.api.errors import CliError
from common.text.addresses import split_address

DEFAULT_HOST = "unix:///run/shoal/shoal.sock"
TLS_PORT, PLAIN_PORT = 2376, 2375
HTTPS_PORT = 443


class ConnectionOptions:
    """Holds the global options that select the daemon."""

    def __init__(
        self,
        host: str = "",
        context: str = "",
        tls: bool = False,
        tlsverify: bool = False,
        cacert: str = "",
        cert: str = "",
        key: str = "",
        *,
        is_docker_command: bool = False,
    ) -> None:
        self.host, self.context, self.tls, self.tlsverify = host, context, tls, tlsverify
        self.cacert, self.cert, self.key = cacert, cert, key
        self.is_docker_command = is_docker_command


def connection_variables(options: ConnectionOptions, env: Mapping[str, str] = os.environ) -> Mapping[str, str]:
    """Return the variables that select the daemon. An install script that calls `docker` means the host that it runs on."""
    if not options.is_docker_command:
        return env
    variables = {name: value for name, value in env.items() if not name.startswith("SHOAL_")}
    variables["DOCKER_CONTEXT"] = env.get("DOCKER_CONTEXT") or contexts.DEFAULT_CONTEXT
    return variables


def resolve_daemon_endpoint(options: ConnectionOptions, env: Mapping[str, str] = os.environ) -> Endpoint:
    """Return the selected daemon's endpoint. Raises CliError for conflicting options, an unknown context or an invalid address."""
    if options.host and options.context:
        raise CliError("conflicting options: specify either -H or --context, not both")
    env = connection_variables(options, env)
    name, token = selected_context_name(options, env), _read_token(env)
    if name == contexts.DEFAULT_CONTEXT:
        host = _selected_host(options, env) or DEFAULT_HOST
        endpoint = parse_daemon_address(host, _tls_config(options, env, token, host))
        endpoint.hint = _describe_environment(options, env, endpoint)
    else:
        endpoint = _context_endpoint(name, env)
    return _check_token_is_used(endpoint, token)


def _describe_environment(options: ConnectionOptions, env: Mapping[str, str], endpoint: Endpoint) -> str:
    """Name the variable that may be to blame if the endpoint does not work, or return ""."""
    if endpoint.host and "SHOAL_TOKEN" in env and not _read_token(env):
        return "SHOAL_TOKEN is empty: check that this job can read the secret that holds it"
    variables = [name for name in ("SHOAL_HOST", "DOCKER_HOST") if env.get(name)]
    if variables and not (options.host or options.context):
        return f"The address comes from {variables[0]}: to use a context instead, unset {' and '.join(variables)}"
    return ""


def _check_token_is_used(endpoint: Endpoint, token: str) -> Endpoint:
    if token and not endpoint.auth_headers:
        reason = "the context has a client certificate" if endpoint.tls else f"{endpoint.url} is not a TLS address"
        raise CliError(
            f"cannot use SHOAL_TOKEN because {reason}: unset it, or set SHOAL_HOST=https://DOMAIN or "
            f"SHOAL_HOST=tcp://MANAGER:{TLS_PORT}"
        )
    return endpoint


def selected_context_name(options: ConnectionOptions, env: Mapping[str, str] = os.environ) -> str:
    env = connection_variables(options, env)
    return context_name(options.context, _selected_host(options, env), env)


def _selected_host(options: ConnectionOptions, env: Mapping[str, str]) -> str:
    return options.host or ("" if options.context else env.get("SHOAL_HOST") or env.get("DOCKER_HOST") or "")


def _read_token(env: Mapping[str, str]) -> str:
    token = env.get("SHOAL_TOKEN", "").strip()
    if not (token.isascii() and token.isprintable()) or " " in token:
        raise CliError("invalid SHOAL_TOKEN: set it to the token that `shoal user create --token` printed")
    return token


def context_name(requested: str, host: str = "", env: Mapping[str, str] = os.environ) -> str:
    """Return the name of the effective context, which is "default" if a host was given or nothing was selected."""
    if requested:
        return requested
    if host:
        return contexts.DEFAULT_CONTEXT
    return env.get("SHOAL_CONTEXT") or env.get("DOCKER_CONTEXT") or contexts.current_context()


def parse_daemon_address(host: str, tls: TlsConfig | None = None) -> Endpoint:
    """Parse a unix://, tcp://, https:// or ssh:// address, or a bare "host:port" or "/path"."""
    scheme, separator, rest = host.partition("://")
    if not separator:
        scheme, rest = ("unix", host) if host.startswith("/") else ("tcp", host)
    if scheme == "unix":
        return Endpoint(f"unix://{rest}", path=rest or "/run/shoal/shoal.sock")
    if scheme == "ssh":
        return _ssh_endpoint(rest)
    if scheme == "https":
        return _domain_endpoint(rest, tls or TlsConfig())
    if scheme not in ("tcp", "http"):
        raise CliError(f"invalid address {host!r}: must start with unix://, tcp://, https:// or ssh://")
    name, port = _split_host_port(rest.rstrip("/"), TLS_PORT if tls else PLAIN_PORT)
    return Endpoint(f"tcp://{rest.rstrip('/')}", host=name, port=port, tls=tls)


def _domain_endpoint(address: str, tls: TlsConfig) -> Endpoint:
    authority, _, path = address.partition("/")
    if path or not authority:
        raise CliError(f"invalid address 'https://{address}': use https://DOMAIN, without a path")
    name, port = _split_host_port(authority, HTTPS_PORT)
    return Endpoint(f"https://{authority}", host=name, port=port, tls=tls)


def _ssh_endpoint(address: str) -> Endpoint:
    from cli.api.ssh import parse_ssh_destination

    login, _, path = address.partition("/")
    destination = parse_ssh_destination(login)
    url, flags = (f"{destination.url}/{path}", ["--host", f"unix:///{path}"]) if path else (destination.url, [])
    remote_path = f"/{path}" if path else DEFAULT_HOST.removeprefix("unix://")
    return Endpoint(
        url, ssh=destination, relay_command=("shoal", *flags, "system", "dial-stdio"), remote_path=remote_path
    )


def _split_host_port(address: str, default: int) -> tuple[str, int]:
    has_port = ":" in address and not address.endswith("]")
    name, port = split_address(address if has_port else f"{address}:{default}")
    if not port.isdigit() or int(port) > 65535:
        raise CliError(f"invalid address {address!r}: {port!r} is not a valid port")
    return name or "127.0.0.1", int(port)


def _tls_config(options: ConnectionOptions, env: Mapping[str, str], token: str, host: str) -> TlsConfig | None:
    """Return the TLS settings from flags and variables. A token implies --tlsverify, and replaces the client certificate."""
    verify = options.tlsverify or bool(token or env.get("SHOAL_TLS_VERIFY") or env.get("DOCKER_TLS_VERIFY"))
    if not (verify or options.tls):
        return None
    directory = env.get("SHOAL_CERT_PATH")
    if token and host.startswith("https://") and not directory:  # Docker's ca.pem is an engine's, not the domain's
        return TlsConfig(options.cacert, token=token)

    directory = directory or env.get("DOCKER_CERT_PATH") or contexts.config_dir()
    files = (os.path.join(directory, name) for name in ("ca.pem", "cert.pem", "key.pem"))
    overrides = (options.cacert, options.cert, options.key)
    ca, cert, key = (override or _path_if_exists(path) for override, path in zip(overrides, files, strict=True))
    return TlsConfig(ca, token=token) if token else TlsConfig(ca, cert, key, verify)


def _path_if_exists(path: str) -> str:
    return path if os.path.exists(path) else ""


def context_address_parser(name: str, env: Mapping[str, str] = os.environ) -> Callable[[str], Endpoint]:
    """Return a function that makes an endpoint of an address and the context's credentials. Both raise CliError."""
    token = _read_token(env)
    docker = contexts.load_context(name)["Endpoints"]["docker"]
    files = docker.get("TLS") or {}
    tls = TlsConfig(files.get("ca", ""), files.get("cert", ""), files.get("key", ""), not docker.get("SkipTLSVerify"))
    tls.token = "" if tls.cert else token

    def parse(address: str) -> Endpoint:
        uses_tls = files or docker.get("SkipTLSVerify") or address.startswith("https://")
        return _check_token_is_used(parse_daemon_address(address, tls if uses_tls else None), token)

    return parse


def _context_endpoint(name: str, env: Mapping[str, str]) -> Endpoint:
    from cli.context_pin import load_pinned_context
    from cli.manager_selection import select_manager

    parse = context_address_parser(name, env)
    if context := load_pinned_context(name):
        return select_manager(context, parse)
    return parse(contexts.context_addresses(contexts.load_context(name))[0])
