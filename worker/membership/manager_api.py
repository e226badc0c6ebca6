"""Calls the local manager's API over its UNIX socket, retrying while the manager starts."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any, TypeVar

import aiohttp
import msgspec

from common.auth import caller
from common.errors import Unavailable
from common.identity.client import DEFAULT_TIMEOUT, ManagerClient, RequestTimeout, read_or_raise, request_body_kwargs
from common.settings import DaemonSettings
from worker.membership.membership import NodeMembership

T = TypeVar("T")
SWARM_INFO_PATH = "/shoal/v1/swarm-info"
_MANAGER_START_TIMEOUT = 30.0  # seconds to wait for the manager to listen; a busy host can be slow
_STORE_RECOVERY_TIMEOUT = 12.0  # seconds to wait instead if its store is failing; longer than the restart backoff
_RETRY_DELAY = 0.05


def _always() -> bool:
    return True


def _never() -> bool:
    return False


class LocalManagerClient:
    """Calls the local manager's API over its UNIX socket. Each daemon has one instance, used as an async context manager.

    On a node without a manager, only `call_any` works: it calls a remote manager.
    """

    def __init__(self, settings: DaemonSettings, membership: NodeMembership) -> None:
        self._local_address = f"unix://{settings.manager_socket}"
        self._store_error_file = settings.store_error_file
        self._membership = membership
        self._client = ManagerClient(membership.client_context)
        self._is_unresponsive = False  # after a failed wait, `get` stops retrying until the manager responds again

    async def __aenter__(self) -> LocalManagerClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._client.close()

    def request(self, method: str, path: str, **options: Any) -> AbstractAsyncContextManager[aiohttp.ClientResponse]:
        """Start a request. `async with` raises aiohttp's errors if the manager does not respond.

        Raises Unavailable once this client is closed, because the daemon may still be handling requests during shutdown.
        """
        headers = {**options.pop("headers", {}), **caller.caller_headers()}
        return self._client.request(method, self._local_address, path, headers=headers, **options)

    async def get(self, path: str, default: Any, **params: str) -> Any:
        """Return the JSON at `path`, or `default` if this node has no manager, or the manager is unreachable or returns an error."""
        if not self._membership.runs_manager:
            return default
        try:
            return await self.retry_while_starting(
                lambda: self._get(path, default, params), retry=not self._is_unresponsive, is_repeatable=_always
            )
        except Unavailable:
            self._is_unresponsive = True
            return default

    async def _get(self, path: str, default: Any, params: Mapping[str, str]) -> Any:
        async with self.request("GET", path, params=params) as response:
            data = await response.read()
        self._is_unresponsive = False
        return msgspec.json.decode(data) if response.status == 200 else default

    async def call(self, method: str, path: str, body: object = None, *, wait: bool = True, **params: str) -> bytes:
        """Send a request to the local manager and return the response body. Raises the manager's error, or Unavailable.

        `body` is sent unchanged if it is bytes, otherwise as JSON. `wait` retries while the manager is starting.
        """
        is_repeatable = _always if method == "GET" else _never
        return await self.retry_while_starting(
            lambda: self._call(method, path, body, params), retry=wait, is_repeatable=is_repeatable
        )

    async def _call(self, method: str, path: str, body: object, params: Mapping[str, str]) -> bytes:
        async with self.request(method, path, params=params, **request_body_kwargs(body)) as response:
            return await read_or_raise(response)

    async def call_any(
        self, method: str, path: str, body: msgspec.Struct | None, *limits: RequestTimeout, wait: bool = True
    ) -> bytes:
        """Call the local manager or, if this node has none, a remote one with the given `limits`. Raises the manager's error."""
        if self._membership.runs_manager:
            return await self.call(method, path, body, wait=wait)
        return await self._client.call_any(
            method, self._membership.identity.managers, path, body, limits or (DEFAULT_TIMEOUT,)
        )

    def require_local_manager(self) -> None:
        if reason := self._membership.no_manager_reason():
            raise Unavailable(reason, code=self._membership.no_manager_code)

    @property
    def has_local_manager(self) -> bool:
        """Return whether this node runs a manager, or is about to."""
        return self._membership.runs_manager

    async def wait_until_up(self) -> None:
        """Wait until the manager responds, or until this node should no longer run one."""
        while self._membership.runs_manager:
            try:
                async with self.request("GET", SWARM_INFO_PATH) as response:
                    if response.status == 200:
                        return
            except (aiohttp.ClientError, OSError):
                pass
            await asyncio.sleep(_RETRY_DELAY)

    async def retry_while_starting(
        self, attempt: Callable[[], Awaitable[T]], *, retry: bool = True, is_repeatable: Callable[[], bool] = _never
    ) -> T:
        """Run `attempt`. With `retry`, repeat it until a starting manager is listening.

        Raises Unavailable on timeout, if the manager is known to be failing, or if this node stops being a manager. If a manager
        restart interrupts an attempt, it is repeated only if `is_repeatable` returns True.
        """
        clock = asyncio.get_running_loop().time
        deadline = clock() + _MANAGER_START_TIMEOUT
        store_deadline = clock() + _STORE_RECOVERY_TIMEOUT
        while True:
            try:
                return await attempt()
            except aiohttp.ClientConnectorError as error:
                if reason := self._membership.no_manager_reason():
                    raise Unavailable(reason, code=self._membership.no_manager_code) from None
                is_last_attempt = not retry or self._membership.error or clock() > deadline
                if is_last_attempt or clock() > store_deadline:
                    self._raise_store_error()
                if is_last_attempt:
                    raise _unavailable_error(error) from None
            except (aiohttp.ClientError, OSError) as error:
                dropped = isinstance(error, aiohttp.ServerDisconnectedError | OSError)
                if not (retry and dropped and is_repeatable()) or clock() > deadline:
                    raise _unavailable_error(error) from None
            await asyncio.sleep(_RETRY_DELAY)

    def read_store_error(self) -> str:
        """Return why the manager failed to open its store on its last attempt, or ""."""
        try:
            return self._store_error_file.read_text()
        except OSError:
            return ""

    def _raise_store_error(self) -> None:
        if reason := self.read_store_error():
            raise Unavailable(f"this node's manager is not responding: store unavailable: {reason}") from None

    async def stream_lines(self, path: str) -> AsyncIterator[bytes]:
        async with self.request("GET", path) as response:
            async for line in response.content:
                yield line


def _unavailable_error(error: Exception) -> Unavailable:
    return Unavailable(
        f"this node's manager is not responding ({error}): it restarts automatically, so try again shortly"
    )
