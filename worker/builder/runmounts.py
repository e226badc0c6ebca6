"""Sets up the mounts of RUN --mount before the command and removes them afterward.

`cache_key_parts()` returns their contribution to the cache key, which never includes cache contents or secret values.
"""

from __future__ import annotations

import os
import re
import stat
from contextlib import AsyncExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from common.errors import InvalidArgument, NotFound
from worker.builder.build_state import cache_key
from worker.builder.copystep import open_origin, origin_context, origin_identity
from worker.builder.dockerfile.instructions import RunMount
from worker.builder.reporter import StepReporter
from worker.builder.sshmount import serve_ssh_agent
from worker.engine.bundle.bundle_mounts import bind_mount_fd, unmount_subpaths
from worker.runtime.syscalls import (
    MNT_DETACH,
    MS_NODEV,
    MS_NOEXEC,
    MS_NOSUID,
    UMOUNT_NOFOLLOW,
    mount,
    open_in_root,
    unmount,
)

if TYPE_CHECKING:
    from worker.builder.stage import StageRunner


class PreparedMounts(msgspec.Struct):
    """The OCI `mounts` of a command, their mount points as (path, is_directory) in `targets`, and extra `env` variables."""

    mounts: list[dict[str, Any]] = []
    targets: list[tuple[str, bool]] = []
    env: list[str] = []


class RunMounts:
    """The mounts of one RUN, with variables expanded."""

    def __init__(self, stage: StageRunner, mounts: tuple[RunMount, ...]) -> None:
        self._stage = stage
        self._mounts = [_expand_mount(stage, one) for one in mounts]

    async def cache_key_parts(self, running: StepReporter) -> list[Any]:
        return [[msgspec.to_builtins(one), await self._content_key(one, running)] for one in self._mounts]

    async def _content_key(self, one: RunMount, running: StepReporter) -> str:
        """Return a digest of a bind mount's content, or the origin's identity if a whole stage or image is mounted."""
        if one.kind != "bind":
            return ""
        identity = await origin_identity(self._stage, one.origin, running)
        if not identity:
            return await self._digest(one, running)
        if not one.source.strip("/") and origin_context(self._stage, one.origin) is None:
            return identity  # not for a context, whose identity also changes with mtimes
        known, key = self._stage.build.tools.digests, cache_key("mounted", identity, one.source)
        if key not in known:
            known[key] = {"digest": await self._digest(one, running)}
        return str(known[key]["digest"])

    async def _digest(self, one: RunMount, running: StepReporter) -> str:
        build = self._stage.build
        async with open_origin(self._stage, one.origin, running) as folder:
            source = {"root": str(folder), "pattern": one.source or "/"}
            found = await build.helpers.run("digest", sources=[source], owners=True)
        return str(found["digest"])

    async def prepare(self, folder: Path, running: StepReporter, stack: AsyncExitStack) -> PreparedMounts:
        """Set up all mounts until `stack` closes. `folder` is the step's private directory."""
        ready = PreparedMounts()
        stack.callback(unmount_subpaths, folder)
        for number, one in enumerate(self._mounts):
            if one.kind == "bind":
                await self._add_bind(one, folder, number, running, stack, ready)
            elif one.kind == "cache":
                await self._add_cache(one, folder, number, running, stack, ready)
            elif one.kind == "tmpfs":
                _add_tmpfs(one, ready)
        await self._add_secrets(folder, stack, ready)
        await self._add_ssh_agents(folder, stack, ready)
        return ready

    async def _add_bind(
        self,
        one: RunMount,
        folder: Path,
        number: int,
        running: StepReporter,
        stack: AsyncExitStack,
        ready: PreparedMounts,
    ) -> None:
        build = self._stage.build
        root = await stack.enter_async_context(open_origin(self._stage, one.origin, running))
        if one.read_only is False:
            root = await stack.enter_async_context(build.tools.bench.writable_view(root))
        self._mount_subpath(one, root, folder, number, ready, read_only=one.read_only is not False)

    async def _add_cache(
        self,
        one: RunMount,
        folder: Path,
        number: int,
        running: StepReporter,
        stack: AsyncExitStack,
        ready: PreparedMounts,
    ) -> None:
        build, owner = self._stage.build, (int(one.uid or 0), int(one.gid or 0))
        caches = build.tools.caches
        taken = caches.acquire(one.id or one.target, one.sharing, owner, int(one.mode or "755", 8))
        root, new = await stack.enter_async_context(taken)
        if new and one.origin:
            async with open_origin(self._stage, one.origin, running) as start:
                source = {"root": str(start), "pattern": one.source or "/"}
                await build.helpers.run(
                    "copy", sources=[source], root=str(root), target="/", owner="", mode="", owners=True, unpack=False
                )
        inside = one if not one.origin else msgspec.structs.replace(one, source="")
        self._mount_subpath(inside, root, folder, number, ready, read_only=bool(one.read_only))

    def _mount_subpath(
        self, one: RunMount, root: Path, folder: Path, number: int, ready: PreparedMounts, *, read_only: bool
    ) -> None:
        """Bind-mount the mount's source path, resolved within `root`."""
        top = os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            part = open_in_root(top, one.source.strip("/") or ".", os.O_PATH)
        except OSError as error:
            raise NotFound(f"failed to mount {one.source!r} at {one.target}: {error.strerror}") from None
        finally:
            os.close(top)
        try:
            path, is_folder = bind_mount_fd(folder, number, part), stat.S_ISDIR(os.fstat(part).st_mode)
        finally:
            os.close(part)
        ready.mounts.append(_oci_bind_mount(str(path), one.target, read_only=read_only))
        ready.targets.append((one.target, is_folder))

    async def _add_secrets(self, folder: Path, stack: AsyncExitStack, ready: PreparedMounts) -> None:
        wanted = [one for one in self._mounts if one.kind == "secret"]
        if not wanted:
            return
        place = folder / "secrets"
        place.mkdir(mode=0o700)
        mount("tmpfs", str(place), "tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC, "mode=0700,size=16m")
        stack.callback(unmount, str(place), MNT_DETACH | UMOUNT_NOFOLLOW)
        for number, one in enumerate(wanted):
            id = one.id or os.path.basename(one.target)
            value = await self._stage.build.client.get_secret(id)
            if value is not None:
                self._add_secret(one, id, value, place / str(number), ready)
            elif one.required:
                raise InvalidArgument(f"secret {id}: not found: give it to the build with --secret id={id},src=FILE")

    def _add_secret(self, one: RunMount, id: str, value: bytes, path: Path, ready: PreparedMounts) -> None:
        if one.env is not None:
            if b"\0" in value:
                raise InvalidArgument(f"secret {id}: it holds a NUL byte, which no environment variable can hold")
            ready.env.append(f"{one.env or id}={value.decode('utf-8', 'surrogateescape')}")
            if not one.target:
                return
        path.write_bytes(value)
        os.chown(path, int(one.uid or 0), int(one.gid or 0))
        path.chmod(int(one.mode or "400", 8))
        target = one.target or f"/run/secrets/{os.path.basename(id)}"
        ready.mounts.append(_oci_bind_mount(str(path), target, read_only=True))
        ready.targets.append((target, False))

    async def _add_ssh_agents(self, folder: Path, stack: AsyncExitStack, ready: PreparedMounts) -> None:
        """Mount the SSH agent sockets. SSH_AUTH_SOCK points to the first, unless the Dockerfile sets it."""
        client, wanted = self._stage.build.client, [one for one in self._mounts if one.kind == "ssh"]
        for number, one in enumerate(wanted):
            id, target = one.id or "default", one.target or f"/run/buildkit/ssh_agent.{number}"
            if await client.has_ssh_agent(id):
                path, owner = folder / f"agent-{number}", (int(one.uid or 0), int(one.gid or 0))
                await stack.enter_async_context(serve_ssh_agent(client, id, path, owner, int(one.mode or "600", 8)))
                ready.mounts.append(_oci_bind_mount(str(path), target, read_only=True))
                ready.targets.append((target, False))
                if not number and "SSH_AUTH_SOCK" not in self._stage.state.variables():
                    ready.env.append(f"SSH_AUTH_SOCK={target}")
            elif one.required:
                raise InvalidArgument(f"the client offers no SSH agent {id!r}: give it to the build with --ssh {id}")


def _add_tmpfs(one: RunMount, ready: PreparedMounts) -> None:
    if one.size and not re.fullmatch(r"\d+[kmgKMG]?[bB]?", one.size):
        raise InvalidArgument(f"invalid value for size: {one.size!r}: write it as 64m or in bytes")
    size = [f"size={one.size.rstrip('bB')}"] if one.size else []
    options = ["nosuid", "nodev", "noexec", "mode=1777", *size]
    ready.mounts.append({"destination": one.target, "type": "tmpfs", "source": "tmpfs", "options": options})
    ready.targets.append((one.target, True))


def _expand_mount(stage: StageRunner, one: RunMount) -> RunMount:
    state = stage.state
    texts = {name: state.expand(getattr(one, name)) for name in ("source", "id", "mode", "uid", "gid", "size")}
    has_own = one.kind in ("secret", "ssh")  # these kinds have a default target
    target = "" if has_own and not one.target else state.resolve_path(state.expand(one.target)).rstrip("/")
    if not target and not has_own:
        raise InvalidArgument(f"invalid mount target {one.target or '/'!r}: it is the root itself")
    for name in ("uid", "gid"):
        if texts[name] and not texts[name].isdigit():
            raise InvalidArgument(f"invalid value for {name}: {texts[name]!r} is no number")
    if set(texts["mode"]) - set("01234567"):
        raise InvalidArgument(f"invalid value for mode: {texts['mode']!r} is not octal")
    return msgspec.structs.replace(one, target=target, **texts)


def _oci_bind_mount(source: str, target: str, *, read_only: bool) -> dict[str, Any]:
    options = ["rbind", "rprivate", "ro" if read_only else "rw"]
    return {"destination": target, "type": "bind", "source": source, "options": options}
