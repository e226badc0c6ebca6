"""GitOps sync: the leader polls each stack's git repository and deploys new commits as if a client had sent them.

The local daemon fetches and parses the repository (common/protocol/gitops_api.py). The deployed commit is recorded in the store, so a
new leader resumes from that commit. The polling schedule exists only in the leader's memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

import structlog
from msgspec.structs import replace

from common.aio.backoff import backoff_delay
from common.auth import caller
from common.auth.caller import Caller
from common.masking import mask_credentials
from common.model import SECOND, ClusterCredentials, GitOpsSource, Stack
from common.protocol.gitops_api import FetchGitProjectRequest, FetchGitProjectResponse
from manager.context import Context
from manager.controllers.runner import Controller
from manager.stacks.gitops import deploy_git_commit, git_repository_secret
from manager.stacks.translate import prepare_deployment
from manager.stacks.variables import read_stored_variables
from manager.state import audit
from manager.state.cluster_credentials import auth_headers_by_registry
from manager.state.pull_credentials import unseal_stack_credentials
from manager.store.base import ObjectChange, StoreView
from manager.store.retry import update_object

MAX_RETRY_DELAY = 600.0  # seconds; caps the backoff unless `every` is longer

FetchProject = Callable[[FetchGitProjectRequest], Awaitable[FetchGitProjectResponse]]
log = structlog.get_logger()


class GitOpsController(Controller):
    """Syncs each stack with its git repository. The keys are stack IDs."""

    name, kinds, max_concurrent = "gitops", (Stack,), 4

    def __init__(self, context: Context, fetch: FetchProject) -> None:
        self._context = context
        self._store = context.store
        self._fetch = fetch

    def start(self, view: StoreView) -> Iterable[str]:
        return [stack.id for stack in view.all(Stack) if stack.follow]

    def keys(self, change: ObjectChange) -> Iterable[str]:
        return (change.object.id,) if _source(change.before) != _source(change.after) else ()

    async def sync(self, key: str) -> float | None:
        stack = self._store.view().get(Stack, key)
        if stack is None or stack.follow is None:
            return None
        await self._deploy(stack, await self._fetch(self._build_fetch_request(stack)))
        await self._set_error(key, "")
        return stack.follow.every / SECOND

    async def record_failure(self, key: str, message: str) -> None:
        await self._set_error(key, message)

    def retry_delay(self, key: str, failures: int) -> float:
        source = _source(self._store.view().get(Stack, key))
        return backoff_delay(failures, source.every / SECOND, MAX_RETRY_DELAY) if source else 0.0

    def _build_fetch_request(self, stack: Stack) -> FetchGitProjectRequest:
        assert stack.follow is not None
        key = b""
        if stack.follow.secret:
            key = self._context.vault.unseal_secret(git_repository_secret(self._store.view(), stack.follow)).spec.data
        return FetchGitProjectRequest(
            stack=stack.spec.name,
            follow=stack.follow,
            key=key,
            variables=read_stored_variables(self._store.view(), stack.spec.name, self._context.vault),
            known_commit=stack.commit,
            known_hosts=stack.known_hosts,
            credentials=unseal_stack_credentials(self._context.vault, stack),
            cluster_credentials=auth_headers_by_registry(
                self._context.vault.unseal, [*self._store.view().all(ClusterCredentials)]
            ),
        )

    async def _deploy(self, stack: Stack, fetched: FetchGitProjectResponse) -> None:
        if fetched.deployment is None or stack.follow is None:
            return
        deployment = replace(fetched.deployment, author=stack.follow.url)
        prepared = await asyncio.to_thread(prepare_deployment, stack.spec.name, deployment)
        vault = self._context.vault
        caller.set_caller(Caller(mask_credentials(stack.follow.url), role="repository"))
        audit.set_audit_action(f"deploy commit {fetched.commit}")
        await self._context.transact(
            lambda view: (deploy_git_commit(view, stack, fetched, prepared, vault), None), leading=True, in_thread=True
        )
        log.info("deployed stack from repository", stack=stack.spec.name, commit=fetched.commit)

    async def _set_error(self, id: str, message: str) -> None:
        await update_object(
            self._store,
            Stack,
            id,
            lambda stack: replace(stack, sync_error=message if stack.follow else ""),
            leading=True,
        )


def _source(stack: object) -> GitOpsSource | None:
    return stack.follow if isinstance(stack, Stack) else None
