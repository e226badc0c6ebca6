"""Launches `shoal` (the CLI) and `shoald` (the daemon). `python -m shoal …` runs either one, or a child process.

In the wheel, the other packages are nested inside `shoal`. The `shoal` directory is put first on sys.path, so that `import common`
resolves to the same module everywhere.
"""

from __future__ import annotations

import gc
import io
import os
import sys
from typing import NoReturn

_OBJECTS_BEFORE_GC = 100_000  # with the default, garbage collection takes a tenth of a command's time
_PACKAGE_DIR = os.path.dirname(os.path.abspath(__file__))
if os.path.isdir(os.path.join(_PACKAGE_DIR, "common")):
    sys.path.insert(0, _PACKAGE_DIR)


def main() -> NoReturn:
    """Run the `shoal` CLI. Commands are short-lived, so the process exits without interpreter cleanup."""
    gc.set_threshold(_OBJECTS_BEFORE_GC)
    _escape_unencodable_output()
    _import_http_client_without_ssl()
    from cli.main import main as run

    code = run()
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:
            continue
    os._exit(code)


def _import_http_client_without_ssl() -> None:
    """Keep http.client from importing ssl, which takes 8% of a short command's time. The CLI starts TLS itself if it needs it.

    That copy of http.client lacks HTTPSConnection, so only cli.api keeps it. Any later import gets a complete one.
    """
    if "ssl" in sys.modules:
        return
    sys.modules["ssl"] = None  # type: ignore[assignment]
    import cli.api.exchange  # noqa: F401

    del sys.modules["ssl"], sys.modules["http.client"]
    delattr(sys.modules["http"], "client")


def _escape_unencodable_output() -> None:
    """Escape unencodable characters in non-UTF-8 locales, so that printing a name cannot crash a command.

    Redirected output is always UTF-8, as Docker's is, because escapes would corrupt JSON and YAML.
    """
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and stream.encoding.lower() != "utf-8":
            is_redirected = stream is sys.stdout and not stream.isatty()
            stream.reconfigure(encoding="utf-8" if is_redirected else None, errors="backslashreplace")


def daemon() -> int:
    """Run the `shoald` node daemon, or `shoald setup`, which prepares the host for it."""
    _escape_unencodable_output()
    if sys.platform != "linux":
        sys.stderr.write("shoald: the daemon requires Linux: run it on a server, in a Lima VM or in WSL\n")
        return 1
    if sys.argv[1:2] == ["setup"]:
        from shoal.install.command import main as setup

        return setup(sys.argv[2:])
    _optimize_imports()
    from shoal.daemon import main as run

    return run(sys.argv[1:])


def _optimize_imports() -> None:
    """Cut a daemon's startup time and memory. Garbage collection stays off during imports, which produce no garbage.

    structlog imports rich for colored tracebacks if it is installed, at 4 MB per daemon. aiohttp loads the system CAs twice for
    default contexts that Shoal never uses (common/net/tls_trust.py), at 2 MB and a sixth of the startup time.
    """
    gc.disable()
    sys.modules["rich"] = None  # type: ignore[assignment]
    cert_file, os.environ["SSL_CERT_FILE"] = os.environ.get("SSL_CERT_FILE"), os.devnull
    import aiohttp  # noqa: F401
    import structlog  # noqa: F401

    del sys.modules["rich"], os.environ["SSL_CERT_FILE"]
    if cert_file is not None:
        os.environ["SSL_CERT_FILE"] = cert_file


def _dispatch() -> int:
    """Run the process named by the first argument: `daemon`, `manager` or `relay` (for published ports). The default is the CLI."""
    process = sys.argv[1] if len(sys.argv) > 1 else ""
    if process == "daemon":
        del sys.argv[1]
        return daemon()
    if process == "manager":
        _optimize_imports()
        from shoal.daemon import manager_main

        return manager_main(sys.argv[2:])
    if process == "relay":
        from worker.network.relay.process import main as relay

        return relay(sys.argv[2:])
    return main()


if __name__ == "__main__":
    sys.exit(_dispatch())
