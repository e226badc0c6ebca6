"""Authenticates registry clients on non-loopback addresses with HTTP Basic over TLS, against an `htpasswd -B` file or the
cluster's users.
"""

from __future__ import annotations

import asyncio
import base64
import ctypes
import ctypes.util
import hashlib
import hmac
import os
import time
from functools import cache
from pathlib import Path
from weakref import WeakValueDictionary

from aiohttp import web

from common.api import http
from common.api.anonymous_budget import source_of_address
from common.auth.caller import ADMIN, DEPLOY, VIEW, Caller
from common.compose.names import is_stack_repository
from common.errors import Unauthorized, Unavailable
from common.fs.textfiles import non_comment_lines, read_text
from common.previews import iter_preview_prefixes
from common.project_paths import files_repository, is_files_repository
from common.protocol.users_api import is_user_token
from worker.images.registry.errors import RegistryError
from worker.membership.authenticator import AuthenticatedUser, UserAuthenticator

CALLER_KEY: web.RequestKey[Caller] = web.RequestKey("caller", Caller)
_AUTH_CACHE_TTL = 300.0  # seconds; avoids repeating the deliberately slow hash
_CRYPT_DATA_SIZE = 1 << 15  # size of libcrypt's struct crypt_data
_UNKNOWN_USER_HASH = "$2y$05$abcdefghijklmnopqrstuuJ1qOv1m7c1v0rJm8mVYtGm0wR0m0m0m"  # equalizes timing


class RegistryAuthenticator:
    """Authenticates requests. The htpasswd `file` ("" for none) is reloaded when it changes."""

    def __init__(self, file: str, users: UserAuthenticator | None = None) -> None:
        self._file = Path(file) if file else None
        self._users = users
        self._loaded_mtime = 0.0
        self._hashes: dict[str, str] = {}
        self._auth_cache: dict[bytes, float] = {}  # hash of a valid header → expiry time
        self._salt = os.urandom(16)
        self._hash_lock = asyncio.Lock()
        self._source_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @web.middleware
    async def authenticate(self, request: web.Request, handler: http.Handler) -> web.StreamResponse:
        """Authenticate the request. Raises RegistryError for invalid credentials, and Unavailable."""
        header = request.headers.get("Authorization", "")
        name, password = _parse_basic_auth(header) or ("", "")
        if self._users is not None and is_user_token(password):
            return await self._serve_user(self._users, name, password, request, handler)
        if not await self._is_valid_header(request, header):
            raise _unauthorized_error("authentication required: run `docker login`")
        request[CALLER_KEY] = Caller(name, address=request.remote or "")
        return await handler(request)

    async def _serve_user(
        self, users: UserAuthenticator, name: str, token: str, request: web.Request, handler: http.Handler
    ) -> web.StreamResponse:
        try:
            auth = await authenticate_user(users, name, token)
        except Unauthorized as error:
            raise _unauthorized_error(error.message) from None
        caller = auth.as_caller(request.remote or "")
        check_repository_access(caller, request)
        request[CALLER_KEY] = caller
        with users.track_connection(auth, request):
            return await handler(request)

    async def _is_valid_header(self, request: web.Request, header: str) -> bool:
        """Hashes take turns by source, one at a time, so that wrong passwords cannot occupy the daemon's threads."""
        self._reload_if_changed()
        key = hashlib.blake2b(header.encode(errors="surrogateescape"), key=self._salt).digest()
        if self._is_cached(key):
            return True
        credentials = _parse_basic_auth(header)
        if credentials is None:
            return False

        source_lock = self._source_locks.setdefault(source_of_address(http.client_address(request)), asyncio.Lock())
        async with http.interrupt_on_disconnect(request), source_lock, self._hash_lock:
            return self._is_cached(key) or await self._check_password(key, credentials)

    def _is_cached(self, key: bytes) -> bool:
        return self._auth_cache.get(key, 0.0) > time.monotonic()

    async def _check_password(self, key: bytes, credentials: tuple[str, str]) -> bool:
        name, password = credentials
        hashed = self._hashes.get(name, _UNKNOWN_USER_HASH)
        if (
            not hmac.compare_digest(await asyncio.to_thread(crypt, password, hashed), hashed)
            or name not in self._hashes
        ):
            return False
        self._auth_cache = {k: until for k, until in self._auth_cache.items() if until > time.monotonic()}
        self._auth_cache[key] = time.monotonic() + _AUTH_CACHE_TTL
        return True

    def _reload_if_changed(self) -> None:
        if self._file is None:
            return
        try:
            mtime = self._file.stat().st_mtime
            if mtime != self._loaded_mtime:
                lines = (line.strip().partition(":") for _, line in non_comment_lines(read_text(self._file)))
                self._hashes = {name: hashed for name, colon, hashed in lines if colon}
                self._loaded_mtime, self._auth_cache = mtime, {}
        except OSError as error:
            raise Unavailable(f"failed to read registry users file {self._file}: {error.strerror}") from None
        except ValueError as error:
            raise Unavailable(f"failed to read registry users file {self._file}: {error}") from None


def _unauthorized_error(message: str) -> RegistryError:
    challenge = {"WWW-Authenticate": 'Basic realm="registry", charset="UTF-8"'}
    return RegistryError("UNAUTHORIZED", message, headers=challenge)


def _parse_basic_auth(header: str) -> tuple[str, str] | None:
    kind, _, text = header.partition(" ")
    try:
        name, colon, password = base64.b64decode(text, validate=True).decode().partition(":")
    except ValueError:
        return None
    return (name, password) if kind.lower() == "basic" and colon else None


def crypt(password: str, hashed: str) -> str:
    """Hash a password with crypt(3), using the method and salt in `hashed`. Return "*" if `hashed` is invalid. Blocking."""
    if not hashed.startswith("$"):
        return "*"  # DES crypt would accept any text as a salt
    scratch = ctypes.create_string_buffer(_CRYPT_DATA_SIZE)
    result = _libcrypt().crypt_r(password.encode(), hashed.encode(), scratch)
    return result.decode() if result and not result.startswith(b"*") else "*"


@cache
def _libcrypt() -> ctypes.CDLL:
    library = ctypes.CDLL(ctypes.util.find_library("crypt") or "libcrypt.so.1")
    library.crypt_r.restype = ctypes.c_char_p
    library.crypt_r.argtypes = (ctypes.c_char_p, ctypes.c_char_p, ctypes.c_char_p)
    return library


async def authenticate_user(users: UserAuthenticator, name: str, token: str) -> AuthenticatedUser:
    """Authenticate a cluster user by name and token. Raises Unauthorized and Unavailable."""
    auth = await users.authenticate_token(token)
    if auth.user.name != name:
        raise Unauthorized(f"the token does not belong to user {name}")
    return auth


def check_repository_access(caller: Caller, request: web.Request) -> None:
    """Raise RegistryError unless the caller's role permits the request.

    If a repository's name matches two stacks, the managers determine its owner (manager/state/scoped_view.py).
    """
    repository = request.match_info.get("name", "")
    if is_files_repository(repository) and not _can_read_project_files(caller, repository):
        raise RegistryError("DENIED", f"only admins and the stack's deploy users have access to {repository}")
    if caller.role == ADMIN or (caller.role == VIEW and request.method in ("GET", "HEAD")):
        return
    if caller.role == DEPLOY and (
        not repository or any(is_stack_repository(repository, stack) for stack in _candidate_stacks(caller, repository))
    ):
        return
    stacks = [f"{name}-NUMBER" if name in caller.preview_groups else name for name in caller.stacks]
    permissions = {
        DEPLOY: f"only allows access to the repositories STACK, STACK/NAME and STACK-NAME of these stacks: {', '.join(stacks)}",
        VIEW: "only allows pulling",
    }
    allowed = permissions.get(caller.role, "does not allow registry access")
    raise RegistryError("DENIED", f"user {caller.name} has the role {caller.role}, which {allowed}")


@web.middleware
async def deny_project_files(request: web.Request, handler: http.Handler) -> web.StreamResponse:
    """Keep project files from a listener without authentication, which every account on the node can reach."""
    repository = request.match_info.get("name", "")
    if is_files_repository(repository) or (request.query.get("ns") and is_files_repository(f"/{repository}")):
        raise RegistryError("DENIED", f"{repository} is not served without authentication: use `shoal pull`")
    return await handler(request)


def _candidate_stacks(caller: Caller, repository: str) -> list[str]:
    """Return the caller's stacks, with each preview group replaced by the preview that the repository is named after."""
    stacks = [name for name in caller.stacks if name not in caller.preview_groups]
    previews = [name.stack for name in iter_preview_prefixes(repository) if name.group in caller.preview_groups]
    return [*stacks, *previews]


def _can_read_project_files(caller: Caller, repository: str) -> bool:
    if caller.role == DEPLOY:
        return repository in map(files_repository, _candidate_stacks(caller, repository))
    return caller.role == ADMIN
