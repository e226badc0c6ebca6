"""Starts Shoal processes from a fork server, because imports dominate the startup time of a node or a CLI command.

`Popen` behaves like subprocess.Popen, but starts no new interpreter for `python -m shoal daemon`, `python -m shoal -H …`, the
manager or the file helpers, even behind `nsenter --net=…`. Instead, a fork server with all modules imported forks the process.
The result is a direct child of the caller and runs the same entry point with its own arguments, environment, file descriptors,
session and network namespace.

A daemon started this way gets its own fork server for its children. A fork server exits with its owner.
"""

import asyncio
import atexit
import ctypes
import gc
import importlib
import inspect
import json
import os
import platform
import resource
import runpy
import socket
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NoReturn

from cli import catalog
from common.api import metrics

_REPO = Path(__file__).resolve().parents[2]
_DAEMON = ["shoal", "daemon"]
_CHILDREN = ["worker.images.child", "worker.builder.files.helper", "worker.storage.replication.child"]
_TEST_CHILDREN = ["tests.harness.network_child", "tests.harness.runtime_child"]
_PARENTS = (_DAEMON, ["tests.harness.image_worker"])  # these get their own fork server
_COMMAND = ["shoal", "-H"]
_FORKABLE = (*_PARENTS, ["shoal", "manager"], _COMMAND, *([name] for name in _CHILDREN + _TEST_CHILDREN))
_LAZY_IMPORTS = (
    "cryptography.hazmat.backends.openssl.backend",
    "encodings.idna",
    "manager.auth.ca.certificates",
    "manager.store.raft.log",
    "manager.store.raft.peers",
    "worker.images.layer_jobs",
)
_PRELOADED_MODULES = ("shoal.daemon", "worker.daemon", "manager.daemon", *_CHILDREN, *_LAZY_IMPORTS)
# a fork would ignore these
_EXEC_ONLY_OPTIONS = (
    "executable",
    "preexec_fn",
    "pass_fds",
    "shell",
    "gid",
    "gids",
    "uid",
)
_NO_REPAIR_VARIABLE = "TEST_WITHOUT_NETWORK_REPAIR"
_MAX_REQUEST_BYTES = 1 << 20
_CMDLINE_BYTES = 1000  # reserved for the visible command line

_CLONE3, _CLONE_PARENT, _CLONE_NEWNET = 435, 0x8000, 0x40000000
_HOST_NAMESPACES = _CLONE_NEWNET | 0x2E020000  # plus mount, cgroup, UTS, IPC and PID


class Popen(subprocess.Popen):
    def _execute_child(self, args: Any, *rest: Any) -> None:
        arguments = inspect.signature(super()._execute_child).bind(args, *rest).arguments
        fork_request = None if any(arguments[name] for name in _EXEC_ONLY_OPTIONS) else _fork_request(args)
        if fork_request is None:
            super()._execute_child(args, *rest)
            return
        pipes = [arguments[name] for name in ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")]
        fds = [default_fd if pipe == -1 else pipe for default_fd, pipe in enumerate((pipes[0], pipes[3], pipes[5]))]
        fork_request |= _process_attributes(arguments["cwd"], arguments["env"]) | {
            "session": arguments["start_new_session"]
        }
        try:
            self.pid = _get_fork_server().start(fork_request, fds)
            self._child_created = True
        finally:
            self._close_pipe_fds(*pipes)


@contextmanager
def use_fork_server() -> Iterator[None]:
    """Route this process's subprocesses through the fork server, for tests that run daemon components in-process."""
    original, subprocess.Popen = subprocess.Popen, Popen  # type: ignore[misc]
    try:
        yield
    finally:
        subprocess.Popen = original  # type: ignore[misc]


@contextmanager
def without_network_repair() -> Iterator[None]:
    """Fork daemons that repair their networks only on request, for tests that cause drift and then inspect it."""
    os.environ[_NO_REPAIR_VARIABLE] = "1"
    try:
        yield
    finally:
        del os.environ[_NO_REPAIR_VARIABLE]


def launch(
    argv: list[str], log: int, host: int, groups: list[Path], settings: dict[str, str] | None = None, preload: str = ""
) -> None:
    """Start a command on a lab host, as a child of the host's init, and return once it has started.

    `host` is the PID of that init, and `groups` are the files through which a process joins the host's cgroups. `settings` holds
    extra environment variables, and `preload` is a library for LD_PRELOAD.
    """
    env = {**os.environ, "PYTHONPATH": str(_REPO), **(settings or {})}
    location = {"host": host, "groups": [str(group) for group in groups]}
    with open(os.devnull) as null:
        pid = _get_fork_server(preload).start(
            {"words": argv, **location, **_process_attributes("/", env)}, [null.fileno(), log, log]
        )
    assert os.waitpid(pid, 0)[1] == 0, f"failed to start {argv} on the host"


def _process_attributes(cwd: Any, env: Any) -> dict[str, Any]:
    return {
        "cwd": os.fspath(cwd or os.getcwd()),
        "env": dict(os.environ if env is None else env),
        "umask": _umask(),
        "files": resource.getrlimit(resource.RLIMIT_NOFILE),
    }


def _fork_request(args: Any) -> dict[str, Any] | None:
    """Return the fork request for a command line, or None if it needs a new interpreter."""
    argv = list(args) if isinstance(args, list | tuple) else []
    net = None
    if argv[:1] == ["nsenter"] and argv[1].startswith("--net=") and argv[2] == "--":
        net, argv = argv[1].removeprefix("--net="), argv[3:]
    if argv[:2] != [sys.executable, "-m"] or not _matches_any(argv, _FORKABLE):
        return None
    return {"words": argv, "net": net}


def _matches_any(argv: list[str], starts: Iterable[list[str]]) -> bool:
    return any(argv[2:][: len(start)] == start for start in starts)


def _umask() -> int:
    line = next(line for line in Path("/proc/self/status").read_text().splitlines() if line.startswith("Umask:"))
    return int(line.split()[1], 8)


class _ForkServerClient:
    """Holds the caller's connection to its fork server."""

    def __init__(self, line: socket.socket) -> None:
        self._connection = line
        self._lock = threading.Lock()

    def start(self, fork_request: dict[str, Any], fds: list[int]) -> int:
        """Fork a child and return its PID."""
        with self._lock:
            socket.send_fds(self._connection, [json.dumps(fork_request).encode()], fds)
            reply = self._connection.recv(64)
        assert reply, "the fork server exited"
        return int(reply)


_fork_servers: dict[str, _ForkServerClient] = {}  # by preloaded library, usually ""
_startup_lock = threading.Lock()


def _get_fork_server(preload: str = "") -> _ForkServerClient:
    """Return this process's fork server, starting it if needed. A forked daemon already has one."""
    with _startup_lock:
        if preload not in _fork_servers:
            _fork_servers[preload] = _start_fork_server(preload)
    return _fork_servers[preload]


def _start_fork_server(preload: str) -> _ForkServerClient:
    ours, theirs = _socket_pair()
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-m", __name__, " " * _CMDLINE_BYTES],
            stdin=theirs,
            stdout=subprocess.DEVNULL,
            cwd=_REPO,
            env={**os.environ, "PYTHONPATH": str(_REPO), **({"LD_PRELOAD": preload} if preload else {})},
            start_new_session=True,
        )

    def close() -> None:
        ours.close()
        process.wait()

    atexit.register(close)
    return _ForkServerClient(ours)


def _socket_pair() -> tuple[socket.socket, socket.socket]:
    pair = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    for end in pair:
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _MAX_REQUEST_BYTES)
    return pair


# Fork server


def main() -> NoReturn:
    _preload_modules()
    connection = socket.socket(fileno=0)
    while True:
        fork_request, fds = _serve_fork_requests(connection)
        connection.close()
        _set_up_child(fork_request, fds)
        if _matches_any(fork_request["words"], _PARENTS):
            ours, connection = _socket_pair()
            if os.fork() == 0:
                ours.close()
                _detach_stdio()
                continue
            connection.close()
            _fork_servers[""] = _ForkServerClient(ours)
            subprocess.Popen = Popen
        _set_cmdline(fork_request["words"])
        _run_module(fork_request["words"][2:])


def _preload_modules() -> None:
    """Import all modules, as the entry points do."""
    from shoal.__main__ import _optimize_imports

    _optimize_imports()
    for name in (*_PRELOADED_MODULES, *_command_modules(catalog.ROOT)):
        importlib.import_module(name)
    for name in ("shoal.__main__", *_CHILDREN):  # these are run again as __main__
        del sys.modules[name]
    platform._uname_cache = None  # each host has its own hostname
    gc.freeze()


def _command_modules(table: dict[str, catalog.CommandEntry]) -> Iterator[str]:
    """Yield the module of every CLI command."""
    for entry in table.values():
        if isinstance(entry.target, str):
            yield entry.target.partition(":")[0]
        else:
            yield from _command_modules(entry.target)


def _serve_fork_requests(connection: socket.socket) -> tuple[dict[str, Any], list[int]]:
    """Serve fork requests. Only a new child returns, with its request; the server exits with its owner."""
    while True:
        data, fds, _, _ = socket.recv_fds(connection, _MAX_REQUEST_BYTES, 3)
        if not data:
            os._exit(0)
        pid = _fork_sibling()
        if pid == 0:
            return json.loads(data), fds
        connection.send(str(pid).encode())
        for fd in fds:
            os.close(fd)


def _fork_sibling() -> int:
    """Fork like os.fork, but make the new process a child of this process's parent."""
    python, clone_args = ctypes.pythonapi, (ctypes.c_uint64 * 8)(_CLONE_PARENT)
    python.PyOS_BeforeFork()
    pid: int = python.syscall(ctypes.c_long(_CLONE3), clone_args, ctypes.c_size_t(ctypes.sizeof(clone_args)))
    if pid == 0:
        python.PyOS_AfterFork_Child()
    else:
        python.PyOS_AfterFork_Parent()
    assert pid >= 0, "clone3 failed"
    return pid


def _set_up_child(fork_request: dict[str, Any], fds: list[int]) -> None:
    """Apply the requested file descriptors, namespaces, session, working directory, limits and environment."""
    for number, fd in enumerate(fds):
        os.dup2(fd, number)
        os.close(fd)
    if net := fork_request.get("net"):
        _enter_namespaces(os.open(net, os.O_RDONLY), _CLONE_NEWNET)
    if host := fork_request.get("host"):
        for group in fork_request["groups"]:
            Path(group).write_text(str(os.getpid()))
        _enter_namespaces(os.pidfd_open(host), _HOST_NAMESPACES)
        _continue_in_child(lambda pid: os.waitpid(pid, 0))
        os.setsid()
        _continue_in_child(_wait_for_cmdline)
    if fork_request.get("session"):
        os.setsid()
    os.chdir(fork_request["cwd"])
    os.umask(fork_request["umask"])
    resource.setrlimit(resource.RLIMIT_NOFILE, tuple(fork_request["files"]))
    os.environ.clear()
    os.environ.update(fork_request["env"])
    if _NO_REPAIR_VARIABLE in os.environ:
        from worker.network.assembly.networks import LocalNetworkManager

        LocalNetworkManager.repair_drift = lambda _: asyncio.sleep(0)


def _enter_namespaces(namespaces: int, kinds: int) -> None:
    assert ctypes.CDLL(None).setns(namespaces, kinds) == 0, "failed to enter namespaces"
    os.close(namespaces)


def _continue_in_child(parent: Callable[[int], object]) -> None:
    """Fork and continue in the child. The parent calls `parent` with the child's PID and exits."""
    if pid := os.fork():
        parent(pid)
        os._exit(0)


def _wait_for_cmdline(pid: int) -> None:
    """Wait until the process has set its own command line, by which the lab identifies a host's processes."""
    name = Path("/proc/self/cmdline").read_bytes()
    while Path(f"/proc/{pid}/cmdline").read_bytes() == name:
        time.sleep(0.001)


def _detach_stdio() -> None:
    """Redirect stdio to /dev/null, so that a fork server does not hold its daemon's files open."""
    null = os.open(os.devnull, os.O_RDWR)
    for number in range(3):
        os.dup2(null, number)
    os.close(null)


def _set_cmdline(argv: list[str]) -> None:
    """Overwrite the command line that /proc shows, truncated to the available space."""
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    start, end = (int(field) for field in fields[45:47])  # proc(5): arg_start and arg_end, counted from the state
    text = b"\0".join(map(os.fsencode, argv))
    ctypes.memmove(start, text[: end - start - 1].ljust(end - start, b"\0"), end - start)


def _run_module(argv: list[str]) -> NoReturn:
    """Run `python -m WORDS…` and exit without interpreter teardown."""
    module, *sys.argv[1:] = argv
    metrics._START_TIME = time.time()
    gc.enable()
    code: Any = 0
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as exit_request:
        code = exit_request.code
    except BaseException:  # noqa: BLE001 - as the interpreter does
        traceback.print_exc()
        code = 1
    threading._shutdown()
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        stream.flush()
    os._exit(code if isinstance(code, int) else int(code is not None))


if __name__ == "__main__":
    main()
