"""Defines the supported Engine API versions and determines which one a request uses."""

from __future__ import annotations

from aiohttp import web

from common.errors import InvalidArgument

ApiVersion = tuple[int, int]

MAX_API_VERSION = "1.56"
MIN_API_VERSION = "1.24"
API_VERSION_KEY: web.RequestKey[ApiVersion] = web.RequestKey("api-version", tuple)


def parse_api_version(text: str) -> ApiVersion:
    major, _, minor = text.partition(".")
    if not (major.isascii() and major.isdecimal() and minor.isascii() and minor.isdecimal()):
        raise InvalidArgument(f"invalid API version {text!r}: expected MAJOR.MINOR, such as {MAX_API_VERSION}")
    return int(major), int(minor)


NEWEST_VERSION, OLDEST_VERSION = parse_api_version(MAX_API_VERSION), parse_api_version(MIN_API_VERSION)
_UNVERSIONED_BASELINE = (1, 51)  # unversioned requests still get this version's fields


def parse_supported_api_version(text: str) -> ApiVersion:
    """Parse the version from a path prefix. Raises InvalidArgument if it is unsupported."""
    version = parse_api_version(text)
    if version < OLDEST_VERSION:
        raise InvalidArgument(
            f"client version {text} is too old. Minimum supported API version is {MIN_API_VERSION}, "
            "please upgrade your client to a newer version"
        )
    if version > NEWEST_VERSION:
        raise InvalidArgument(f"client version {text} is too new. Maximum supported API version is {MAX_API_VERSION}")
    return version


def api_version_of_request(request: web.Request) -> ApiVersion:
    """Return the version in the request's path, or the newest if there is none."""
    return request.get(API_VERSION_KEY) or NEWEST_VERSION


def response_api_version_range(request: web.Request) -> tuple[ApiVersion, ApiVersion]:
    """Return the oldest and newest version whose fields the response includes. They are equal if the path names a version."""
    version = request.get(API_VERSION_KEY)
    return (version, version) if version else (_UNVERSIONED_BASELINE, NEWEST_VERSION)
