"""Authenticates cluster users from a cache that the local manager updates on every change, so requests need no round trip.

If the local manager is down or has lost contact with the others, revocations could be missed, so all users are refused.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator, Iterator, Set
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import NamedTuple

import aiohttp
import msgspec
from aiohttp import web
from msgspec.structs import replace

from common.aio.timeouts import sleep_aligned
from common.api.http import abort_request
from common.auth import tickets
from common.auth.caller import Caller
from common.clock import is_due
from common.errors import ShoalError, Unauthorized, Unavailable
from common.protocol import users_api
from common.protocol.users_api import CredentialDigest, UserRecord
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership

RECONNECT_DELAY = 0.1  # seconds
FRESHNESS_POLL_INTERVAL = 2.0  # seconds between checks that the manager is in contact with the others
CACHE_STALE_TIMEOUT = 10.0  # seconds without that confirmation before the cache expires
CACHE_WAIT_TIMEOUT = 5.0  # seconds that a request waits for a starting manager
STORE_RECOVERY_TIMEOUT = 1.0  # seconds that it waits instead if the store is known to be unavailable
UPDATE_DELIVERY_DELAY = 0.5  # seconds in which the manager's stream delivers an update that its store has applied

_ACCESS_CHANGE_PATH = re.compile(r"(/v[0-9.]+)?/shoal/v1/cluster/(users|dashboard)(/|$)")
_decode = msgspec.json.Decoder(users_api.UsersUpdate).decode


class AuthenticatedUser(NamedTuple):
    """Identifies an authenticated user, and the digest of the token or certificate that they presented."""

    user: UserRecord
    digest: bytes

    def as_caller(self, address: str) -> Caller:
        return Caller(self.user.name, self.user.role, self.user.stacks, address, self.user.preview_groups)


class UserAuthenticator:
    """Authenticates users against an in-memory cache, which `watch_user_updates` keeps up to date."""

    def __init__(self, manager: LocalManagerClient, membership: NodeMembership) -> None:
        self._manager = manager
        self._membership = membership
        self._users: dict[str, UserRecord] = {}  # by ID
        self._credentials: dict[bytes, tuple[UserRecord, CredentialDigest]] = {}  # by token or certificate digest
        self._last_report_times: dict[bytes, float] = {}  # event loop time of each credential's last usage report
        self._unreported_uses: dict[str, set[bytes]] = {}  # credential digests by user ID
        self._cache_current = asyncio.Event()
        self._cache_updated = asyncio.Event()  # set and replaced on each update and confirmation
        self._last_confirmed_time = 0.0  # event loop time at which the cache was last known to be current
        self._connections: dict[int, tuple[AuthenticatedUser, web.Request]] = {}
        self._sync_error = ""  # why the manager could not confirm that the cache is current
        self._preview_groups: frozenset[str] | None = None  # None until the first update

    async def get_preview_groups(self) -> frozenset[str]:
        """Return the last known names of the cluster's preview groups. Only managers know any.

        The first call waits briefly for a starting manager. It never fails, because admins can build while the manager is down.
        """
        if not self._membership.runs_manager:
            return frozenset()
        if self._preview_groups is None:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._cache_wait_timeout()):
                    await self._cache_current.wait()
        self._preview_groups = self._preview_groups or frozenset()
        return self._preview_groups

    async def authenticate_token(self, token: str, *, at_domain: bool = False) -> AuthenticatedUser:
        """Raises Unauthorized or Unavailable. Sessions of the dashboard's domain are valid only `at_domain`."""
        digest = users_api.token_digest(token, at_domain=at_domain)
        if at_domain and users_api.is_domain_session(token):
            return await self._authenticate_domain_session(digest)
        return await self._authenticate(digest, "token")

    async def _authenticate_domain_session(self, digest: bytes) -> AuthenticatedUser:
        """Reject a session only once the cache is known to be current, because another manager may just have issued it.

        This waits for the periodic confirmation, so that invalid sessions cause no requests to the store.
        """
        confirmed_by = asyncio.get_running_loop().time() + UPDATE_DELIVERY_DELAY
        with suppress(Unauthorized):
            return await self._authenticate(digest, "session")
        try:
            async with asyncio.timeout(CACHE_STALE_TIMEOUT):
                while digest not in self._credentials and self._last_confirmed_time < confirmed_by:
                    await self._cache_updated.wait()
        except TimeoutError:
            raise self._stale_cache_error(digest) from None
        return await self._authenticate(digest, "session")

    async def authenticate_certificate(self, der: bytes, user_ids: Set[str]) -> AuthenticatedUser:
        """Authenticate a client certificate that TLS has verified. Raises Unauthorized or Unavailable.

        `user_ids` holds its common name, which only serves to explain a rejection.
        """
        try:
            return await self._authenticate(users_api.credential_digest(der), "certificate")
        except Unauthorized:
            raise Unauthorized(self._explain_rejected_certificate(user_ids)) from None

    def _explain_rejected_certificate(self, user_ids: Set[str]) -> str:
        """The cluster has issued the certificate, and TLS would have rejected an expired one."""
        user = next(filter(None, map(self._users.get, user_ids)), None)
        if user is None:
            return "your access was revoked: the certificate's user has been removed. Ask an admin of the cluster for access"
        return (
            f"the certificate of user {user.name} was revoked or has expired: ask an admin for a new context, "
            f"which `shoal user renew {user.name}` writes. With single sign-on, run `shoal login`"
        )

    async def redeem_ticket(self, key: str, *, at_domain: bool = False) -> AuthenticatedUser:
        """Redeem a single-use ticket. Raises Unauthorized or Unavailable."""
        if not (digest := await self._call_ticket_api("DELETE", key, at_domain)):
            raise Unauthorized("the ticket has expired or was already used: request a new one")
        return await self._authenticate(digest, "ticket's token")

    async def redeem_write_ticket(self, key: str, *, at_domain: bool = False) -> None:
        """Raise Unavailable unless this is the ticket's first use. A ticket that was lost with its leader counts as used."""
        if not await self._call_ticket_api("DELETE", key, at_domain):
            raise tickets.repeated_write_error()

    async def issue_ticket(self, token: str, address: str, *, at_domain: bool = False) -> str:
        """Issue a ticket for one request to `address` by the token's user. Raises Unauthorized or Unavailable."""
        auth = await self.authenticate_token(token, at_domain=at_domain)
        ticket, key = tickets.new_auth_ticket(address)
        await self._call_ticket_api("PUT", key, at_domain, auth.digest)
        return ticket

    async def _call_ticket_api(self, method: str, key: str, at_domain: bool, digest: bytes = b"") -> bytes:
        self._manager.require_local_manager()
        path = tickets.TICKETS_PATH.format(key=f"domain-{key}" if at_domain else key)
        return await self._manager.call(method, path, digest, wait=False)

    async def _authenticate(self, digest: bytes, kind: str) -> AuthenticatedUser:
        if reason := self._membership.no_manager_reason():
            raise Unavailable(
                f"cluster users can only be authenticated on a manager. {reason}", code=self._membership.no_manager_code
            )
        try:
            async with asyncio.timeout(self._cache_wait_timeout()):
                await self._cache_current.wait()
        except TimeoutError:
            raise self._stale_cache_error(digest) from None
        user, credential = self._credentials.get(digest) or (None, None)
        if user is None or credential is None or credential.expires_at <= time.time():
            raise Unauthorized(
                f"the {kind} is invalid or has expired, or it was revoked: {_describe_replacement(kind)}"
            )
        self._record_use(user, credential)
        return AuthenticatedUser(user, digest)

    def _cache_wait_timeout(self) -> float:
        is_store_down = not self._cache_current.is_set() and self._find_store_error()
        return STORE_RECOVERY_TIMEOUT if is_store_down else CACHE_WAIT_TIMEOUT

    def _find_store_error(self) -> str:
        return self._manager.read_store_error() or self._sync_error

    def _stale_cache_error(self, digest: bytes) -> Unavailable:
        """Name the cause. A caller whose credential is not even in the stale cache is not shown etcd's addresses."""
        cause = self._find_store_error()
        if not cause:
            return Unavailable(
                "cannot authenticate users: this node's manager is unavailable. Try again, connect to another manager, "
                "or run `shoal status` on this node"
            )
        if "etcd" in cause and digest not in self._credentials:
            cause = "this manager cannot use etcd: run `shoal status` on it for details"
        return Unavailable(f"cannot authenticate users: store unavailable: {cause}")

    async def issue_dashboard_token(self, auth: AuthenticatedUser, domain_id: str) -> str:
        """Start a dashboard session and return its token, or "" if `auth` is a session already. Raises Unauthorized or Unavailable."""
        request = users_api.DashboardTokenRequest(auth.user.id, auth.digest, domain_id)
        response = await self._manager.call("POST", users_api.DASHBOARD_TOKEN_PATH, request, wait=False)
        issued = msgspec.json.decode(response, type=users_api.DashboardToken).token
        await self._wait_for_token(issued)
        return issued

    async def get_oidc_provider(self) -> bytes:
        """Return the OIDC provider (users.Provider) as JSON. Raises Unavailable."""
        self._manager.require_local_manager()
        return await self._manager.call("GET", users_api.PROVIDER_PATH)

    async def sign_in(self, request: users_api.SignInRequest) -> users_api.SignInResponse:
        """Sign in with the OIDC provider's response. Raises Unauthorized, Forbidden or Unavailable."""
        self._manager.require_local_manager()
        body = await self._manager.call("POST", users_api.PROVIDER_PATH, request, wait=False)
        response = msgspec.json.decode(body, type=users_api.SignInResponse)
        await self._wait_for_token(response.token)
        return response

    async def _wait_for_token(self, token: str) -> None:
        """Wait until a new token is in the cache, so that it can be used immediately."""
        digest = users_api.token_digest(token, at_domain=users_api.is_domain_session(token))
        with suppress(TimeoutError):
            async with asyncio.timeout(CACHE_WAIT_TIMEOUT):
                while token and digest not in self._credentials:
                    await self._cache_updated.wait()

    async def revoke_dashboard_token(self, auth: AuthenticatedUser) -> None:
        """Revoke a dashboard token. Other tokens are unaffected. Raises Unauthorized or Unavailable."""
        request = users_api.DashboardTokenRequest(auth.user.id, auth.digest)
        await self._manager.call("DELETE", users_api.DASHBOARD_TOKEN_PATH, request, wait=False)

    def _record_use(self, user: UserRecord, credential: CredentialDigest) -> None:
        """Queue a usage report for the credential, unless one was sent recently."""
        now = asyncio.get_running_loop().time()
        if (
            is_due(credential.last_used_at, users_api.USE_REPORT_INTERVAL, time.time())
            and now - self._last_report_times.get(credential.digest, -users_api.USE_REPORT_INTERVAL)
            >= users_api.USE_REPORT_INTERVAL
        ):
            self._unreported_uses.setdefault(user.id, set()).add(credential.digest)

    async def _report_uses(self) -> None:
        """Report recently used credentials to the manager. An open connection counts as use."""
        for auth, _ in self._connections.values():
            if entry := self._credentials.get(auth.digest):
                self._record_use(*entry)
        if not self._unreported_uses:
            return
        used, self._unreported_uses = self._unreported_uses, {}
        now = asyncio.get_running_loop().time()
        self._last_report_times = {
            digest: at for digest, at in self._last_report_times.items() if now - at < users_api.USE_REPORT_INTERVAL
        }
        self._last_report_times |= {digest: now for digests in used.values() for digest in digests}
        report = users_api.CredentialUseReport({id: [*digests] for id, digests in used.items()})
        with suppress(ShoalError):
            await self._manager.call("POST", users_api.CREDENTIAL_USE_PATH, report, wait=False)

    @contextmanager
    def track_connection(self, auth: AuthenticatedUser, request: web.Request) -> Iterator[None]:
        """Track an open connection, so that it is aborted as soon as the user's credential or permissions change."""
        key = id(entry := (auth, request))
        self._connections[key] = entry
        try:
            yield
        finally:
            del self._connections[key]

    async def watch_user_updates(self) -> None:
        """Follow the manager's stream of user updates."""
        clock = asyncio.get_running_loop().time
        while True:
            is_manager = self._membership.runs_manager
            if is_manager:
                with suppress(aiohttp.ClientError, OSError, ShoalError, TimeoutError, msgspec.DecodeError):
                    async with asyncio.timeout(CACHE_STALE_TIMEOUT) as limit, self._monitor_freshness(limit):
                        async for line in self._manager.stream_lines(users_api.USERS_PATH):
                            self._apply_update(_decode(line))
            self._cache_current.clear()
            if clock() - self._last_confirmed_time >= CACHE_STALE_TIMEOUT:
                for auth, request in self._connections.values():
                    abort_request(request, self._stale_cache_error(auth.digest))
            await asyncio.sleep(RECONNECT_DELAY if is_manager else FRESHNESS_POLL_INTERVAL)

    @asynccontextmanager
    async def _monitor_freshness(self, limit: asyncio.Timeout) -> AsyncIterator[None]:
        """Extend `limit` while the manager is in contact with the others, and report usage. Contact is checked only if users exist."""

        async def poll_freshness() -> None:
            while True:
                await sleep_aligned(FRESHNESS_POLL_INTERVAL)
                with suppress(ShoalError):
                    if self._users or not self._cache_current.is_set():
                        await self._sync_with_store()
                    if self._cache_current.is_set() and not limit.expired():
                        self._last_confirmed_time = asyncio.get_running_loop().time()
                        limit.reschedule(self._last_confirmed_time + CACHE_STALE_TIMEOUT)
                        self._wake_cache_waiters()
                self._abort_revoked_connections()

        async def report_periodically() -> None:
            while True:
                await sleep_aligned(FRESHNESS_POLL_INTERVAL)
                await self._report_uses()

        tasks = [asyncio.create_task(work()) for work in (poll_freshness, report_periodically)]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _sync_with_store(self) -> None:
        try:
            await self._manager.call("GET", users_api.USERS_SYNC_PATH)
        except ShoalError as error:
            self._sync_error = error.message
            raise
        self._sync_error = ""

    def _apply_update(self, update: users_api.UsersUpdate) -> None:
        credentials = {
            credential.digest: (user, self._expire_dropped_root(credential))
            for user in update.users
            for credential in user.credentials
        }

        for id in [*self._users] if update.all else (*update.deleted, *(user.id for user in update.users)):
            if previous := self._users.pop(id, None):
                for credential in previous.credentials:
                    self._credentials.pop(credential.digest, None)
        self._users |= {user.id: user for user in update.users}
        self._credentials |= credentials

        self._abort_revoked_connections()
        self._wake_cache_waiters()
        if update.all:
            self._preview_groups = frozenset(update.preview_groups)
            self._last_confirmed_time = asyncio.get_running_loop().time()
            self._sync_error = ""
            self._cache_current.set()

    def _wake_cache_waiters(self) -> None:
        self._cache_updated.set()
        self._cache_updated = asyncio.Event()

    def _expire_dropped_root(self, credential: CredentialDigest) -> CredentialDigest:
        """End the open connections of a former root's certificate after the grace period. TLS already rejects new ones."""
        if not credential.has_dropped_root:
            return credential

        _, cached = self._credentials.get(credential.digest) or (None, None)
        if cached is None:
            return replace(credential, expires_at=0.0)
        return replace(
            credential, expires_at=min(cached.expires_at, time.time() + users_api.ROOT_ROTATION_GRACE_PERIOD)
        )

    def _is_still_valid(self, auth: AuthenticatedUser) -> bool:
        user, credential = self._credentials.get(auth.digest) or (None, None)
        return (
            user is not None
            and credential is not None
            and _permissions(user) == _permissions(auth.user)
            and credential.expires_at > time.time()
        )

    def _abort_revoked_connections(self) -> None:
        for auth, request in self._connections.values():
            if request.transport is not None and not self._is_still_valid(auth) and not _may_revoke_itself(request):
                request.transport.abort()


def _may_revoke_itself(request: web.Request) -> bool:
    """Return whether the request changes access and only awaits its response, which may hold the caller's only new token."""
    is_received = request.content.is_eof()
    return is_received and request.method != "GET" and _ACCESS_CHANGE_PATH.match(request.path) is not None


def _describe_replacement(kind: str) -> str:
    if kind == "session":
        return "sign in again"
    return "an admin can issue a new one with `shoal user renew USER --token` or `shoal user tokens USER --add NAME`"


def _permissions(user: UserRecord) -> tuple[str, tuple[str, ...], tuple[str, ...]]:
    return user.role, user.stacks, user.preview_groups
