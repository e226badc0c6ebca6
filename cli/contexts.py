"""Stores the user's contexts (named daemon endpoints) as one JSON file each in the configuration directory.

    <dir>/config.json        {"currentContext": "lab"}
    <dir>/contexts/tls/lab/  ca.pem, cert.pem and key.pem of an imported context
    <dir>/contexts/lab.json  {"Name": …, "Metadata": {"Description": …}, "Endpoints": {"docker": {"Host": …, "TLS": {…}}}}

The directory is --config, SHOAL_CONFIG or ~/.shoal. The context "default" has no file: it uses the environment or the local
socket. A context with several managers lists them all in "Hosts", next to "Host"; cli/context_pin.py adds "Cluster".

The Docker CLI's contexts can be used too, but not changed. One of Shoal's own with the same name takes precedence.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from typing import Any

from cli.api.errors import CliError
from common.fs.textfiles import decode_text

DEFAULT_CONTEXT = "default"


def _is_valid_name(text: str) -> bool:
    return bool(re.fullmatch(r"[a-zA-Z0-9][a-zA-Z0-9_.+-]+", text))


def config_dir() -> str:
    return os.environ.get("SHOAL_CONFIG") or os.path.expanduser("~/.shoal")


def check_context_name(name: str) -> None:
    if name == DEFAULT_CONTEXT:
        raise CliError('"default" is a reserved context name')
    if not _is_valid_name(name):
        raise CliError(
            f"context name {name!r} is invalid: it must have at least 2 characters, start with a letter or digit, "
            "and contain only letters, digits and _.+-"
        )


def load_config() -> dict[str, Any]:
    """Return the user's configuration, or {} if there is none. Raises CliError if it is not valid JSON."""
    return _read_json(os.path.join(config_dir(), "config.json")) or {}


def current_context() -> str:
    return str(load_config().get("currentContext") or DEFAULT_CONTEXT)


def set_current_context(name: str) -> None:
    """Make `name` the current context. "default" clears the selection."""
    if name != DEFAULT_CONTEXT:
        load_context(name)
    config = load_config()
    config["currentContext"] = "" if name == DEFAULT_CONTEXT else name
    _write_json(os.path.join(config_dir(), "config.json"), config)


def list_contexts() -> list[str]:
    """Return the names of Shoal's own contexts."""
    try:
        files = os.listdir(os.path.join(config_dir(), "contexts"))
    except FileNotFoundError:
        return []
    return sorted(name.removesuffix(".json") for name in files if name.endswith(".json"))


def load_context(name: str) -> dict[str, Any]:
    """Load a context. Raises CliError if it does not exist."""
    context = (_read_json(_context_path(name)) or load_docker_contexts().get(name)) if _is_valid_name(name) else None
    if context is None:
        raise CliError(f'context "{name}" does not exist: run `shoal context ls` to list contexts')
    return context


def load_own_context(name: str) -> dict[str, Any]:
    """Load a context in order to change it. Raises CliError if it does not exist or belongs to the Docker CLI."""
    context = load_context(name)
    if name not in list_contexts():
        raise CliError(f'context "{name}" belongs to the Docker CLI: change or remove it with `docker context`')
    return context


def load_docker_contexts() -> dict[str, dict[str, Any]]:
    """Return the Docker CLI's contexts by name, in Shoal's format. Unreadable ones are skipped."""
    store = os.path.join(docker_config_dir(), "contexts")
    try:
        ids = os.listdir(os.path.join(store, "meta"))
    except OSError:
        return {}
    found = {}
    for id in ids:
        try:
            meta = _read_json(os.path.join(store, "meta", id, "meta.json")) or {}
            name, docker = str(meta["Name"]), meta["Endpoints"]["docker"]
            context = new_context(name, [str(docker["Host"])], (meta.get("Metadata") or {}).get("Description") or "")
        except (CliError, KeyError, TypeError, AttributeError):
            continue
        paths = {key: os.path.join(store, "tls", id, "docker", f"{key}.pem") for key in ("ca", "cert", "key")}
        files = {key: path for key, path in paths.items() if os.path.exists(path)}
        context["Endpoints"]["docker"] |= {"SkipTLSVerify": bool(docker.get("SkipTLSVerify")), "TLS": files}
        found[name] = context
    return found


def docker_config_dir(environment: Mapping[str, str] = os.environ) -> str:
    home = environment.get("HOME") or os.path.expanduser("~")
    return environment.get("DOCKER_CONFIG") or os.path.join(home, ".docker")


def save_context(context: dict[str, Any]) -> None:
    check_context_name(context["Name"])
    _write_json(_context_path(context["Name"]), context)


def context_addresses(context: dict[str, Any]) -> list[str]:
    """Return the addresses of a context's daemons, starting with the one that responded last."""
    docker = context["Endpoints"]["docker"]
    return list(dict.fromkeys([docker["Host"], *docker.get("Hosts", ())]))


def is_pinnable(context: dict[str, Any]) -> bool:
    """Return whether the context stands for a cluster, unlike a local socket or an address with `pin=false`."""
    first, *others = context_addresses(context)
    if others:
        return True
    return context["Endpoints"]["docker"].get("Pin", True) and not first.startswith(("unix://", "/"))


def with_addresses(context: dict[str, Any], addresses: list[str]) -> dict[str, Any]:
    """Return a copy of `context` that lists `addresses`, of which the first is tried first."""
    docker = {**context["Endpoints"]["docker"], "Host": addresses[0], "Hosts": addresses}
    if len(addresses) == 1:
        del docker["Hosts"]
    return {**context, "Endpoints": {"docker": docker}}


def new_context(name: str, addresses: list[str], description: str = "") -> dict[str, Any]:
    empty = {"Name": name, "Metadata": {"Description": description}, "Endpoints": {"docker": {}}}
    return with_addresses(empty, addresses)


def save_tls_files(name: str, files: dict[str, bytes]) -> dict[str, str]:
    """Write a context's TLS files, readable only by this user, and return their paths under the same keys."""
    target = _tls_dir(name)
    try:
        os.makedirs(target, mode=0o700, exist_ok=True)
        paths = {key: os.path.join(target, f"{key}.pem") for key in files}
        for key, path in paths.items():
            with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
                file.write(files[key])
    except OSError as error:
        raise CliError(f"cannot write {target}: {error.strerror or error}") from None
    return paths


def remove_context(name: str) -> None:
    import shutil

    load_own_context(name)
    os.unlink(_context_path(name))
    if os.path.isdir(_tls_dir(name)):
        shutil.rmtree(_tls_dir(name))


def _tls_dir(name: str) -> str:
    return os.path.join(config_dir(), "contexts", "tls", name)


def _context_path(name: str) -> str:
    return os.path.join(config_dir(), "contexts", name + ".json")


def _read_json(path: str) -> dict[str, Any] | None:
    try:
        with open(path, "rb") as file:
            content = json.loads(decode_text(file.read()))
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        raise CliError(f"cannot read {path}: {error}") from None
    if not isinstance(content, dict):
        raise CliError(f"cannot read {path}: expected a JSON object")
    return content


def _write_json(path: str, content: dict[str, Any]) -> None:

    temporary = f"{path}.{os.getpid()}.new"
    try:
        os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)
        with open(temporary, "w", encoding="utf-8") as file:
            json.dump(content, file, indent=2)
            file.flush()
            os.fsync(file.fileno())
        os.replace(temporary, path)
    except OSError as error:
        raise CliError(f"cannot write {path}: {error.strerror or error}") from None
