"""The launcher: `shoal` (the command line), `shoald` (the daemon), and `python -m shoal …` for both and for child processes.

In the wheel the other packages lie inside this one: its folder goes on the path first, so that `import common` is the same
module everywhere.
"""

from __future__ import annotations

import gc
import io
import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import NoReturn

_OBJECTS_BEFORE_GC = 100_000  # the default's collections take a tenth of a command's time
_PACKAGE_DIR = os.path.dirname(os.path.abspath(__file__))
if os.path.isdir(os.path.join(_PACKAGE_DIR, "common")):
    sys.path.insert(0, _PACKAGE_DIR)


def main() -> NoReturn:
    """The `shoal` command line. A command is short: what it leaves goes with the process, uncollected."""
    gc.set_threshold(_OBJECTS_BEFORE_GC)
    _escape_unencodable_output()
    from cli.main import main as run

    code = run()
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:
            continue
    os._exit(code)


def _escape_unencodable_output() -> None:
    """In a locale without Unicode, what it has no letter for is written as an escape: a name does not end a command."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and stream.encoding.lower() != "utf-8":
            stream.reconfigure(errors="backslashreplace")


def daemon() -> int:
    """The `shoald` node daemon; `shoald setup` makes the machine ready for it."""
    _escape_unencodable_output()
    if sys.argv[1:2] == ["setup"]:
        from shoal.install.command import main as setup

        return setup(sys.argv[2:])
    _optimize_imports()
    from shoal.daemon import main as run

    return run(sys.argv[1:])


def _optimize_imports() -> None:
    """What a daemon's start can do without. Loading its modules leaves no garbage: the collector waits until they are there.

    structlog takes rich along wherever it is installed, for tracebacks in colour: 4 MB in each daemon. aiohttp reads the system's
    certificate authorities twice, for defaults that no connection of ours has (common/trust.py): 2 MB, and a sixth of the start.
    """
    gc.disable()
    sys.modules["rich"] = None  # type: ignore[assignment]
    authorities, os.environ["SSL_CERT_FILE"] = os.environ.get("SSL_CERT_FILE"), os.devnull
    import aiohttp  # noqa: F401
    import structlog  # noqa: F401

    del sys.modules["rich"], os.environ["SSL_CERT_FILE"]
    if authorities is not None:
        os.environ["SSL_CERT_FILE"] = authorities


def _dispatch() -> int:
    """`python -m shoal daemon …` and `python -m shoal manager …` are the daemons, `python -m shoal relay …` is the relay of published
    ports, anything else is the command line."""
    word = sys.argv[1] if len(sys.argv) > 1 else ""
    if word == "daemon":
        del sys.argv[1]
        return daemon()
    if word == "manager":
        _optimize_imports()
        from shoal.daemon import manager_main

        return manager_main(sys.argv[2:])
    if word == "relay":
        from worker.relay.process import main as relay

        return relay(sys.argv[2:])
    return main()


if __name__ == "__main__":
    sys.exit(_dispatch())
