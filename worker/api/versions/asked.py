"""Versions of the Engine API: which are served, and which one a request asks for by its path."""

from __future__ import annotations

from aiohttp import web

from common.errors import InvalidArgument

ApiVersion = tuple[int, int]

MAX_API_VERSION = "1.55"  # newest version that is served
MIN_API_VERSION = "1.24"
API_VERSION_KEY: web.RequestKey[ApiVersion] = web.RequestKey("api-version", tuple)


def parse_version(text: str) -> ApiVersion:
    major, _, minor = text.partition(".")
    if not (major.isascii() and major.isdecimal() and minor.isascii() and minor.isdecimal()):
        raise InvalidArgument(f"invalid API version {text!r}: it looks like {MAX_API_VERSION}")
    return int(major), int(minor)


NEWEST_VERSION, OLDEST_VERSION = parse_version(MAX_API_VERSION), parse_version(MIN_API_VERSION)
_UNVERSIONED_BASELINE = (1, 51)  # requests that name no version keep what was there for them in this one


def check_version(text: str) -> ApiVersion:
    """The version behind the "v" of a path. Raises InvalidArgument where it is not served."""
    asked = parse_version(text)
    if asked < OLDEST_VERSION:
        raise InvalidArgument(
            f"client version {text} is too old. Minimum supported API version is {MIN_API_VERSION}, "
            "please upgrade your client to a newer version"
        )
    if asked > NEWEST_VERSION:
        raise InvalidArgument(f"client version {text} is too new. Maximum supported API version is {MAX_API_VERSION}")
    return asked


def request_version(request: web.Request) -> ApiVersion:
    """The version that the client asked for by its path, the newest where it named none."""
    return request.get(API_VERSION_KEY) or NEWEST_VERSION


def response_version_range(request: web.Request) -> tuple[ApiVersion, ApiVersion]:
    """The oldest and the newest version whose fields an answer has: one and the same where the client named it."""
    asked = request.get(API_VERSION_KEY)
    return (asked, asked) if asked else (_UNVERSIONED_BASELINE, NEWEST_VERSION)
