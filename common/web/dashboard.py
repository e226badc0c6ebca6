"""Serves the dashboard's built files for both `shoal dashboard` and `shoald --dashboard`.

The files are read once, so a page keeps getting a consistent set while another version is being installed.
"""

from __future__ import annotations

import asyncio
import gzip
import mimetypes
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from aiohttp import web

from common.errors import NotFound, Unavailable

PREFIX = "/dashboard"
TICKET_PATH = f"{PREFIX}/ticket"  # issues a ticket for the URL in the "for" parameter (common/auth/tickets.py)
SIGN_IN_PATH = "/shoal/v1/sign-in"  # GET: the OIDC provider, if any (common/protocol/users_api.py); POST: its response
SESSION_PATH = f"{PREFIX}/session"  # GET: current user; POST: exchange a token for a session token; DELETE: sign out
WEBHOOK_PATH_PREFIX = "/hooks/"  # exists only at the dashboard's domain, whose allow list does not apply to it
DIST_DIR = Path(__file__).parents[2] / "dashboard" / "dist"  # in a checkout and when installed
NOT_BUILT_MESSAGE = (
    "the dashboard is not built in this installation: run `make dashboard` in a source checkout (requires "
    "Node.js), or install Shoal from a release"
)
SECURITY_HEADERS = {
    # A foreign script could read the page's token. Inline styles are allowed because terminals set colors and sizes with them.
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; connect-src 'self'; img-src 'self'; "
    "style-src 'self' 'unsafe-inline'; require-trusted-types-for 'script'; trusted-types 'none'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'",
    "X-Frame-Options": "DENY",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}
_INDEX_FILE = "index.html"


def load_static_files() -> Mapping[str, bytes]:
    """Return the files by relative path. Raises Unavailable if the dashboard has not been built."""
    root = DIST_DIR
    if not (root / _INDEX_FILE).is_file():
        raise Unavailable(NOT_BUILT_MESSAGE)
    return dict(_read(root))


def _read(root: Path) -> Iterator[tuple[str, bytes]]:
    for directory, _, names in os.walk(root):
        for path in (Path(directory, name) for name in names):
            yield path.relative_to(root).as_posix(), path.read_bytes()


async def add_security_headers(request: web.Request, response: web.StreamResponse) -> None:
    """Add security headers.

    Install this for every response of a server that hosts the dashboard, so that browsers never execute container or user data as a
    page.
    """
    response.headers.update(SECURITY_HEADERS)


class StaticFiles:
    """Serves `files`. Each is compressed once, in another thread, when the first client accepts that."""

    def __init__(self, files: Mapping[str, bytes]) -> None:
        self.files = files
        self._compressed: dict[str, asyncio.Future[bytes]] = {}

    async def respond(self, request: web.Request, name: str) -> web.Response:
        """Serve a file, or the index page if `name` is empty. Raises NotFound."""
        name = name or _INDEX_FILE
        if name not in self.files:
            raise NotFound(f"dashboard file {name} not found")

        content_type = mimetypes.guess_type(name)[0] or "application/octet-stream"
        response = web.Response(body=self.files[name], content_type=content_type)
        is_named_by_digest = name.startswith("assets/")
        response.headers["Cache-Control"] = "max-age=31536000, immutable" if is_named_by_digest else "no-cache"
        response.headers["Vary"] = "Accept-Encoding"

        if "gzip" in request.headers.get("Accept-Encoding", "").lower():
            response.body = await self._compress(name)
            response.headers["Content-Encoding"] = "gzip"
        return response

    async def _compress(self, name: str) -> bytes:
        if name not in self._compressed:
            self._compressed[name] = asyncio.get_running_loop().run_in_executor(None, gzip.compress, self.files[name])
        return await asyncio.shield(self._compressed[name])


def redirect_to_dashboard() -> web.Response:
    return web.Response(status=308, headers={"Location": f"{PREFIX}/"})
