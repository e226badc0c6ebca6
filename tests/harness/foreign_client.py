"""Runs the CLI as if on macOS or Windows: `python -m tests.harness.foreign_client darwin|win32 ARGUMENT...`.

Shoal's own modules import restricted views of the standard library, which lack what that system lacks. The standard library and
other packages still see Linux, so they keep working. Dependencies whose markers exclude the system cannot be imported.
"""

import builtins
import os
import re
import select
import stat
import subprocess
import sys
import tomllib
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

from packaging.requirements import Requirement

_OWN_PACKAGES = ("cli", "common", "shoal", "manager", "worker")
_IMPORT_NAMES = {"dnspython": "dns", "dns-lexicon": "lexicon", "pyjwt": "jwt", "prometheus-client": "prometheus_client"}
_MISSING_MODULES = {"darwin": "", "win32": "fcntl termios tty pty pwd grp resource syslog"}
_LINUX_ONLY_OS = (
    r"fdatasync|pipe2|memfd_create|MFD_.*|pidfd_open|sched_.*affinity|.*xattr|splice|eventfd|O_(PATH|TMPFILE|NOATIME)"
)
_UNIX_ONLY_OS = (
    r"uname|get(e?[ug]id|groups|pg.*)|[fl]?chown|fchmod|fork|killpg|setsid|mkfifo|mknod|pread|pwrite|environb|statvfs|"
    r"[gs]et_blocking|SEEK_(HOLE|DATA)|O_(CLOEXEC|NOFOLLOW|NONBLOCK|DIRECTORY)"
)
_MISSING_NAMES = {  # by module; `_signal` and `_socket` count as `signal` and `socket`
    "darwin": {
        "os": _LINUX_ONLY_OS,
        "select": r"e?poll|E?POLL.*",  # poll exists in some builds, but fails on terminals
        "signal": r"SIG(PWR|STKFLT|RT.*|CLD|POLL)|pidfd_send_signal",
        "socket": r"SO_PEERCRED|AF_NETLINK|TCP_(KEEPIDLE|USER_TIMEOUT)",
    },
    "win32": {
        "os": f"{_LINUX_ONLY_OS}|{_UNIX_ONLY_OS}",
        "select": r"e?poll|E?POLL.*",
        "signal": r"SIG(?!(ABRT|FPE|ILL|INT|SEGV|TERM|_DFL|_IGN)$).*|pthread_.*|alarm|pidfd_send_signal",
        "socket": r"SO_PEERCRED|AF_(NETLINK|UNIX)|TCP_USER_TIMEOUT",
        "ctypes": r"CDLL",
    },
}


class _RestrictedModule:
    def __init__(self, module: ModuleType, missing: str, replaced: dict[str, Any]) -> None:
        vars(self).update(replaced, _module=module, _missing=missing)

    def __getattr__(self, name: str) -> Any:
        if re.fullmatch(self._missing, name):
            raise AttributeError(f"{self._module.__name__}.{name} does not exist on this system")
        return getattr(self._module, name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._module, name, value)


def _is_socket(file: Any) -> bool:
    return stat.S_ISSOCK(os.fstat(file if isinstance(file, int) else file.fileno()).st_mode)


def _select_sockets(readers: list[Any], writers: list[Any], errors: list[Any], timeout: float | None = None) -> Any:
    assert all(map(_is_socket, [*readers, *writers, *errors])), "Windows can select only sockets"
    return select.select(readers, writers, errors, timeout)


def _reject_sockets(function: Any) -> Any:
    def call(descriptor: int, argument: Any) -> Any:
        assert not _is_socket(descriptor), "a Windows socket is not a file descriptor"
        return function(descriptor, argument)

    return call


class _WindowsPopen(subprocess.Popen):
    def __init__(self, command: list[str], *arguments: Any, creationflags: int = 0, **options: Any) -> None:
        assert not any("ControlMaster" in part for part in command), "Windows' ssh cannot share connections"
        for stream in (options.get("stdin"), options.get("stdout")):
            assert stream in (None, subprocess.PIPE, subprocess.DEVNULL) or not _is_socket(stream)
        super().__init__(command, *arguments, process_group=0 if creationflags else None, **options)


def _load_kernel32(_: str) -> SimpleNamespace:
    """Return the console API of a process whose streams are all redirected."""
    return SimpleNamespace(GetStdHandle=lambda _: 0, GetConsoleMode=lambda *_: 0, GetConsoleCP=lambda: 0)


_WINDOWS_REPLACEMENTS: dict[str, dict[str, Any]] = {
    "select": {"select": _select_sockets},
    "os": {"read": _reject_sockets(os.read), "write": _reject_sockets(os.write)},
    "subprocess": {"Popen": _WindowsPopen, "CREATE_NEW_PROCESS_GROUP": 0x200},
    "ctypes": {"WinDLL": _load_kernel32},
}


def _uninstalled_packages(platform: str) -> list[str]:
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    requirements = [Requirement(line) for line in project["dependencies"]]
    installed = {r.name for r in requirements if not r.marker or r.marker.evaluate({"sys_platform": platform})}
    return [_IMPORT_NAMES.get(r.name, r.name) for r in requirements if r.name not in installed]


def simulate_platform(platform: str) -> None:
    """Restrict the imports of Shoal's modules for the rest of this process."""
    real_import = builtins.__import__
    unavailable = {*_MISSING_MODULES[platform].split(), *_uninstalled_packages(platform), "manager", "worker"}
    replacements = {"sys": {"platform": platform}, **(_WINDOWS_REPLACEMENTS if platform == "win32" else {})}

    def restricted_import(
        name: str, globals: Any = None, locals: Any = None, fromlist: Any = (), level: int = 0
    ) -> Any:
        is_own = (globals or {}).get("__name__", "").partition(".")[0] in _OWN_PACKAGES
        if is_own and name.partition(".")[0] in unavailable:
            raise ModuleNotFoundError(f"{name} is not available on {platform}")
        module = real_import(name, globals, locals, fromlist, level)
        missing, replaced = _MISSING_NAMES[platform].get(name.lstrip("_"), ""), replacements.get(name, {})
        return _RestrictedModule(module, missing, replaced) if is_own and (missing or replaced) else module

    builtins.__import__ = restricted_import


if __name__ == "__main__":
    simulate_platform(sys.argv.pop(1))
    from shoal.__main__ import main

    main()
