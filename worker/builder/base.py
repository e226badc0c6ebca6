"""Defines the builder's interface: build requests, callbacks to the client, and progress events.

Both frontends (the classic POST /build and BuildKit) use it. Nothing here depends on HTTP.
"""

from __future__ import annotations

from asyncio import StreamReader, StreamWriter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Protocol

import msgspec

from common.compose.images import BaseMode
from common.errors import InvalidArgument, ShoalError
from common.model import EPOCH
from common.model.container import Resources
from common.model.registry import BaseImage
from common.text.image_reference import ImageReference, parse_reference
from worker.images.distribution.credentials import ANONYMOUS, RegistryCredentials

if TYPE_CHECKING:
    from worker.builder.file_workers import HelperProcessPool
    from worker.builder.intermediate import IntermediateContainers


class BuildFailed(ShoalError):
    """A Dockerfile command failed. `exit_code` follows shell conventions."""

    code, status = "build_failed", 500

    def __init__(self, message: str, exit_code: int) -> None:
        super().__init__(message)
        self.exit_code = exit_code


class BuildContext(msgspec.Struct, frozen=True, kw_only=True):
    """A directory that COPY, ADD and `--mount=type=bind` can read. Symbolic links cannot escape it.

    The caller gets the directory from `ImageBuilder.workspace()`, owns it, and must not change it during a build.

    * `ignore`: .dockerignore lines to apply here, or None if the client has already applied them.
    * `identity`: equal in two builds only if the files are equal; empty if unknown.
    * `populate`: must be awaited before reading the directory, which may be empty until then.
    * `fetch_full`: fetches the full context. Set if `directory` has only the paths that the Dockerfile reads (context_paths.py).
    """

    directory: Path
    ignore: tuple[str, ...] | None = None
    identity: str = ""
    populate: Callable[[], Awaitable[None]] | None = None
    fetch_full: Callable[[], Awaitable[BuildContext]] | None = None


class BasePolicy(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """Selects the bases of a service's build. `images` are those of its last build, and `released_at` is when it got its image."""

    mode: BaseMode = BaseMode.CURRENT
    images: tuple[BaseImage, ...] = ()
    released_at: Annotated[datetime, msgspec.Meta(tz=True)] = EPOCH

    def find_image(self, reference: ImageReference) -> BaseImage | None:
        return next((image for image in self.images if image.name == str(reference)), None)


class BuildRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of one build. `dockerfile` is the text, and `dockerfile_name` is used in messages.

    * `args`: a value of None selects the Dockerfile's default.
    * `contexts`: named contexts (`--build-context`), each a directory or an image reference.
    * `no_cache_filter`: names of stages that bypass the cache.
    * `network`: default, none, host or a network name.
    * `resources`, `shm_size` (bytes): limits for each RUN.
    * `squash`: merge everything added to the base image into one layer.
    * `cache_from`: images whose layers may be reused.
    * `is_classic`: follow Docker's classic builder instead of BuildKit. Every stage up to the target becomes an image,
      `cache_from` replaces the local cache and can match by history, and several COPY sources need a destination with a slash.
    * `collectible`: the build is for a service, so its image and any base images that it pulls may be deleted later.
    * `base_policy`: set for a service's build, which then reports its bases (base_images.py).
    * `shared_stages`: the stack and the service under which other managers find the stages (stage_images.py).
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
    extra_hosts: tuple[str, ...] = ()  # "name:address"
    resources: Resources = Resources()
    shm_size: int = 0
    squash: bool = False
    is_classic: bool = False
    collectible: bool = False
    base_policy: BasePolicy | None = None
    shared_stages: tuple[str, str] | None = None
    contexts: Mapping[str, BuildContext | str] = {}

    def find_image_context(self, image: str) -> BuildContext | str | None:
        """Return the named context that replaces an image, however the two spell its name."""
        if image in self.contexts:
            return self.contexts[image]
        for name, context in self.contexts.items():
            with suppress(InvalidArgument):
                if parse_reference(name).with_default_tag() == parse_reference(image).with_default_tag():
                    return context
        return None


@dataclass(frozen=True)
class BuildConfinement:
    """Ties a build to `stack`. `check_repository` raises Forbidden if an image's repository belongs to another user's stack.

    Otherwise, it returns the owner or "". `preview_id` and `group_id` are set if the stack is a preview.
    """

    stack: str
    check_repository: Callable[[ImageReference], Awaitable[str]]
    preview_id: str = ""
    group_id: str = ""

    def scope_cache_name(self, name: str) -> str:
        """Return a cache key or cache mount ID that only this stack can produce, or only the previews of its group."""
        if self.group_id:
            return preview_cache_prefix(self.group_id) + name
        return self.scope_upload_name(name)

    def scope_upload_name(self, name: str) -> str:
        """Return a workspace name that no other stack can produce, because stack names contain no colon."""
        if self.preview_id:
            return preview_cache_prefix(self.preview_id) + name
        return f"stack {self.stack}: {name}"


# Takes a build's request and the sources of its contexts. The build runs within the returned context.
ConfineBuild = Callable[[BuildRequest, Iterable[str]], AbstractAsyncContextManager[BuildConfinement | None]]


def preview_cache_prefix(owner_id: str) -> str:
    """Return the prefix of a preview's workspaces, or of a group's cache keys and cache mounts. It is "" without an owner."""
    return f"preview {owner_id}: " if owner_id else ""


class BuildClient(Protocol):
    """Provides what only the client of a build has: secrets, registry credentials and SSH agents."""

    async def get_secret(self, id: str) -> bytes | None:
        """Return the secret, or None if the client does not have it. It is never stored in a layer, the cache or a log."""

    async def get_credentials(self, registry: str) -> RegistryCredentials:
        """Return the credentials for pulling from a registry domain, or anonymous ones."""

    def get_cluster_credentials(self, registry: str) -> RegistryCredentials:
        """Return the credentials to try next. Only the builds of commits have them, and only the daemon's pulls see them."""

    async def has_ssh_agent(self, id: str) -> bool:
        """Return whether the client offers an SSH agent or keys under this id."""

    async def forward_ssh_agent(self, id: str, reader: StreamReader, writer: StreamWriter) -> None:
        """Relay bytes between a connection and the client's SSH agent until either side closes."""


class StaticBuildClient:
    """A client whose secrets and credentials were all supplied up front."""

    def __init__(
        self, secrets: Mapping[str, bytes] | None = None, credentials: Mapping[str, RegistryCredentials] | None = None
    ):
        self._secrets = secrets or {}
        self._credentials = credentials or {}

    async def get_secret(self, id: str) -> bytes | None:
        return self._secrets.get(id)

    async def get_credentials(self, registry: str) -> RegistryCredentials:
        return self._credentials.get(registry, ANONYMOUS)

    def get_cluster_credentials(self, registry: str) -> RegistryCredentials:
        return ANONYMOUS

    async def has_ssh_agent(self, id: str) -> bool:
        return False

    async def forward_ssh_agent(self, id: str, reader: StreamReader, writer: StreamWriter) -> None:
        raise NotImplementedError("StaticBuildClient has no SSH agent to forward")


class BuildStep(msgspec.Struct, frozen=True, kw_only=True):
    """One instruction of a planned stage, or other named work such as "exporting to image" (`number` 0).

    `id` is a digest that is unique within the build and stable across builds. `inputs` are the ids of the steps it waits for.
    `number` counts from 1 across all planned stages, and `stage_number` within the step's own stage. `stage` is the stage's name,
    such as "stage-0" if it has none, and is empty in a single-stage build. `text` is the instruction as written, on one line.
    """

    id: str
    text: str
    inputs: tuple[str, ...] = ()
    number: int = 0
    total: int = 0
    stage: str = ""
    stage_number: int = 0
    stage_total: int = 0
    runs_container: bool = msgspec.field(name="runs", default=False)  # true for RUN
    line: int = 0  # 1-based Dockerfile line, or 0 if none


class BuildPlanned(msgspec.Struct, frozen=True, tag="Planned"):
    """The first event of a build, which lists all planned steps in Dockerfile order."""

    steps: tuple[BuildStep, ...]


class StepStarted(msgspec.Struct, frozen=True, tag="Started"):
    step: BuildStep
    at: datetime


class StepCached(msgspec.Struct, frozen=True, tag="Cached"):
    """The step's result was found in the cache. A StepCompleted event follows."""

    step: BuildStep


class StepOutput(msgspec.Struct, frozen=True, tag="Log"):
    """A chunk of a step's output, not split on lines. `stream` is 1 for stdout and 2 for stderr."""

    step: BuildStep
    stream: int
    data: bytes


class TransferProgress(msgspec.Struct, frozen=True, tag="Transfer"):
    """Reports the progress of a layer pull or a download, in bytes. `total` is 0 if unknown."""

    step: BuildStep
    name: str
    status: str
    current: int = 0
    total: int = 0
    message: dict[str, object] = {}  # the original Docker progress message, if any


class StepCompleted(msgspec.Struct, frozen=True, tag="Done"):
    """The step finished. `result` is a 12-digit hex id of its output, for display."""

    step: BuildStep
    at: datetime
    result: str = ""


class StageSaved(msgspec.Struct, frozen=True, tag="Kept"):
    """A stage other than the target ended with `step` and was saved as image `id`. `id` is empty if the stage failed."""

    step: BuildStep
    id: str


class StepFailed(msgspec.Struct, frozen=True, tag="Failed"):
    """The step failed, and the build raises the same error. `code` is the command's exit code, or 0 for other errors."""

    step: BuildStep
    at: datetime
    message: str
    code: int = 0


class BuildWarning(msgspec.Struct, frozen=True, tag="Warned"):
    """A warning about the Dockerfile. `line` is 1-based, or 0 if no line applies."""

    message: str
    line: int = 0


class BaseChosen(msgspec.Struct, frozen=True, tag="Base"):
    """A service's build uses this base. `newer_digest` is set if it is kept although its registry has another image."""

    image: BaseImage
    newer_digest: str


BuildEvent = (
    BuildPlanned
    | StepStarted
    | StepCached
    | StepOutput
    | TransferProgress
    | StepCompleted
    | StageSaved
    | StepFailed
    | BuildWarning
    | BaseChosen
)


class BuildProgressCallback(Protocol):
    """Receives build events. Events of concurrent steps are interleaved, but each step's events arrive in order.

    It must not block. The receiver is responsible for a bounded queue if its reader is slow.
    """

    def __call__(self, event: BuildEvent) -> None: ...


class ImageBuilder(Protocol):
    def mount_image(self, image: str) -> AbstractAsyncContextManager[Path]:
        """Mount an image's root file system for reading during the block. Raises NotFound."""

    def workspace(self) -> AbstractAsyncContextManager[Path]:
        """Provide an empty, private directory for a context. It is removed when the block exits, or after a crash."""

    def persistent_workspace(self, name: str) -> AbstractAsyncContextManager[Path]:
        """Provide exclusive use of a directory that keeps its contents across builds under this name."""

    def guard_resources(self) -> AbstractAsyncContextManager[None]:
        """Cancel the block before it exhausts the node's disk or memory. Raises NoSpace, Unavailable. `build` guards itself."""

    def helper_pool(self) -> HelperProcessPool:
        """Return a pool of helper processes, as an async context manager. It reuses a recent build's warm process."""

    async def build(
        self,
        request: BuildRequest,
        context: BuildContext | None,
        progress: BuildProgressCallback,
        client: BuildClient | None = None,
        helpers: HelperProcessPool | None = None,
        leftovers: IntermediateContainers | None = None,
        confinement: BuildConfinement | None = None,
    ) -> str:
        """Build and tag an image and return its id. A canceled build leaves only cache entries behind.
        `helpers` is a pool that the caller already uses. `leftovers` keeps the containers of RUN commands. `confinement`
        restricts the build of a deploy user. Raises ShoalError: Forbidden for what the confinement rejects,
        InvalidArgument with the Dockerfile line, NotFound for a base image or file, BuildFailed for a failed command.
        """
