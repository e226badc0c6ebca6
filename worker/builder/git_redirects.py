"""Keeps an Authorization header on its own server.

git chooses its HTTP settings by the first URL, and would send the header to every redirect's target. Therefore, it must not follow
that server's redirects, and is run again with the target's URL instead.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from urllib.parse import urljoin, urlsplit

TRACE_HEADERS = {"GIT_TRACE_CURL": "1", "GIT_TRACE_CURL_NO_DATA": "1"}  # git reports a redirect's target nowhere else
_REFS_PATH = "/info/refs?service=git-upload-pack"
_REDIRECT_ERROR = re.compile(r"returned error: 30[12378]")
_LOCATION_HEADER = re.compile(r"<= Recv header: location: *(\S+)", re.IGNORECASE)


def git_auth_header_env(url: str, header: str) -> dict[str, str]:
    """Return the git environment that sends an Authorization header to the URL's server only."""
    settings = {}
    for origin in list_server_origins(url):
        settings[f"http.{origin}.extraheader"] = f"Authorization: {header}"
        settings[f"http.{origin}.followRedirects"] = "false"

    environment = {"GIT_CONFIG_COUNT": str(len(settings))}
    for index, (key, value) in enumerate(settings.items()):
        environment[f"GIT_CONFIG_KEY_{index}"] = key
        environment[f"GIT_CONFIG_VALUE_{index}"] = value
    return environment


def has_auth_header(environment: Mapping[str, str]) -> bool:
    return any(value.endswith(".extraheader") for value in environment.values())


def list_server_origins(url: str) -> tuple[str, ...]:
    """Return the URL's origin and, for HTTP, the one to which the server may upgrade it."""
    parts = urlsplit(url)
    origin = f"{parts.scheme}://{parts.netloc}/"
    if parts.scheme == "http":
        return origin, f"https://{parts.netloc.removesuffix(':80')}/"
    return (origin,)


def is_redirect_error(failure: str) -> bool:
    return _REDIRECT_ERROR.search(failure) is not None


def read_redirect_target(url: str, trace: str) -> str:
    """Return the repository to which `url` redirects, or "" for another page, such as a login form."""
    locations: list[str] = _LOCATION_HEADER.findall(trace)
    try:
        target = urljoin(url.rstrip("/") + _REFS_PATH, locations[-1])
    except (IndexError, ValueError):
        return ""
    is_repository = target.startswith(("http://", "https://")) and target.endswith(_REFS_PATH)
    return target.removesuffix(_REFS_PATH) if is_repository else ""
