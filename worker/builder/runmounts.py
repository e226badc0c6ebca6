"""Sets up the mounts of RUN --mount before the command and removes them afterward.

`cache_key_parts()` returns their contribution to the cache key, which never includes cache contents or secret values.
"""

from __future__ import annotations

import os
import stat
from contextlib import AsyncExitStack, ExitStack, suppress
from pathlib import Path
from typing import Any

import msgspec

from common.errors import InvalidArgument, NotFound
from common.notation.units import parse_bytes
from worker.builder.build_state import RunningStage
from worker.builder.copystep import copy_from_content_id, copy_from_context, open_copy_from_source
from worker.builder.dockerfile.flags import parse_run_mount
from worker.builder.dockerfile.instructions import DeferredRunMount, RunMount
from worker.builder.files.job_types import CopySourcesJob, DigestSourcesJob, SourcePattern
from worker.builder.reporter import BuildStepReporter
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


class PreparedRunMounts(msgspec.Struct):
    """A command's OCI `mounts` and extra `env` variables. `targets` lists the mount points as (path, is_directory)."""

    mounts: list[dict[str, Any]] = []
    targets: list[tuple[str, bool]] = []
    env: list[str] = []


class RunStepMounts:
    """The mounts of one RUN, with variables expanded."""

    def __init__(self, stage: RunningStage, mounts: tuple[RunMount, ...]) -> None:
        self._stage = stage
        self._mounts = [_expand_mount(stage, spec) for spec in mounts]

    async def cache_key_parts(self, reporter: BuildStepReporter) -> list[Any]:
        return [[msgspec.to_builtins(spec), await self._content_key(spec, reporter)] for spec in self._mounts]

    async def _content_key(self, spec: RunMount, reporter: BuildStepReporter) -> str:
        """Return a digest of the files that a mount starts with, or the origin's identity if a whole stage or image is mounted."""
        if spec.kind != "bind" and not spec.origin:
            return ""
        identity = await copy_from_content_id(self._stage, spec.origin, reporter)
        if not identity:
            return await self._digest(spec, reporter)
        if not spec.source.strip("/") and copy_from_context(self._stage, spec.origin) is None:
            return identity  # contexts use a digest instead, because their identity also changes with mtimes
        cache = self._stage.build.components.digests
        key = self._stage.build.cache_key("mounted", identity, spec.source, self._covers_directory(spec))
        if key not in cache:
            cache[key] = {"digest": await self._digest(spec, reporter)}
        return str(cache[key]["digest"])

    def _covers_directory(self, spec: RunMount) -> bool:
        """Return whether the mounted directory's own mode and owner are inputs. Clients do not send those of a context's root."""
        return bool(spec.source.strip("./"))

    async def _digest(self, spec: RunMount, reporter: BuildStepReporter) -> str:
        build = self._stage.build
        top = self._covers_directory(spec)
        async with open_copy_from_source(self._stage, spec.origin, reporter) as root:
            source: SourcePattern = {"root": str(root), "pattern": spec.source or "/", "literal": True}
            result = await build.helpers.run(DigestSourcesJob(do="digest", sources=[source], owners=True, top=top))
        return str(result["digest"])

    async def prepare(self, work_dir: Path, reporter: BuildStepReporter, stack: AsyncExitStack) -> PreparedRunMounts:
        """Set up all mounts until `stack` closes. `work_dir` is the step's private directory."""
        prepared = PreparedRunMounts()
        caches = await self._acquire_caches(work_dir, reporter, stack)
        stack.callback(unmount_subpaths, work_dir)
        for number, spec in enumerate(self._mounts):
            if spec.kind == "bind":
                await self._add_bind(spec, work_dir, number, reporter, stack, prepared)
            elif spec.kind == "cache":
                subpath = msgspec.structs.replace(spec, source="") if spec.origin else spec
                self._mount_subpath(subpath, caches[spec], work_dir, number, prepared, read_only=bool(spec.read_only))
            elif spec.kind == "tmpfs":
                _add_tmpfs(spec, prepared)
        await self._add_secrets(work_dir, stack, prepared)
        await self._add_ssh_agents(work_dir, stack, prepared)
        prepared.mounts.sort(key=lambda each: each["destination"])  # a parent would hide an earlier mount below it
        return prepared

    async def _add_bind(
        self,
        spec: RunMount,
        work_dir: Path,
        number: int,
        reporter: BuildStepReporter,
        stack: AsyncExitStack,
        prepared: PreparedRunMounts,
    ) -> None:
        build = self._stage.build
        root = await stack.enter_async_context(open_copy_from_source(self._stage, spec.origin, reporter))
        if spec.read_only is False:
            root = await stack.enter_async_context(build.components.overlays.writable_view(root))
        self._mount_subpath(spec, root, work_dir, number, prepared, read_only=spec.read_only is not False)

    async def _acquire_caches(
        self, work_dir: Path, reporter: BuildStepReporter, stack: AsyncExitStack
    ) -> dict[RunMount, Path]:
        """Return each cache mount's directory. Each cache is acquired once, and in sorted order, so locks cannot deadlock."""
        build = self._stage.build
        by_cache: dict[tuple[str, str], list[RunMount]] = {}
        for spec in self._mounts:
            if spec.kind == "cache":
                id = build.scope_cache_name(spec.id or spec.target)
                by_cache.setdefault((id, await self._cache_variant(spec, reporter)), []).append(spec)

        directories: dict[RunMount, Path] = {}
        for (id, variant), specs in sorted(by_cache.items()):
            if self._stage.no_cache and id not in build.used_cache_mounts:
                build.components.caches.discard_unused(id, work_dir)
            build.used_cache_mounts.add(id)

            strictest = next((spec for spec in specs if spec.sharing != "shared"), specs[0])
            directories |= dict.fromkeys(specs, await self._acquire_cache(id, variant, strictest, reporter, stack))
        return directories

    async def _cache_variant(self, spec: RunMount, reporter: BuildStepReporter) -> str:
        """As in BuildKit, another owner, mode or initial content selects another cache."""
        variant = await self._content_key(spec, reporter)
        if spec.uid or spec.gid or spec.mode:
            variant += f" {int(spec.uid or 0)}:{int(spec.gid or 0)} {int(spec.mode or '755', 8):o}"
        return variant

    async def _acquire_cache(
        self, id: str, variant: str, spec: RunMount, reporter: BuildStepReporter, stack: AsyncExitStack
    ) -> Path:
        build = self._stage.build
        owner = (int(spec.uid or 0), int(spec.gid or 0))
        acquisition = build.components.caches.acquire(
            id, spec.sharing, owner, int(spec.mode or "755", 8), variant=variant
        )
        root, is_new = await stack.enter_async_context(acquisition)
        if spec.origin:
            async with build.components.step_locks[str(root)]:  # other builds must not see it half filled
                if is_new:
                    await self._fill_cache(root, spec, reporter)
        return root

    async def _fill_cache(self, root: Path, spec: RunMount, reporter: BuildStepReporter) -> None:
        async with open_copy_from_source(self._stage, spec.origin, reporter) as seed:
            source: SourcePattern = {"root": str(seed), "pattern": spec.source or "/", "literal": True}
            await self._stage.build.helpers.run(
                CopySourcesJob(
                    do="copy",
                    sources=[source],
                    root=str(root),
                    target="/",
                    owner="",
                    mode="",
                    owners=True,
                    unpack=False,
                )
            )
            if not (spec.uid or spec.gid or spec.mode):
                _inherit_owner_and_mode(root, seed, spec.source)

    def _mount_subpath(
        self, spec: RunMount, root: Path, work_dir: Path, number: int, prepared: PreparedRunMounts, *, read_only: bool
    ) -> None:
        """Bind-mount the mount's source path, resolved within `root`."""
        root_fd = os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            fd = open_in_root(root_fd, spec.source.strip("/") or ".", os.O_PATH)
        except OSError as error:
            raise NotFound(f"failed to mount {spec.source!r} at {spec.target}: {error.strerror}") from None
        finally:
            os.close(root_fd)
        try:
            path, is_dir = bind_mount_fd(work_dir, number, fd), stat.S_ISDIR(os.fstat(fd).st_mode)
        finally:
            os.close(fd)
        prepared.mounts.append(_oci_bind_mount(str(path), spec.target, read_only=read_only))
        prepared.targets.append((spec.target, is_dir))

    async def _add_secrets(self, work_dir: Path, stack: AsyncExitStack, prepared: PreparedRunMounts) -> None:
        specs = [spec for spec in self._mounts if spec.kind == "secret"]
        if not specs:
            return
        secrets_dir = work_dir / "secrets"
        secrets_dir.mkdir(mode=0o700)
        mount("tmpfs", str(secrets_dir), "tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC, "mode=0700,size=16m")
        stack.callback(unmount, str(secrets_dir), MNT_DETACH | UMOUNT_NOFOLLOW)
        for number, spec in enumerate(specs):
            id = spec.id or os.path.basename(spec.target)
            value = await self._stage.build.client.get_secret(id)
            if value is not None:
                self._add_secret(spec, id, value, secrets_dir / str(number), prepared)
            elif spec.required:
                raise InvalidArgument(f"secret {id}: not found: pass --secret id={id},src=FILE")

    def _add_secret(self, spec: RunMount, id: str, value: bytes, path: Path, prepared: PreparedRunMounts) -> None:
        if spec.env is not None:
            if b"\0" in value:
                raise InvalidArgument(f"secret {id} contains a NUL byte and cannot be used as an environment variable")
            prepared.env.append(f"{spec.env or id}={value.decode('utf-8', 'surrogateescape')}")
            if not spec.target:
                return
        path.write_bytes(value)
        os.chown(path, int(spec.uid or 0), int(spec.gid or 0))
        path.chmod(int(spec.mode or "400", 8))
        target = spec.target or f"/run/secrets/{os.path.basename(id)}"
        prepared.mounts.append(_oci_bind_mount(str(path), target, read_only=True))
        prepared.targets.append((target, False))

    async def _add_ssh_agents(self, work_dir: Path, stack: AsyncExitStack, prepared: PreparedRunMounts) -> None:
        """Mount the SSH agent sockets. SSH_AUTH_SOCK names the first, even without an agent, unless the Dockerfile sets it."""
        client, specs = self._stage.build.client, [spec for spec in self._mounts if spec.kind == "ssh"]
        for number, spec in enumerate(specs):
            id, target = spec.id or "default", spec.target or f"/run/buildkit/ssh_agent.{number}"
            if not number and "SSH_AUTH_SOCK" not in self._stage.state.variables():
                prepared.env.append(f"SSH_AUTH_SOCK={target}")
            if await client.has_ssh_agent(id):
                path, owner = work_dir / f"agent-{number}", (int(spec.uid or 0), int(spec.gid or 0))
                await stack.enter_async_context(serve_ssh_agent(client, id, path, owner, int(spec.mode or "600", 8)))
                prepared.mounts.append(_oci_bind_mount(str(path), target, read_only=True))
                prepared.targets.append((target, False))
            elif spec.required:
                raise InvalidArgument(f"no SSH agent {id!r} is forwarded from the client: pass --ssh {id}")


def _inherit_owner_and_mode(cache: Path, seed: Path, source: str) -> None:
    """Give a new cache the owner and mode of the directory that it was filled from."""
    with ExitStack() as stack:
        root_fd = os.open(seed, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        stack.callback(os.close, root_fd)
        fd = open_in_root(root_fd, source.strip("/") or ".", os.O_PATH)
        stack.callback(os.close, fd)
        status = os.fstat(fd)
    if stat.S_ISDIR(status.st_mode):
        os.chown(cache, status.st_uid, status.st_gid)
        cache.chmod(stat.S_IMODE(status.st_mode))


def _add_tmpfs(spec: RunMount, prepared: PreparedRunMounts) -> None:
    size = [f"size={_tmpfs_size(spec.size)}"] if spec.size else []
    options = ["nosuid", "nodev", "ro" if spec.read_only else "rw", "mode=1777", *size]
    prepared.mounts.append({"destination": spec.target, "type": "tmpfs", "source": "tmpfs", "options": options})
    prepared.targets.append((spec.target, True))


def _tmpfs_size(text: str) -> int:
    with suppress(ValueError):
        if (size := parse_bytes(text)) >= 0:
            return size
    raise InvalidArgument(f"invalid value for size: {text!r}: use a number of bytes or a size such as 64m")


def _expand_mount(stage: RunningStage, spec: RunMount) -> RunMount:
    state = stage.state
    if isinstance(spec, DeferredRunMount):
        spec = parse_run_mount(spec.text, state.expand)
    if spec.env:
        spec = msgspec.structs.replace(spec, env=state.expand(spec.env))
    texts = {name: state.expand(getattr(spec, name)) for name in ("source", "id", "mode", "uid", "gid", "size")}
    has_default = spec.kind in ("secret", "ssh")  # these kinds have a default target
    target = "" if has_default and not spec.target else state.resolve_path(state.expand(spec.target)).rstrip("/")
    if not target and not has_default:
        raise InvalidArgument(f"invalid mount target {spec.target or '/'!r}: cannot mount over the root directory")
    for name in ("uid", "gid"):
        if texts[name] and not texts[name].isdigit():
            raise InvalidArgument(f"invalid value for {name}: {texts[name]!r} is not a number")
    if set(texts["mode"]) - set("01234567"):
        raise InvalidArgument(f"invalid value for mode: {texts['mode']!r} is not octal")
    return msgspec.structs.replace(spec, target=target, **texts)


def _oci_bind_mount(source: str, target: str, *, read_only: bool) -> dict[str, Any]:
    options = ["rbind", "rprivate", "ro" if read_only else "rw"]
    return {"destination": target, "type": "bind", "source": source, "options": options}
