"""Receives the calls of followed stacks' webhooks at the dashboard's domain.

GitHub, Gitea and Forgejo sign the body with HMAC-SHA256, and GitLab sends the secret itself. The body is hashed and discarded, so
every event has the same effect, including a ping: the leader polls the repository (manager/stacks/gitops/webhook.py).
"""

from __future__ import annotations

import asyncio
import hmac
import secrets
from collections.abc import Mapping

from aiohttp import web

from common.api import http, unauthenticated
from common.errors import InvalidArgument, TooLarge, Unauthorized, Unavailable
from common.protocol.webhook_api import WEBHOOK_CALL_PATH, WEBHOOK_SECRET_PATH
from common.web.dashboard import WEBHOOK_PATH_PREFIX
from worker.api.http import SKIP_AUDIT_KEY
from worker.membership.manager_api import LocalManagerClient

MAX_BODY_SIZE = 25 << 20  # bytes; GitHub's limit
MAX_NAME_LENGTH = 1000  # characters; longer than the name of any stack
_CHUNK_SIZE = 64 << 10  # bytes that are hashed in one turn of the event loop


class WebhookReceiver:
    def __init__(self, manager: LocalManagerClient) -> None:
        self._manager = manager

    async def receive(self, request: web.Request) -> web.StreamResponse:
        """Handle POST /hooks/STACK."""
        if request.method != "POST":
            raise web.HTTPMethodNotAllowed(request.method, ["POST"])
        stack = request.path.removeprefix(WEBHOOK_PATH_PREFIX)[:MAX_NAME_LENGTH]
        secret = await self._call_manager("GET", WEBHOOK_SECRET_PATH, stack)
        secret = secret or secrets.token_bytes()  # a stack without a webhook fails in the same way as a wrong secret

        signature = await _sign_body(request, secret)
        if not _has_valid_credential(request.headers, secret, signature):
            raise Unauthorized(
                "the webhook's URL, secret or content type is wrong: send application/json to the URL from "
                "`shoal stack webhook show STACK`, or get a new secret with `shoal stack webhook rotate STACK`"
            )

        request[SKIP_AUDIT_KEY] = True  # like any poll; the deploy of a new commit is audited
        await self._call_manager("POST", WEBHOOK_CALL_PATH, stack)
        return http.json_response({"message": f"stack {stack} will poll its repository"}, 202)

    async def _call_manager(self, method: str, path: str, stack: str) -> bytes:
        """The manager's own errors can name nodes and addresses, which the caller must not learn."""
        try:
            return await self._manager.call(method, path, wait=False, stack=stack)
        except Unavailable:
            raise Unavailable("the cluster cannot accept the call now: the next poll will find the commit") from None


async def _sign_body(request: web.Request, secret: bytes) -> str:
    """Return the body's HMAC in hexadecimal, without keeping the body in memory."""
    _check_body_size(request.content_length or 0)
    signature = hmac.new(secret, digestmod="sha256")
    size = 0
    try:
        async with asyncio.timeout(unauthenticated.BODY_TIMEOUT):
            async for chunk in request.content.iter_chunked(_CHUNK_SIZE):
                size += len(chunk)
                _check_body_size(size)
                signature.update(chunk)
    except TimeoutError:
        raise InvalidArgument("timed out reading the body of the webhook's call") from None
    return signature.hexdigest()


def _check_body_size(size: int) -> None:
    if size > MAX_BODY_SIZE:
        raise TooLarge(f"the body of a webhook's call must not exceed {MAX_BODY_SIZE} bytes")


def _has_valid_credential(headers: Mapping[str, str], secret: bytes, signature: str) -> bool:
    expected_values = {
        "X-Hub-Signature-256": f"sha256={signature}".encode(),
        "X-Gitea-Signature": signature.encode(),
        "X-Forgejo-Signature": signature.encode(),
        "X-Gitlab-Token": secret,
    }
    return any(
        hmac.compare_digest(headers.get(name, "").encode(errors="replace"), expected)
        for name, expected in expected_values.items()
    )
