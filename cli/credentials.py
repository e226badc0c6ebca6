"""Stores registry credentials where Docker does: in ~/.docker/config.json (or DOCKER_CONFIG), or in a credential helper."""

from __future__ import annotations

import base64
import json
import os
import re
import subprocess
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeVar

from cli.api.errors import CliError
from cli.contexts import docker_config_dir
from cli.escape import echo
from common.fs.textfiles import read_text

DOCKER_HUB_SERVER = "https://index.docker.io/v1/"
_TOKEN_USERNAME = "<token>"
RegistryAuth = dict[str, str]
T = TypeVar("T")


class CredentialStore:
    """Reads and writes the credentials in Docker's config file. Each instance loads the file once."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        self._path = os.path.join(docker_config_dir(environment), "config.json")
        self._config = self._read_config()

    def _read_config(self) -> dict[str, Any]:
        try:
            config: dict[str, Any] = json.loads(read_text(self._path) or "{}")
        except FileNotFoundError:
            return {}
        except (OSError, ValueError) as error:
            raise CliError(f"cannot read {self._path}: {error}") from None
        return config

    def get(self, server: str) -> RegistryAuth:
        """Return the credentials for a registry, or {} if none are stored."""
        if helper := self._helper_name(server):
            output = _run_helper(helper, "get", server)
            return _parse_helper_credentials(server, json.loads(output)) if output else {}
        entry = next(
            (e for name, e in (self._config.get("auths") or {}).items() if _server_host(name) == _server_host(server)),
            None,
        )
        if not entry:
            return {}
        name, _, password = base64.b64decode(entry.get("auth", "")).decode().partition(":")
        auth = {"username": name, "password": password, "serveraddress": server}
        return auth | ({"identitytoken": entry["identitytoken"]} if entry.get("identitytoken") else {})

    def get_all(self) -> dict[str, RegistryAuth]:
        """Return all stored credentials by registry. A build needs them all, because it may pull from any registry."""
        servers = {*(self._config.get("auths") or {}), *(self._config.get("credHelpers") or {})}
        failures = set[str]()
        if helper := self._config.get("credsStore"):
            servers |= set(json.loads(_call_recording_failure(failures, _run_helper, helper, "list", "") or "{}"))
        return self.get_many(servers, failures)

    def get_many(self, servers: Iterable[str], failures: Iterable[str] = ()) -> dict[str, RegistryAuth]:
        """Return the stored credentials for these registries. A failing helper only causes a warning, since the images may be public."""
        failed = {*failures}
        auths = {server: _call_recording_failure(failed, self.get, server) for server in sorted(servers)}
        for failure in sorted(failed):
            echo(f"WARNING: {failure}", err=True)
        return {server: auth for server, auth in auths.items() if auth}

    def save(self, server: str, auth: RegistryAuth) -> str:
        """Store credentials and return a description of where they were stored."""
        if helper := self._helper_name(server):
            secret = auth.get("identitytoken") or auth["password"]
            name = _TOKEN_USERNAME if auth.get("identitytoken") else auth["username"]
            _run_helper(helper, "store", json.dumps({"ServerURL": server, "Username": name, "Secret": secret}))
            return f"the credential helper {helper}"
        encoded = base64.b64encode(f"{auth['username']}:{auth['password']}".encode()).decode()
        entry = {"auth": encoded}
        if token := auth.get("identitytoken"):
            entry = {"auth": base64.b64encode(f"{auth['username']}:".encode()).decode(), "identitytoken": token}
        self._config["auths"] = {**(self._config.get("auths") or {}), server: entry}
        self._write_config()
        return self._path

    def remove(self, server: str) -> bool:
        """Delete a registry's credentials and return whether there were any."""
        if helper := self._helper_name(server):
            _run_helper(helper, "erase", server)
            return True
        names = [name for name in self._config.get("auths") or {} if _server_host(name) == _server_host(server)]
        for name in names:
            del self._config["auths"][name]
        if names:
            self._write_config()
        return bool(names)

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
        return DOCKER_HUB_SERVER if first in ("docker.io", "index.docker.io") else first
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


def _server_host(server: str) -> str:
    return re.sub(r"^https?://", "", server).split("/")[0]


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
