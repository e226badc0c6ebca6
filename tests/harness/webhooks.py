"""Calls a stack's webhook as GitHub does."""

import hmac

from tests.harness.dashboard_domain import DomainClient

BODY = b'{"ref": "refs/heads/main"}'


def call_webhook(client: DomainClient, stack: str, secret: str, body: bytes = BODY) -> int:
    """Return the status of the response."""
    signature = hmac.digest(secret.encode(), body, "sha256").hex()
    headers = {"X-Hub-Signature-256": f"sha256={signature}"}
    return client.request("POST", f"/hooks/{stack}", body, headers=headers).status
