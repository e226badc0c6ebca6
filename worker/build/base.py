"""The builder's boundary: what a build is asked for, what it asks its client for, and what it tells while it goes on.

Both frontends (the classic POST /build and BuildKit's) stand on this. Nothing here knows HTTP.
"""

from __future__ import annotations

from asyncio import StreamReader, StreamWriter
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import msgspec

from common.errors import ShoalError
from common.model.container import Resources
from worker.distribution.credentials import ANONYMOUS, Credentials

if TYPE_CHECKING:
    from worker.build.helpers import HelperPool
    from worker.build.leftovers import IntermediateContainers


class BuildFailed(ShoalError):
    """A command of the Dockerfile failed. `exit_code` as a shell gives it."""

    code, status = "build_failed", 500

    def __init__(self, message: str, exit_code: int) -> None:
        super().__init__(message)
        self.exit_code = exit_code


class BuildContext(msgspec.Struct, frozen=True, kw_only=True):
    """A folder that COPY, ADD and `--mount=type=bind` may read; symbolic links in it lead nowhere outside.

    It stays its maker's and must not change while a build reads it: take it from `Builder.workspace()`. `ignore`: the lines of a
    .dockerignore, to be applied here; None where the client has applied its own. `identity`: the same in two builds only where the
    files are; empty where nobody knows. `fill`: to be awaited before the folder is read, which may be empty until then.
    `whole`: gives all of it, where this one has only what the Dockerfile itself reads (reach.py).
    """

    folder: Path
    ignore: tuple[str, ...] | None = None
    identity: str = ""
    fill: Callable[[], Awaitable[None]] | None = None
    whole: Callable[[], Awaitable[BuildContext]] | None = None


class BuildRequest(msgspec.Struct, frozen=True, kw_only=True):
    """One build. `dockerfile` is its text; `dockerfile_name` names it in messages.

    `args`: None takes the Dockerfile's default. `contexts`: further ones by name (`--build-context`), a folder or the reference of an
    image. `no_cache_filter`: names of stages that are built anew. `network`: default, none, host or the name of a network.
    `resources`: limits of each RUN; `shm_size` in bytes. `squash`: all that is added to the base image is one layer.
    `cache_from`: references of images whose layers may be used; with `cache_from_only` what is not of them is built anew.
    `every_stage`: all stages up to the target are built and become images, as with Docker's classic builder.
    """

    dockerfile: str
    dockerfile_name: str = "Dockerfile"
    target: str = ""
    args: dict[str, str | None] = {}
    labels: dict[str, str] = {}
    tags: tuple[str, ...] = ()
    platform: str = ""
    no_cache: bool = False
    no_cache_filter: tuple[str, ...] = ()
    pull: bool = False
    network: str = "default"
    cache_from: tuple[str, ...] = ()
    cache_from_only: bool = False
    extra_hosts: tuple[str, ...] = ()  # "name:address"
    resources: Resources = Resources()
    shm_size: int = 0
    squash: bool = False
    every_stage: bool = False
    contexts: Mapping[str, BuildContext | str] = {}


class BuildClient(Protocol):
    """Who wants the build, for what only the client has."""

    async def get_secret(self, id: str) -> bytes | None:
        """None where the client has no such secret. Never kept: neither in a layer nor in the cache nor in a log."""

    async def get_credentials(self, registry: str) -> Credentials:
        """For pulling from a registry (its domain); NOBODY without."""

    async def has_ssh_agent(self, id: str) -> bool:
        """Whether the client offers an SSH agent, or keys, by this id."""

    async def forward_ssh_agent(self, id: str, reader: StreamReader, writer: StreamWriter) -> None:
        """Carry bytes between a connection and the client's agent until one of them ends."""


class StaticBuildClient:
    """A client that has said all beforehand."""

    def __init__(self, secrets: Mapping[str, bytes] | None = None, accounts: Mapping[str, Credentials] | None = None):
        self._secrets = secrets or {}
        self._credentials = accounts or {}

    async def get_secret(self, id: str) -> bytes | None:
        return self._secrets.get(id)

    async def get_credentials(self, registry: str) -> Credentials:
        return self._credentials.get(registry, ANONYMOUS)

    async def has_ssh_agent(self, id: str) -> bool:
        return False

    async def forward_ssh_agent(self, id: str, reader: StreamReader, writer: StreamWriter) -> None:
        raise NotImplementedError("who has no agent is not asked for one")


class BuildStep(msgspec.Struct, frozen=True, kw_only=True):
    """One instruction of a needed stage, or another piece of work with a name of its own (number 0: "exporting to image").

    `id`: "sha256:…", unique in the build, the same for the same step of the next build. `inputs`: ids of the steps it waits for.
    `number` counts through all needed stages from 1, `stage_number` through its own; `stage` is the stage's name, or "stage-0";
    empty where there is only one. `text` is the instruction as it was written, on one line.
    """

    id: str
    text: str
    inputs: tuple[str, ...] = ()
    number: int = 0
    total: int = 0
    stage: str = ""
    stage_number: int = 0
    stage_total: int = 0
    runs: bool = False  # a container: RUN
    line: int = 0  # of the Dockerfile, from 1; 0 for what has no line in it


class Planned(msgspec.Struct, frozen=True, tag=True):
    """First of all events: every step there will be, in the Dockerfile's order."""

    steps: tuple[BuildStep, ...]


class Started(msgspec.Struct, frozen=True, tag=True):
    step: BuildStep
    at: datetime


class Cached(msgspec.Struct, frozen=True, tag=True):
    """The step's result was there already; Done follows."""

    step: BuildStep


class Log(msgspec.Struct, frozen=True, tag=True):
    """Output of a step, as it came (pieces of lines): `stream` 1 standard output, 2 standard error."""

    step: BuildStep
    stream: int
    data: bytes


class Transfer(msgspec.Struct, frozen=True, tag=True):
    """How far a part of a step is (a layer of a pull, a download): bytes; `total` 0 where it is not known."""

    step: BuildStep
    name: str
    status: str
    current: int = 0
    total: int = 0
    message: dict[str, object] = {}  # Docker's own progress message, where there is one


class Done(msgspec.Struct, frozen=True, tag=True):
    """`result`: 12 hex digits that name what the step made, for people to see."""

    step: BuildStep
    at: datetime
    result: str = ""


class Kept(msgspec.Struct, frozen=True, tag=True):
    """The stage that ended with this step, which is not the target's, is the image `id` now; "" where it failed, and nothing needs it."""

    step: BuildStep
    id: str


class Failed(msgspec.Struct, frozen=True, tag=True):
    """The step that failed the build; `Builder.build` raises the same. `code`: a command's exit code, elsewise 0."""

    step: BuildStep
    at: datetime
    message: str
    code: int = 0


class Warned(msgspec.Struct, frozen=True, tag=True):
    """What is odd about the Dockerfile; `line` from 1, 0 where none is meant."""

    message: str
    line: int = 0


BuildEvent = Planned | Started | Cached | Log | Transfer | Done | Kept | Failed | Warned


class ProgressCallback(Protocol):
    """Who watches a build. Events of steps that run side by side are mixed; those of one step come in order.

    It must not wait: what a slow reader cannot take is queued by the one who reads (and bounded there).
    """

    def __call__(self, event: BuildEvent) -> None: ...


class Builder(Protocol):
    def mount_image(self, image: str) -> AbstractAsyncContextManager[Path]:
        """The root file system of an image, to be read while the block lasts. Raises NotFound."""

    def workspace(self) -> AbstractAsyncContextManager[Path]:
        """A new, empty folder of this build alone, for a context; gone with all in it when the block ends, also after a crash."""

    def persistent_workspace(self, name: str) -> AbstractAsyncContextManager[Path]:
        """The same, but with what an earlier build has left in it by this name; others may use it when the block ends."""

    def helper_pool(self) -> HelperPool:
        """Processes for a build's file work, to be entered: one is warm where a build was here a moment ago."""

    async def build(
        self,
        request: BuildRequest,
        context: BuildContext | None,
        progress: ProgressCallback,
        client: BuildClient | None = None,
        helpers: HelperPool | None = None,
        leftovers: IntermediateContainers | None = None,
    ) -> str:
        """Build and tag; return the image's id. Cancelling it leaves nothing but what the cache may use.

        `helpers`: where the caller has some at work already. `leftovers`: who makes containers of commands that have run.

        Raises ShoalError: InvalidArgument with the Dockerfile's line, NotFound (base image, file), BuildFailed for a command that failed.
        """
