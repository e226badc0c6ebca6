"""Stores registry credentials where Docker does: in ~/.docker/config.json (or DOCKER_CONFIG), or in a credential helper.

DOCKER_AUTH_CONFIG supplies the credentials of registries without a stored login.
"""

from __future__ import annotations

import base64
import functools
import json
import os
import re
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, TypeVar

from cli.api.errors import CliError
from cli.contexts import docker_config_dir
from cli.escape import echo
from common.fs.textfiles import read_text
from common.text.image_reference import DEFAULT_DOMAIN, registry_domain

DOCKER_HUB_SERVER = "https://index.docker.io/v1/"
_TOKEN_USERNAME = "<token>"
RegistryAuth = dict[str, str]
T = TypeVar("T")
_entries_in_memory: dict[str, dict[str, str]] = {}  # they replace the config file


def keep_credentials_in_memory(auths: Mapping[str, RegistryAuth]) -> None:
    """Give this process credentials that are in no file, which an untrusted project could name as its secret or config."""
    for server, auth in auths.items():
        _entries_in_memory[_storage_key(server)] = _encode_entry({"username": "", "password": "", **auth})


class CredentialStore:
    """Reads and writes the credentials in Docker's config file. Each instance loads the file once."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        self._path = os.path.join(docker_config_dir(environment), "config.json")
        self._config = self._read_config()
        self._auth_config_text = environment.get("DOCKER_AUTH_CONFIG", "").strip()

    def _read_config(self) -> dict[str, Any]:
        if _entries_in_memory:
            return {"auths": {**_entries_in_memory}}
        try:
            config: dict[str, Any] = json.loads(read_text(self._path) or "{}")
        except FileNotFoundError:
            return {}
        except (OSError, ValueError) as error:
            raise CliError(f"cannot read {self._path}: {error}") from None
        return config

    def get(self, server: str) -> RegistryAuth:
        """Return the credentials for a registry, or {} if it has neither a stored login nor an entry in DOCKER_AUTH_CONFIG."""
        for name in self._stored_names(server):
            if auth := self._get_stored(name, server):
                return auth

        auth = _parse_auth_config(self._auth_config_text).get(registry_domain(server), {})
        return auth | {"serveraddress": server} if auth else {}

    def _get_stored(self, name: str, server: str) -> RegistryAuth:
        if helper := self._helper_name(name):
            output = _run_helper(helper, "get", name)
            return _parse_helper_credentials(server, json.loads(output)) if output else {}
        entry = (self._config.get("auths") or {}).get(name)
        if not entry:
            return {}
        username, _, password = base64.b64decode(entry.get("auth", "")).decode().partition(":")
        auth = {"username": username, "password": password, "serveraddress": server}
        return auth | ({"identitytoken": entry["identitytoken"]} if entry.get("identitytoken") else {})

    def _stored_names(self, server: str) -> Iterator[str]:
        """Yield the names under which a registry's login may be stored, starting with Docker's.

        Releases up to 0.6.0 stored a Docker Hub login under the name that the user typed, such as docker.io.
        """
        key = _storage_key(server)
        yield key
        for name in sorted(self._list_names(failures=set())):  # helpers need not support `list`
            if name != key and registry_domain(name) == registry_domain(server):
                yield name

    def _list_names(self, failures: set[str]) -> set[str]:
        names = {*(self._config.get("auths") or {}), *(self._config.get("credHelpers") or {})}
        if helper := self._config.get("credsStore"):
            output = _call_recording_failure(failures, _run_helper, helper, "list", "") or ""
            with suppress(ValueError, TypeError):  # a script may print anything for a verb that it lacks
                names |= set(json.loads(output))
        return names

    def get_all(self) -> dict[str, RegistryAuth]:
        """Return all credentials by registry. A build needs them all, because it may pull from any registry."""
        failures = set[str]()
        names = {*self._list_names(failures), *_parse_auth_config(self._auth_config_text)}
        return self.get_many({_storage_key(name) for name in names}, failures)

    def get_many(self, servers: Iterable[str], failures: Iterable[str] = ()) -> dict[str, RegistryAuth]:
        """Return the credentials for these registries. A failing helper only causes a warning, since the images may be public."""
        failed = {*failures}
        auths = {server: _call_recording_failure(failed, self.get, server) for server in sorted(servers)}
        for failure in sorted(failed):
            echo(f"WARNING: {failure}", err=True)
        return {server: auth for server, auth in auths.items() if auth}

    def save(self, server: str, auth: RegistryAuth) -> str:
        """Store credentials and return a description of where they were stored."""
        if self._helper_name(server) in ("", self._helper_name(_storage_key(server))):  # or `credHelpers` has this name
            server = _storage_key(server)

        if helper := self._helper_name(server):
            secret = auth.get("identitytoken") or auth["password"]
            name = _TOKEN_USERNAME if auth.get("identitytoken") else auth["username"]
            _run_helper(helper, "store", json.dumps({"ServerURL": server, "Username": name, "Secret": secret}))
            return f"the credential helper {helper}"
        self._config["auths"] = {**(self._config.get("auths") or {}), server: _encode_entry(auth)}
        self._write_config()
        return self._path

    def remove(self, server: str) -> bool:
        """Delete a registry's credentials under all its names, and return whether there may have been any."""
        auths = self._config.get("auths") or {}
        removed = False
        for name in list(self._stored_names(server)):
            if helper := self._helper_name(name):
                if _run_helper(helper, "get", name):  # some helpers fail to erase a missing entry
                    _run_helper(helper, "erase", name)
                removed = True
            elif name in auths:
                del auths[name]
                self._write_config()
                removed = True
        return removed

    def _helper_name(self, server: str) -> str:
        helpers = self._config.get("credHelpers") or {}
        return str(helpers.get(_server_host(server)) or helpers.get(server) or self._config.get("credsStore") or "")

    def _write_config(self) -> None:
        directory = os.path.dirname(self._path)
        os.makedirs(directory, 0o700, exist_ok=True)
        temp_path = os.path.join(directory, f".config.json.{os.getpid()}")
        with open(os.open(temp_path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            json.dump(self._config, file, indent="\t")
        os.replace(temp_path, self._path)


def encode_auth_header(auth: Mapping[str, Any]) -> str:
    """Encode an X-Registry-Auth value or, given credentials by registry, an X-Registry-Config value."""
    return base64.urlsafe_b64encode(json.dumps(auth).encode()).decode()


def registry_key_for_image(image: str) -> str:
    """Return the key under which the credentials for an image's registry are stored."""
    first, slash, _ = image.partition("/")
    if slash and (any(char in first for char in ".:") or first == "localhost"):
        return _storage_key(first)
    return DOCKER_HUB_SERVER


def image_auth_headers(image: str) -> dict[str, str]:
    """Return the X-Registry-Auth header for a request about one image."""
    server = registry_key_for_image(image)
    return {"X-Registry-Auth": encode_auth_header(CredentialStore().get_many([server]).get(server, {}))}


def stack_auth_headers(images: Iterable[str]) -> dict[str, str]:
    """Return the X-Registry-Config header for a request about several images."""
    return {
        "X-Registry-Config": encode_auth_header(
            CredentialStore().get_many({registry_key_for_image(image) for image in images})
        )
    }


def _encode_entry(auth: RegistryAuth) -> dict[str, str]:
    """Return the credentials as an entry of the config file's `auths`."""
    if token := auth.get("identitytoken"):
        return {"auth": base64.b64encode(f"{auth['username']}:".encode()).decode(), "identitytoken": token}
    return {"auth": base64.b64encode(f"{auth['username']}:{auth['password']}".encode()).decode()}


def _server_host(server: str) -> str:
    return re.sub(r"^https?://", "", server).split("/")[0]


def _storage_key(server: str) -> str:
    return DOCKER_HUB_SERVER if registry_domain(server) == DEFAULT_DOMAIN else server


@functools.cache  # warns only once
def _parse_auth_config(text: str) -> Mapping[str, RegistryAuth]:
    """Return the credentials in DOCKER_AUTH_CONFIG by registry domain. As in Docker, invalid content only causes a warning."""
    try:
        return _decode_auth_config(text) if text else {}
    except ValueError as error:
        echo(
            f"WARNING: ignoring DOCKER_AUTH_CONFIG: {error}. "
            'Expected {"auths": {"REGISTRY": {"auth": "BASE64 OF USER:PASSWORD"}}}',
            err=True,
        )
        return {}


def _decode_auth_config(text: str) -> dict[str, RegistryAuth]:
    """Raises ValueError, with a message that contains no credentials."""
    try:
        document = json.loads(text)
    except json.JSONDecodeError as error:
        raise ValueError(f"invalid JSON at line {error.lineno}, column {error.colno}") from None

    entries = document.get("auths", {}) if isinstance(document, dict) else None
    if not isinstance(entries, dict):
        raise ValueError("it has no `auths` object")
    return {registry_domain(server): _decode_auth_entry(server, entry) for server, entry in entries.items()}


def _decode_auth_entry(server: str, entry: Any) -> RegistryAuth:
    try:
        username, password = base64.b64decode(entry["auth"]).decode().split(":", 1)
    except (KeyError, TypeError, ValueError):
        raise ValueError(f"the entry for {server} has no valid `auth`") from None
    return {"username": username, "password": password}


def _parse_helper_credentials(server: str, output: dict[str, str]) -> RegistryAuth:
    if output.get("Username") == _TOKEN_USERNAME:
        return {"identitytoken": output.get("Secret", ""), "serveraddress": server}
    return {"username": output.get("Username", ""), "password": output.get("Secret", ""), "serveraddress": server}


def _call_recording_failure(failures: set[str], function: Callable[..., T], *arguments: str) -> T | None:
    try:
        return function(*arguments)
    except CliError as error:
        failures.add(error.message)
        return None


def _run_helper(helper: str, verb: str, text: str) -> str:
    """Run a credential helper and return its output, or "" if it has no credentials."""
    program = f"docker-credential-{helper}"
    try:
        result = subprocess.run([program, verb], input=text, capture_output=True, text=True, check=False)
    except OSError as error:
        raise CliError(f"cannot run credential helper {program}: {error.strerror}") from None
    if result.returncode and "credentials not found" not in result.stdout:
        raise CliError(f"{program} {verb} failed: {(result.stdout or result.stderr).strip()}")
    return "" if result.returncode else result.stdout
