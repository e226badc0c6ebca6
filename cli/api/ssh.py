"""Runs commands on servers through the system's `ssh`, so that keys, agents, jump hosts and host key checks work as usual.

Except on Windows, ssh processes for one destination share a login, which outlives the last of them by ten minutes.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import stat
import subprocess
import sys
import zlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from cli.api.errors import CliError
from common.text.addresses import bracket_ipv6

SSH_FAILURE_EXIT_CODE = 255  # ssh itself failed; any other exit code is the remote command's
_UNLIMITED_LOGIN_ALLOWANCE = 120  # seconds; sshd's default LoginGraceTime, after which a jump host stops prompting
_MAX_CONTROL_DIR_LENGTH = (
    36  # macOS limits a socket's path to 103 bytes, and the temporary name of ssh's socket takes 67
)
_DESTINATION = re.compile(
    r"(?:(?P<user>\w[\w.@\\-]*)@)?(?:(?P<name>\w[\w.-]*)|\[(?P<ipv6>[0-9a-fA-F:.]+(?:%\w+)?)\])(?::(?P<port>[0-9]{1,5}))?"
)
# a pattern in ssh's error output, the cause and the next step
_FAILURES = (
    (
        "IDENTIFICATION HAS CHANGED",
        "its host key has changed. If the server was reinstalled, remove the old key with `ssh-keygen -R {known_host}`",
    ),
    ("Host key verification failed", "its host key is not trusted. Run `{login}` once to check and accept the key"),
    (
        "Too many authentication failures",
        "the server rejected the login after ssh had offered too many keys. Check the user name, and select this host's key "
        "with `IdentityFile` and `IdentitiesOnly yes` in ~/.ssh/config",
    ),
    (
        r"Permission denied \(",
        "the server rejected the login. Check the user name, and load your key with `ssh-add` or install it with `ssh-copy-id`",
    ),
    ("Could not resolve hostname", "the hostname does not resolve. Check its spelling and your ssh configuration"),
    ("Connection refused", "the connection was refused. Check the port, and that sshd is running"),
    (
        "timed out|No route to host|is unreachable|not responding",
        "the host is unreachable. Check the address, that the server is running, and that its firewall allows SSH",
    ),
)


class SshDestination(NamedTuple):
    """Identifies a login. An empty `user` or a `port` of 0 leaves the choice to the user's ssh configuration."""

    host: str
    user: str = ""
    port: int = 0

    def __str__(self) -> str:
        host = bracket_ipv6(self.host)
        return (f"{self.user}@" if self.user else "") + host + (f":{self.port}" if self.port else "")

    @property
    def url(self) -> str:
        return f"ssh://{self}"


def parse_ssh_destination(text: str) -> SshDestination:
    """Parse "[ssh://][user@]host[:port]", with an IPv6 address in brackets. Raises CliError."""
    address = text.removeprefix("ssh://").removesuffix("/")
    if ":" in address.rpartition("@")[0]:
        raise CliError("an SSH address cannot contain a password: use a key, or let ssh prompt for the password")
    match = _DESTINATION.fullmatch(address)
    if match is None or not 0 < int(match["port"] or 22) < 65536:
        raise CliError(
            f"invalid SSH address {text!r}: expected [USER@]HOST[:PORT], with an IPv6 address in brackets, as in root@[2001:db8::1]"
        )
    return SshDestination(match["name"] or match["ipv6"], match["user"] or "", int(match["port"] or 0))


def build_ssh_command(destination: SshDestination, remote_command: Sequence[str], *, prompt: bool = True) -> list[str]:
    """Return the command line that runs `remote_command`, whose arguments reach the server unchanged.

    If `prompt` is false, ssh fails instead of asking for a password or about a host key. Raises CliError if ssh is not installed.
    """
    options = ["RemoteCommand=none", *_default_timeout_options(destination), *_sharing_options(destination)]
    if not prompt:
        options.append("BatchMode=yes")
    flags = [f"-o{option}" for option in options]
    return [_find_ssh(), "-T", *flags, *_login_flags(destination), "--", destination.host, shlex.join(remote_command)]


def close_shared_login(destination: SshDestination) -> None:
    """Make the next command log in again, which a change to the user's groups requires. Running commands continue."""
    if flags := [f"-o{option}" for option in _sharing_options(destination)]:
        command = [_find_ssh(), "-O", "stop", *flags, *_login_flags(destination), "--", destination.host]
        subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)


def resolve_ssh_hostname(destination: SshDestination) -> str:
    return resolve_ssh_destination(destination).host


def resolve_ssh_destination(destination: SshDestination) -> SshDestination:
    """Apply the user's ssh configuration, in which the host may be an alias. The default port is returned as 0."""
    settings = _read_settings(destination)
    port = int(settings.get("port", destination.port))
    return SshDestination(
        settings.get("hostname", destination.host), settings.get("user", destination.user), 0 if port == 22 else port
    )


def read_login_allowance(destination: SshDestination) -> int:
    """Return the seconds that the user's timeout or jump host adds to a deadline that includes the login."""
    settings = _read_settings(destination)
    if not _has_own_connect_settings(settings):
        return 0
    timeout = settings.get("connecttimeout", "")
    if timeout.isdecimal() and int(timeout) > 0:
        return int(timeout)
    return _UNLIMITED_LOGIN_ALLOWANCE


def _read_settings(destination: SshDestination) -> dict[str, str]:
    """Return the first word of each setting that applies to the destination, by lowercase name. Those set to `none` are omitted."""
    # In batch mode, Debian's ssh reports a ServerAliveInterval of 300 that the user has not set.
    command = [_find_ssh(), "-G", "-oBatchMode=no", *_login_flags(destination), "--", destination.host]
    try:
        output = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False).stdout
    except OSError:
        return {}  # the login reports why ssh cannot run
    settings = re.findall(r"^(\w+) (\S+)", output.decode(errors="replace"), re.MULTILINE)
    return {name: value for name, value in settings if value != "none" or name in ("hostname", "user")}


def _has_own_connect_settings(settings: Mapping[str, str]) -> bool:
    """A proxy counts, because ConnectTimeout also runs while a jump host prompts for a code."""
    return any(name in settings for name in ("connecttimeout", "proxyjump", "proxycommand"))


def _default_timeout_options(destination: SshDestination) -> list[str]:
    """Return the timeouts that the user has not configured. Options on the command line would override the user's."""
    settings = _read_settings(destination)
    options = []
    if not _has_own_connect_settings(settings):
        options.append("ConnectTimeout=10")
    if settings.get("serveraliveinterval", "0") == "0":
        options.append("ServerAliveInterval=5")
        if settings.get("serveralivecountmax", "3") == "3":  # ssh's default
            options.append("ServerAliveCountMax=4")
    return options


def describe_ssh_failure(destination: SshDestination, error_output: str) -> str:
    """Return the cause and the next step for an ssh process that exited with SSH_FAILURE_EXIT_CODE."""
    login = shlex.join(["ssh", *_login_flags(destination), destination.host])
    known_host = destination.host if destination.port in (0, 22) else f"[{destination.host}]:{destination.port}"
    for pattern, explanation in _FAILURES:
        if re.search(pattern, error_output):
            reason = explanation.format(login=login, known_host=shlex.quote(known_host))
            break
    else:
        last_line = error_output.strip().rpartition("\n")[2].rstrip(".")
        reason = f"{last_line or 'the connection was closed'}. Check that `{login}` works"
    return f"cannot connect to {destination} with ssh: {reason}"


def _find_ssh() -> str:
    if path := shutil.which("ssh"):
        return path
    raise CliError("ssh is not installed or not on the PATH: install the OpenSSH client")


def _login_flags(destination: SshDestination) -> list[str]:
    user = ["-l", destination.user] if destination.user else []
    return user + (["-p", str(destination.port)] if destination.port else [])


def _sharing_options(destination: SshDestination) -> list[str]:
    directory = _private_control_dir()
    if not directory:
        return []
    # %C covers the resolved host, port and user. Two aliases can resolve to the same private address behind different jump hosts.
    scope = zlib.crc32(os.fsencode(f"{destination} {os.environ.get('SHOAL_CONFIG', '')}"))
    return ["ControlMaster=auto", f"ControlPath={directory}/{scope:08x}%C", "ControlPersist=600"]


def _private_control_dir() -> str:
    """Return a directory for ssh's control sockets that only this user can access, or "" if there is none."""
    if sys.platform == "win32":
        return ""
    for parent in (os.environ.get("XDG_RUNTIME_DIR", ""), "/tmp"):
        directory = f"{parent}/shoal-ssh-{os.getuid()}"
        if not re.fullmatch(r"/[\w./-]+", parent, re.ASCII) or len(directory) > _MAX_CONTROL_DIR_LENGTH:
            continue
        with suppress(OSError):
            with suppress(FileExistsError):
                os.mkdir(directory, 0o700)
            status = os.lstat(directory)
            if stat.S_ISDIR(status.st_mode) and status.st_uid == os.getuid() and not status.st_mode & 0o077:
                return directory
    return ""
