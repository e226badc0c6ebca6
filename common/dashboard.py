"""The dashboard's built page: where its files are, and how both of its servers (`shoal dashboard`, `shoald --dashboard`) give them out.

The files are read once: a page goes on with those that belong together while another version is installed.
"""

from __future__ import annotations

import mimetypes
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from aiohttp import web

from common.errors import NotFound, Unavailable

PREFIX = "/dashboard"
TICKET_PATH = f"{PREFIX}/ticket"  # with the parameter "for", an address: gives a ticket for it (tickets.py)
SIGN_IN_PATH = "/shoal/v1/sign-in"  # GET: where, if there is a provider (common/users.py); POST: with its answer
SESSION_PATH = (
    f"{PREFIX}/session"  # GET: who uses the page; POST: a token of the page's own for another one; DELETE: its end
)
DIST_DIR = Path(__file__).parent.parent / "dashboard" / "dist"  # in a checkout, and in the installed package
NOT_BUILT_MESSAGE = (
    "the dashboard's page is not in this installation: it is built with Node.js. In a checkout, run `make dashboard`; "
    "or install Shoal from a release, which has the page. All other commands work without it"
)
SECURITY_HEADERS = {
    # A script of somebody else's could read the token that the page holds. Terminals set their colours and sizes by style elements.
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
_LEGACY_COOKIES = re.compile(
    r"shoal_token|shoal_dashboard_\d+"
)  # that let browsers in before: all ports of a host get them


def load_static_files() -> Mapping[str, bytes]:
    """By their paths below the folder. Raises Unavailable where the page was not built."""
    folder = DIST_DIR
    if not (folder / _INDEX_FILE).is_file():
        raise Unavailable(NOT_BUILT_MESSAGE)
    return dict(_read(folder))


def _read(folder: Path) -> Iterator[tuple[str, bytes]]:
    for place, _, names in os.walk(folder):
        for path in (Path(place, name) for name in names):
            yield path.relative_to(folder).as_posix(), path.read_bytes()


async def add_security_headers(request: web.Request, response: web.StreamResponse) -> None:
    """For all answers of a server that has the page: what containers and users say must never become one."""
    response.headers.update(SECURITY_HEADERS)
    for name in filter(_LEGACY_COOKIES.fullmatch, request.cookies):
        response.headers.add("Set-Cookie", f"{name}=; Max-Age=0; Path=/")


def static_file_response(files: Mapping[str, bytes], name: str) -> web.Response:
    """The file `name` below PREFIX, "" for the page itself. Nothing but these files can be had. Raises NotFound."""
    name = name or _INDEX_FILE
    if name not in files:
        raise NotFound(f"the dashboard has no file {name}")
    kind = mimetypes.guess_type(name)[0] or "application/octet-stream"
    response = web.Response(body=files[name], content_type=kind)
    response.headers["Cache-Control"] = (
        "max-age=31536000, immutable" if name.startswith("assets/") else "no-cache"  # their names have digests
    )
    response.enable_compression()
    return response


def redirect_to_dashboard() -> web.Response:
    return web.Response(status=308, headers={"Location": f"{PREFIX}/"})
