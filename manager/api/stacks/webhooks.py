"""Endpoints for the webhook of a followed stack. This is an extension to the Docker API."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from aiohttp import web

from common.api import http
from common.api.response_values import optional_timestamp_json
from common.auth.caller import FORWARDED_HEADER
from common.errors import Forbidden
from common.model import Stack
from common.protocol.webhook_api import WEBHOOK_CALL_PATH, WEBHOOK_SECRET_PATH
from common.responses.stacks import WebhookJson, WebhookSecretJson
from manager.api.base import Endpoints
from manager.api.stacks.stacks import PATH
from manager.stacks.gitops import webhook
from manager.stacks.gitops.gitops import require_followed_stack
from manager.store.base import Change, PutObject, StoreView
from manager.store.retry import commit_with_retry

_WEBHOOK_PATH = f"{PATH}/{{name}}/follow/webhook"


class StackWebhooksApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get(_WEBHOOK_PATH, self.inspect),
            web.post(_WEBHOOK_PATH, self.create),
            web.post(f"{_WEBHOOK_PATH}/rotate", self.rotate),
            web.delete(_WEBHOOK_PATH, self.remove),
            web.get(WEBHOOK_SECRET_PATH, self.read_secret),
            web.post(WEBHOOK_CALL_PATH, self.record_call),
        ]

    async def inspect(self, request: web.Request) -> web.Response:
        """`GET /shoal/v1/cluster/stacks/NAME/follow/webhook`: Returns `Exists`, `URL` and `CalledAt` for the stack's webhook."""
        view = self._context.view
        stack = require_followed_stack(view, request.match_info["name"])
        response: WebhookJson = {
            "Exists": bool(stack.webhook_secret),
            "URL": webhook.find_webhook_url(view, stack),
            "CalledAt": optional_timestamp_json(stack.webhook_called_at),
        }
        return http.json_response(response)

    async def create(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/stacks/NAME/follow/webhook`: Creates a [webhook](gitops.md#webhooks), and returns `URL` and
        `Secret`.
        """
        return await self._issue_secret(request, webhook.check_can_create_webhook)

    async def rotate(self, request: web.Request) -> web.Response:
        """`POST /shoal/v1/cluster/stacks/NAME/follow/webhook/rotate`: Replaces the webhook's secret, also while the dashboard
        has no domain, and returns `URL` and `Secret`.
        """
        return await self._issue_secret(request, lambda _, stack: webhook.check_has_webhook(stack))

    async def remove(self, request: web.Request) -> web.Response:
        """`DELETE /shoal/v1/cluster/stacks/NAME/follow/webhook`: Removes the webhook."""

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            stack = require_followed_stack(view, request.match_info["name"])
            webhook.check_has_webhook(stack)
            return [PutObject(webhook.without_webhook(stack))], None

        return await self._commit_and_respond(build)

    async def read_secret(self, request: web.Request) -> web.Response:
        """Read the local replica, so that unauthenticated calls cause no traffic between managers."""
        name = _read_stack_of_call(request)
        return web.Response(body=webhook.read_webhook_secret(self._context.store.view(), name, self._context.vault))

    async def record_call(self, request: web.Request) -> web.Response:
        name = _read_stack_of_call(request)
        await self._context.store.barrier()
        await commit_with_retry(self._context.store, partial(webhook.record_webhook_call, name=name))
        return http.empty_response()

    async def _issue_secret(self, request: web.Request, check: Callable[[StoreView, Stack], None]) -> web.Response:
        secret = webhook.generate_webhook_secret()

        def build(view: StoreView) -> tuple[Sequence[Change], WebhookSecretJson]:
            stack = require_followed_stack(view, request.match_info["name"])
            check(view, stack)
            updated = webhook.with_webhook_secret(stack, secret, self._context.vault)
            return [PutObject(updated)], {"URL": webhook.find_webhook_url(view, stack), "Secret": secret}

        return http.json_response(await self._context.transact(build))


def _read_stack_of_call(request: web.Request) -> str:
    """Raise Forbidden unless the daemon itself sent the request."""
    if FORWARDED_HEADER in request.headers:
        raise Forbidden("only the node's daemon can use this endpoint")
    return request.query.get("stack", "")
