"""Runs Docker credential helpers (docker-credential-HELPER) to get the current password for a registry.

A helper runs on the calling manager's node as a dedicated unprivileged user, with only PATH, HOME and the configured variables in its
environment. Helpers are looked up on the daemon's PATH, so an admin can select an installed helper but cannot upload an executable.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import tempfile
from asyncio.subprocess import PIPE
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import IO

import msgspec

from common.api.parse import encode_base64_json_header
from common.errors import InvalidArgument, NotFound, ShoalError
from common.text.image_reference import DEFAULT_DOMAIN

HELPER_UID = 61000  # unused by distributions and systemd; with a shared UID, other processes could read the environment
HELPER_TIMEOUT = 30.0  # seconds
MAX_OUTPUT_BYTES = 1 << 16
_HELPER_NAME_PATTERN = re.compile(r"[a-z0-9][a-z0-9_-]{0,62}")
_DOCKER_HUB_URL = "https://index.docker.io/v1/"  # Docker Hub's address as helpers expect it
_TOKEN_USERNAME = "<token>"  # username that marks an identity token
_SETPRIV_OPTIONS = (
    "--reuid",
    str(HELPER_UID),
    "--regid",
    str(HELPER_UID),
    "--clear-groups",
    "--no-new-privs",
    "--inh-caps=-all",
)


class _HelperResponse(msgspec.Struct, rename="pascal"):
    username: str = ""
    secret: str = ""


def validate_credential_helper(name: str) -> str:
    if not _HELPER_NAME_PATTERN.fullmatch(name):
        raise InvalidArgument(
            f"invalid credential helper {name[:100]!r}: use the name after docker-credential-, such as ecr-login"
        )
    return name


async def run_credential_helper(name: str, registry: str, environment: Mapping[str, str]) -> str:
    """Run a helper and return the credentials as an X-Registry-Auth header. Raises ShoalError."""
    program = f"docker-credential-{validate_credential_helper(name)}"
    if (path := shutil.which(program)) is None:
        raise NotFound(f"credential helper {program} not found: install it on all manager nodes")
    with tempfile.TemporaryDirectory(prefix="shoal-helper-") as home:
        os.chown(home, HELPER_UID, HELPER_UID)
        code, output = await _run_helper(
            [path, "get"], _DOCKER_HUB_URL if registry == DEFAULT_DOMAIN else registry, home, environment
        )
        if code:
            reason = _read_ecr_error(Path(home)) or output.decode(errors="replace").strip()
            raise ShoalError(f"{program} failed: {reason[-300:] or f'exit code {code}'}")
    return _parse_response(program, registry, output)


def _read_ecr_error(home: Path) -> str:
    """Return the last error in the ECR helper's log, which is deleted with `home`.

    That helper prints "credentials not found" for every failure and writes the real cause only to its log.
    """
    file = home.resolve() / ".ecr/log/ecr-login.log"
    if file.resolve() != file or not file.is_file():
        return ""
    with file.open(errors="replace") as log:
        errors = re.findall(r' error="(.*)"', log.read(MAX_OUTPUT_BYTES))
    return str(errors[-1]) if errors else ""


def _parse_response(program: str, registry: str, output: bytes) -> str:
    try:
        response = msgspec.json.decode(output, type=_HelperResponse)
    except msgspec.MsgspecError:
        raise ShoalError(f"{program} returned invalid output: expected JSON with a username and a secret") from None
    if not response.secret:
        raise ShoalError(f"{program} returned no password for {registry}")
    if response.username == _TOKEN_USERNAME:
        return encode_base64_json_header({"identitytoken": response.secret, "serveraddress": registry})
    return encode_base64_json_header(
        {"username": response.username, "password": response.secret, "serveraddress": registry}
    )


async def _run_helper(command: list[str], stdin: str, home: str, environment: Mapping[str, str]) -> tuple[int, bytes]:
    """Run a helper and return its exit code and stdout, or its stderr if stdout is empty.

    Its process group is killed afterward. Raises ShoalError.
    """
    with tempfile.TemporaryFile() as stderr:
        code, output = await _run_unprivileged(command, stdin, home, environment, stderr)
        stderr.seek(0)
        return code, output or stderr.read(MAX_OUTPUT_BYTES)


async def _run_unprivileged(
    command: list[str], stdin: str, home: str, environment: Mapping[str, str], stderr: IO[bytes]
) -> tuple[int, bytes]:
    env = {"PATH": os.environ.get("PATH", os.defpath), "HOME": home, **environment}
    process = await asyncio.create_subprocess_exec(
        "setpriv",
        *_SETPRIV_OPTIONS,
        *command,
        env=env,
        cwd=home,
        stdin=PIPE,
        stdout=PIPE,
        stderr=stderr,
        start_new_session=True,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        async with asyncio.timeout(HELPER_TIMEOUT):
            with suppress(ConnectionError):  # the helper may exit without reading stdin
                process.stdin.write(stdin.encode())
                process.stdin.write_eof()
            output = b""
            while len(output) <= MAX_OUTPUT_BYTES and (chunk := await process.stdout.read(MAX_OUTPUT_BYTES)):
                output += chunk
            if len(output) > MAX_OUTPUT_BYTES:
                raise ShoalError(f"output of {command[0]} exceeds {MAX_OUTPUT_BYTES} bytes")
            return await process.wait(), output
    except TimeoutError:
        raise ShoalError(f"{command[0]} timed out after {HELPER_TIMEOUT:.0f} seconds") from None
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, 9)
        await process.wait()
