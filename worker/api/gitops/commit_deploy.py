"""Checks out a followed repository, and runs the client's deploy code on it in a sandboxed child process."""

from __future__ import annotations

import asyncio
from asyncio.subprocess import Process
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import msgspec

from common.api.parse import parse_base64_json_header
from common.errors import ShoalError
from common.host.child_process import kill_process, start_job_process
from common.limits import MAX_COMPOSE_READER_MEMORY
from common.model import SECOND
from common.protocol.checkout_job import CheckoutJob
from common.protocol.gitops_api import BuildEvent, DeployCommitRequest
from common.text.commits import format_commit
from worker.api.gitops.sandbox_socket import SandboxSocket
from worker.api.projects.repository import Checkout, check_out_repository, poll_repository
from worker.builder.builder import LocalImageBuilder
from worker.host import host


@dataclass(frozen=True)
class CommitDeploy:
    """Runs one attempt in the empty `directory`, and passes its `BuildEvent` lines to `write`."""

    builder: LocalImageBuilder
    socket: SandboxSocket
    request: DeployCommitRequest
    directory: Path
    write: Callable[[bytes], Awaitable[None]]

    async def run(self) -> None:
        timeout = self.request.repository.follow.timeout / SECOND
        process = await start_job_process("shoal.checkout_deploy", {})  # it starts while git fetches
        try:
            async with asyncio.timeout(timeout):
                if self.request.finds_name:
                    self._repository.mkdir()
                    if self.request.finds_variables:  # unlike a fetch, a poll recognizes a missing branch
                        await poll_repository(self.request.repository, self._repository)
                    await self._deploy(process, await self._check_out())
                else:
                    await self._deploy_with_kept_checkout(process)
        except TimeoutError:
            remedy = "speed it up, or raise `shoal stack follow --timeout`"
            await self._send(BuildEvent(error=f"the build timed out after {timeout:g} seconds: {remedy}"))
        except ShoalError as error:
            await self._send(BuildEvent(error=error.message, error_field=error.field))
        finally:
            kill_process(process)  # its closed connection cancels a running build
            await process.communicate(b"")

    @property
    def _repository(self) -> Path:
        return self.directory / "repository"

    async def _deploy_with_kept_checkout(self, process: Process) -> None:
        """Borrow the previous checkout from the build cache. An interrupted attempt never returns it."""
        repository = self.request.repository
        async with self.builder.persistent_workspace(
            f"checkout of {repository.follow.url} for {repository.stack}"
        ) as cache:
            kept = cache / "repository"
            kept.mkdir(exist_ok=True)
            kept.rename(self._repository)
            if await self._deploy(process, await self._check_out()):
                self._repository.rename(kept)

    async def _check_out(self) -> Checkout:
        requested = self.request.rebuild.commit if self.request.rebuild else ""
        async with self.builder.guard_resources():
            checkout = await check_out_repository(self.request.repository, self._repository, requested)
        commit = format_commit(checkout.source.commit, checkout.source.subject)
        await self._send(BuildEvent(source=checkout.source, author=checkout.author))
        await self._send(BuildEvent(log=f"Checked out {commit} on {host.hostname()}\n"))
        return checkout

    async def _deploy(self, process: Process, checkout: Checkout) -> bool:
        """Run the job, and return whether its checkout is worth keeping."""
        keeps_checkout = False
        assert process.stdin is not None
        assert process.stdout is not None
        with self.socket.admit(process.pid, self.request.caller):
            process.stdin.write(msgspec.json.encode(self._create_job(checkout)))
            process.stdin.close()
            async for line in process.stdout:
                if line.endswith(b"\n"):
                    keeps_checkout |= msgspec.json.decode(line, type=BuildEvent).keeps_checkout
                    await self.write(line)

        if code := await process.wait():
            raise ShoalError(
                f"the deploy process exited with code {code}, possibly at its memory limit of "
                f"{MAX_COMPOSE_READER_MEMORY >> 20} MiB: see the daemon log of {host.hostname()}"
            )
        return keeps_checkout

    def _create_job(self, checkout: Checkout) -> CheckoutJob:
        follow = self.request.repository.follow
        return CheckoutJob(
            checkout=str(checkout.directory),
            sandbox=str(self.directory / "sandbox"),
            cache=str(self._repository / "cache"),
            socket=str(self.socket.path),
            stack=self.request.repository.stack,
            path=follow.path,
            explicit_path=follow.explicit_path,
            finds_name=self.request.finds_name,
            finds_files=self.request.finds_files,
            finds_variables=self.request.finds_variables,
            compose_files=self.request.compose_files,
            confirmed_commit=self.request.confirmed_commit,
            verifies_builds=self.request.verifies_builds,
            rebuild=msgspec.to_builtins(self.request.rebuild),
            attempt=self.request.attempt,
            source=msgspec.to_builtins(checkout.source),
            credentials=parse_base64_json_header(self.request.credentials, dict[str, dict[str, str]]),
        )

    async def _send(self, event: BuildEvent) -> None:
        await self.write(msgspec.json.encode(event) + b"\n")
