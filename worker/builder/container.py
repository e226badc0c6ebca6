"""Runs a RUN command as an OCI bundle, directly under the OCI runtime, with container isolation but no monitor.

The process does not outlive its build. Cancellation kills it, and after a crash the daemon kills leftovers at startup.
"""

from __future__ import annotations

import asyncio
import os
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from signal import SIGKILL
from typing import Any

import msgspec

from common.errors import ShoalError
from common.fs.durable import write_file_atomically
from common.host.oom import EXPENDABLE_OOM_SCORE_ADJUSTMENT
from common.ids import random_hex_id
from common.model.container import HostConfig, Resources
from common.settings import DaemonSettings
from worker.engine.bundle.limits import oci_resources
from worker.engine.bundle.mount_plan import system_mounts
from worker.engine.bundle.userns import apply_user_namespace
from worker.engine.spec.devices import oci_devices
from worker.engine.spec.namespaces import has_private_cgroupns
from worker.engine.spec.security import masked_paths, parse_security, read_only_paths
from worker.engine.spec.ulimits import oci_rlimits
from worker.engine.spec.validate import DEFAULT_SHM_SIZE
from worker.host.userns import UserNamespace
from worker.images.layout import remove_tree
from worker.runtime import apparmor, capabilities, seccomp
from worker.runtime.cgroups import Cgroup, cgroup_hierarchies
from worker.runtime.cleanup import signal_process
from worker.runtime.conmon import ConmonRuntime
from worker.runtime.devnull import open_private_devnull
from worker.runtime.process import chown_pipes
from worker.runtime.start_errors import translate_start_error
from worker.runtime.users import resolve_user

BUILD_ID_PREFIX = "build-"
_CHUNK_SIZE = 1 << 15
_KILL_ATTEMPTS, _KILL_RETRY_DELAY = 500, 0.01

OutputCallback = Callable[[int, bytes], None]


class RunStepCommand(msgspec.Struct, frozen=True, kw_only=True):
    """`user` is "name[:group]", `mounts` are in OCI format, and `network` is a namespace path, or None for the host network."""

    args: list[str]
    env: list[str]
    cwd: str
    user: str
    hostname: str
    host: HostConfig
    mounts: list[dict[str, Any]]
    network: str | None


class BuildCommandRunner:
    def __init__(self, settings: DaemonSettings, runtime: ConmonRuntime) -> None:
        self._settings = settings
        self._runtime = runtime
        self.users = UserNamespace(settings)
        self._bundles = settings.state / "builds"  # in memory, because a command's environment may hold secrets

    async def remove_leftover_containers(self) -> None:
        """Remove the containers that a previous daemon left behind."""
        self._bundles.mkdir(mode=0o700, exist_ok=True)
        ids = {path.name for path in self._runtime.oci.root.glob(f"{BUILD_ID_PREFIX}*")}
        for mount in cgroup_hierarchies().mount_points():
            group = mount / self._settings.cgroup_root.lstrip("/")
            ids |= {path.name for path in group.glob(f"{BUILD_ID_PREFIX}*")}
        for id in ids:
            await self._remove(id)
        if leftovers := list(self._bundles.iterdir()):
            await remove_tree(*leftovers)

    async def run(self, command: RunStepCommand, root: Path, output: OutputCallback) -> int:
        """Run the command in `root` and return its exit code. Cancellation removes the container. Raises CommandStartFailed."""
        id = BUILD_ID_PREFIX + random_hex_id()[:24]
        bundle = self._bundles / id
        bundle.mkdir(mode=0o700)
        users = self.users if self.users.ids is not None else None
        try:
            spec = await self._oci_spec(command, root, id)
            with apply_user_namespace(spec, bundle, self._settings, users):
                write_file_atomically(bundle / "config.json", msgspec.json.encode(spec), durable=False)
                async with self._runtime.oci.command_prefix_for_create() as program:
                    return await self._run(program, id, bundle, output)
        finally:
            await remove_tree(bundle)

    async def _run(self, program: Sequence[str], id: str, bundle: Path, output: OutputCallback) -> int:
        oci, log = self._runtime.oci, bundle / "log"
        with open_private_devnull() as devnull:
            process = await asyncio.create_subprocess_exec(
                *program, *oci.global_args, f"--log={log}", "run", "--bundle", str(bundle), id,
                stdin=devnull, stdout=PIPE, stderr=PIPE, start_new_session=True,
            )  # fmt: skip
        if self.users.ids is not None:
            chown_pipes(process.pid, self.users.ids)
        try:
            async with asyncio.TaskGroup() as group:
                for stream, reader in ((1, process.stdout), (2, process.stderr)):
                    group.create_task(_forward_output(reader, stream, output))
            code = await process.wait()
        except BaseException:
            await asyncio.shield(self._abort(id, process))
            raise
        if code and (message := _read_runtime_error(log)):
            raise translate_start_error(message)
        return code

    async def _abort(self, id: str, process: Process) -> None:
        """Kill the runtime. The container is removed before waiting, because it holds the runtime's pipes open."""
        with suppress(ProcessLookupError):
            os.killpg(process.pid, SIGKILL)
        await self._remove(id)
        await process.wait()

    async def _oci_spec(self, command: RunStepCommand, root: Path, id: str) -> dict[str, Any]:
        host, security = command.host, parse_security(command.host)
        identity = await asyncio.to_thread(resolve_user, root, command.user)
        granted = capabilities.resolve_capabilities((), (), privileged=False)
        sets = {"bounding": granted}
        if identity.uid == 0:
            sets |= {"permitted": granted, "effective": granted}
        nodes, rules = oci_devices(host)
        profile = await self._runtime.seccomp.resolve(_seccomp_profile(tuple(granted)))
        process: dict[str, Any] = {
            "terminal": False,
            "user": {"uid": identity.uid, "gid": identity.gid, "additionalGids": identity.additional_gids},
            "args": command.args,
            "env": _with_home(command.env, identity.home),
            "cwd": command.cwd,
            "capabilities": sets,
            "rlimits": oci_rlimits(host.ulimits),
            "noNewPrivileges": False,
            "oomScoreAdj": EXPENDABLE_OOM_SCORE_ADJUSTMENT,
        }
        if security.apparmor:
            await apparmor.ensure_apparmor_profile(security.apparmor)
            process["apparmorProfile"] = security.apparmor
        return {
            "ociVersion": "1.0.2",
            "process": process,
            "hostname": command.hostname,
            "root": {"path": str(root), "readonly": False},
            "mounts": [*system_mounts(host, None), *command.mounts],
            "annotations": profile.annotations,
            "linux": {
                "namespaces": _namespaces(command.network, self._settings),
                "cgroupsPath": f"{self._settings.cgroup_root}/{id}",
                "resources": {**oci_resources(host), "devices": rules},
                "devices": nodes,
                "maskedPaths": masked_paths(host, security),
                "readonlyPaths": read_only_paths(host, security),
                "sysctl": {} if command.network is None else _SYSCTLS,
                "rootfsPropagation": "rprivate",
                "seccomp": profile.linux,
            },
        }

    async def _remove(self, id: str) -> None:
        """Kill a container's processes and remove whatever is left of it."""
        cgroup = Cgroup(f"{self._settings.cgroup_root}/{id}")
        cgroup.kill_if_frozen()
        with suppress(ShoalError):  # corrupt runtime state; cleaned up manually below
            await self._runtime.oci.delete(id)
        for _ in range(_KILL_ATTEMPTS):
            for pid in cgroup.pids():
                signal_process(pid, SIGKILL)
            if cgroup.try_remove():
                break
            await asyncio.sleep(_KILL_RETRY_DELAY)
        self._runtime.oci.remove_state_dir(id)


_SYSCTLS = {"net.ipv4.ip_unprivileged_port_start": "0", "net.ipv4.ping_group_range": "0 2147483647"}


def _with_home(env: list[str], home: str) -> list[str]:
    return env if any(text.startswith("HOME=") for text in env) else [*env, f"HOME={home}"]


def _namespaces(network: str | None, settings: DaemonSettings) -> list[dict[str, str]]:
    namespaces = [{"type": kind} for kind in ("mount", "pid", "ipc", "uts")]
    if network is not None:
        namespaces.append({"type": "network", "path": network})
    return namespaces + (
        [{"type": "cgroup"}] if has_private_cgroupns(HostConfig(), settings.default_cgroupns_mode) else []
    )


@lru_cache(maxsize=4)
def _seccomp_profile(granted: tuple[str, ...]) -> dict[str, Any]:
    profile = seccomp.resolve_seccomp_profile(granted, None)
    assert profile is not None
    return profile


def _read_runtime_error(log: Path) -> str:
    try:
        return log.read_text(errors="replace").strip()
    except FileNotFoundError:
        return ""


async def _forward_output(reader: asyncio.StreamReader | None, stream: int, output: OutputCallback) -> None:
    assert reader is not None
    while data := await reader.read(_CHUNK_SIZE):
        output(stream, data)


def build_host_config(resources: Resources, shm_size: int) -> HostConfig:
    limits = {name: getattr(resources, name) for name in Resources.__struct_fields__}
    return HostConfig(**limits, shm_size=shm_size or DEFAULT_SHM_SIZE)
