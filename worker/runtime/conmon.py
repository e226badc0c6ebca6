"""Runs containers with conmon and an OCI runtime (crun by default).

A restarted daemon can rebuild all state from each container's bundle directory (worker/runtime/layout.py), monitor and cgroup.
"""

from __future__ import annotations

import asyncio
import signal as signals
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from common.errors import Conflict, NotFound, Unavailable
from common.settings import DaemonSettings
from worker.runtime.base import ContainerLaunchSpec, ExecSpec, ExitStatus, ResourceUsage
from worker.runtime.cgroup_stats import read_cgroup_stats, read_cgroup_usage
from worker.runtime.cgroups import Cgroup, cgroup_hierarchies, warm_up_cgroup_migration
from worker.runtime.cleanup import clean_up_container, signal_process
from worker.runtime.devnull import restore_devnull_owner
from worker.runtime.execs import ExecProcess, start_exec
from worker.runtime.inotify import Inotify
from worker.runtime.layout import OciBundleLayout
from worker.runtime.logs import ContainerLog, LogReadScheduler, RunIteratorFactory, follow_current_run_only
from worker.runtime.monitor import ConmonLauncher
from worker.runtime.oci import OciRuntime
from worker.runtime.process import wait_for_exit, wait_until_idle
from worker.runtime.rotation import LogRotator
from worker.runtime.seccomp_cache import SeccompCache
from worker.runtime.streams import ConmonAttachSocket

_ACCEPT_TIMEOUT = 10  # seconds that a stalled monitor can delay its container's start


class ConmonRuntime:
    """Runs a node's containers. Call `start_up()` first; `close()` leaves containers running."""

    def __init__(self, settings: DaemonSettings) -> None:
        self._settings = settings
        self.oci = OciRuntime(settings, settings.runtime)
        self.seccomp = SeccompCache(settings, self.oci)
        self.monitors = ConmonLauncher(settings)
        self._extra_runtimes: dict[str, OciRuntime] = {}  # non-default runtimes in use, by name
        self._inotify = Inotify()
        self._log_scheduler = LogReadScheduler()
        self._rotator = LogRotator(self._inotify)
        self._bundles: dict[str, OciBundleLayout] = {}
        self._warm_up_future: asyncio.Future[None] | None = None

    async def start_up(self) -> None:
        """Locate conmon and the OCI runtime. Raises Unavailable."""
        await self.oci.locate_binary()
        await self.seccomp.remove_leftover_containers()
        await self.monitors.locate_binary()
        restore_devnull_owner()
        self._inotify.open()
        self._rotator.start_up()

    async def close(self) -> None:
        """Release the daemon's resources and remove its parent cgroups if they are empty."""
        self._rotator.close()
        self._inotify.close()
        for runtime in (self.oci, *self._extra_runtimes.values()):
            runtime.close()
        for root in (self._settings.cgroup_root, self._settings.former_cgroup_root):
            Cgroup(root).remove_if_empty()

    def warm_up_cgroups(self) -> None:
        """Warm up cgroup v1 migration in the background, ahead of a `create` call."""
        if cgroup_hierarchies().version == 1 and (self._warm_up_future is None or self._warm_up_future.done()):
            self._warm_up_future = asyncio.get_running_loop().run_in_executor(None, warm_up_cgroup_migration)

    async def create(self, launch: ContainerLaunchSpec) -> int:
        """Create the container without starting it and return its pid. Nothing is left behind on failure."""
        layout = OciBundleLayout(launch.id, launch.bundle)
        layout.reset_for_next_run()
        layout.save_launch_spec(launch)
        self._bundles[launch.id] = layout
        try:
            log = self._rotator.prepare_log_path(launch)
            pid = await self.monitors.create(await self._oci_runtime_for(layout), launch, layout, log)
        except BaseException:
            await asyncio.shield(self.delete(launch.id, force=True))
            raise
        self._rotator.add(launch)
        return pid

    async def start(self, id: str) -> None:
        layout = self._layout(id)
        runtime = await self._oci_runtime_for(layout)
        await self._wait_until_clients_accepted(layout)
        await runtime.start(id, hooks=layout.has_hooks())

    async def _wait_until_clients_accepted(self, layout: OciBundleLayout) -> None:
        """Wait until the monitor has accepted all connections to its attach socket.

        conmon accepts one connection per iteration of its event loop, and does not acknowledge it. A client that is still in the
        backlog when the container starts misses the first output.
        """
        monitor = layout.monitor_pid()
        if monitor is None:
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(_ACCEPT_TIMEOUT):
                await wait_until_idle(monitor)

    async def is_started(self, id: str) -> bool:
        """Return whether the container is running or paused, as opposed to only created."""
        return await (await self._oci_runtime_for(self._layout(id))).is_started(id)

    async def wait(self, id: str) -> ExitStatus:
        """Wait for the container to exit, or return immediately if it already has. Any number of callers may wait."""
        layout = self._layout(id)
        if monitor := layout.monitor_pid():
            await wait_for_exit(monitor)
        return await self._collect_exit_status(layout)

    async def _collect_exit_status(self, layout: OciBundleLayout) -> ExitStatus:
        """Return the exit status after the monitor has exited. A process that outlived the monitor has no streams and is killed."""
        if layout.exit_status() is None:
            cgroup = self._cgroup(layout)
            cgroup.kill_if_frozen()
            pid = layout.pid()
            if pid and pid in cgroup.pids():
                with suppress(OSError):  # only the reason is lost
                    layout.monitor_lost_file.touch()
                signal_process(pid, signals.SIGKILL)
                await wait_for_exit(pid)
            with suppress(OSError):  # the monitor may have lacked space too, and the exit must be reported anyway
                layout.record_exit(128 + signals.SIGKILL)
        if not layout.oom_file.exists() and self._cgroup(layout).oom_kill_count():
            layout.oom_file.touch()
        return layout.exit_status() or ExitStatus(255, datetime.now(UTC))

    def on_oom(self, id: str, callback: Callable[[], None]) -> Callable[[], None]:
        """Call `callback` on the first OOM kill in the container. Return a function that cancels the subscription."""
        layout = self._layout(id)
        cgroup = self._cgroup(layout)

        def check_oom() -> None:
            if layout.oom_file.exists() or cgroup.oom_kill_count():
                layout.oom_file.touch()
                stop()
                callback()

        # On cgroup v2 the monitor misses some kills, but memory.events reports all of them.
        watched = (
            cgroup.controller_dir("memory") / "memory.events" if cgroup.hierarchies.version == 2 else layout.oom_dir
        )
        try:
            stop = self._inotify.watch(watched, check_oom)
        except FileNotFoundError:  # the container has already exited
            return lambda: None
        check_oom()
        return stop

    async def kill(self, id: str, signal: int, *, all: bool = False) -> None:
        """Signal the container's main process, or all its processes. Raises Conflict if it is not running."""
        layout = self._layout(id)
        cgroup = self._cgroup(layout)
        pid = layout.pid()
        pids = cgroup.pids()
        if pid is None or pid not in pids:
            raise Conflict(f"container {id} is not running", ("container", id))
        for target in pids if all else (pid,):
            signal_process(target, signal)
        if signal == signals.SIGKILL:
            cgroup.kill_if_frozen()

    async def update(self, id: str, resources: Mapping[str, Any]) -> None:
        """Change the limits of a running container. `resources` is OCI's linux.resources."""
        cpu = resources.get("cpu", {})
        if cpu.get("quota") == -1:  # crun cannot write -1 on cgroup v1, and ignores it on v2
            self.cgroup(id).remove_cpu_quota()
            resources = {**resources, "cpu": {name: value for name, value in cpu.items() if name != "quota"}}
        if resources.get("pids", {}).get("limit") == -1:  # crun cannot write "max" on either version
            self.cgroup(id).set_process_limit(None)
            resources = {name: value for name, value in resources.items() if name != "pids"}
        await (await self._oci_runtime_for(self._layout(id))).update(id, resources)

    async def delete(self, id: str, *, force: bool = False) -> None:
        """Remove the container's runtime state, runtime files and cgroup. Idempotent."""
        layout = self._bundles.get(id)
        if layout is None:
            await self.oci.delete(id)
            return
        if not force and layout.exit_status() is None and layout.monitor_pid() is not None:
            raise Conflict(f"container {id} is running: stop it first, or use force", ("container", id))
        self._rotator.remove(id)
        await self._remove(layout)
        self._bundles.pop(id, None)

    async def attach(self, id: str) -> ConmonAttachSocket:
        return await ConmonAttachSocket.connect(self._layout(id).attach_socket)

    def resize(self, id: str, height: int, width: int) -> None:
        self._layout(id).resize_terminal(height, width)

    async def exec(self, id: str, spec: ExecSpec) -> ExecProcess:
        layout = self._layout(id)
        return await start_exec(self.monitors, await self._oci_runtime_for(layout), layout, self._cgroup(layout), spec)

    async def recover(self, id: str, bundle: Path) -> int | ExitStatus | None:
        """Recover a container after a daemon restart. Return its pid if it is running, its ExitStatus if it exited, or None if unknown."""
        layout = OciBundleLayout(id, bundle)
        if not layout.launch_file.exists():
            layout.launch_temp_file.unlink(missing_ok=True)
            return None
        if layout.pid() is None and layout.exit_status() is None:  # the daemon died while creating the container
            await self._remove(layout)
            return None
        self._bundles[id] = layout
        self._rotator.add(layout.load_launch_spec())
        if (pid := layout.pid()) is None or layout.monitor_pid() is None:
            self._rotator.remove(id)
            return await self._collect_exit_status(layout)
        return pid

    def log(self, id: str, path: Path, runs: RunIteratorFactory = follow_current_run_only) -> ContainerLog:
        """Return a container's log, even if the runtime does not know the container.

        The log can be followed only while the container is running. Following stops after the last run that `runs` yields.
        """
        return ContainerLog(path, self._inotify, self._log_scheduler, lambda: self._bundles.get(id), runs)

    async def stats(self, id: str) -> dict[str, Any]:
        """Return cpu_stats, memory_stats, blkio_stats and pids_stats in Docker's format, without network counters."""
        return read_cgroup_stats(self.cgroup(id))

    async def resource_usage(self, id: str) -> ResourceUsage:
        """Return the basic usage counters. This is much cheaper than `stats`, so it suits polling all containers."""
        return read_cgroup_usage(self.cgroup(id))

    def cgroup(self, id: str) -> Cgroup:
        """Return the container's cgroup, which exists until `delete`. Raises NotFound."""
        return self._cgroup(self._layout(id))

    async def pids(self, id: str) -> Sequence[int]:
        return self.cgroup(id).pids()

    async def _remove(self, layout: OciBundleLayout) -> None:
        try:
            runtime = await self._oci_runtime_for(layout)
        except Unavailable:
            runtime = self.oci  # the cleanup removes whatever this runtime cannot
        await clean_up_container(runtime, layout, self._cgroup(layout))

    async def _oci_runtime_for(self, layout: OciBundleLayout) -> OciRuntime:
        """Return the OCI runtime that created the container. Raises Unavailable if it is no longer installed."""
        name = layout.runtime_name()
        if name in ("", self.oci.name):
            return self.oci
        if name not in self._extra_runtimes:
            runtime = OciRuntime(self._settings, name)
            await runtime.locate_binary()
            self._extra_runtimes[name] = runtime
        return self._extra_runtimes[name]

    def _cgroup(self, layout: OciBundleLayout) -> Cgroup:
        return Cgroup(layout.cgroup_path() or f"{self._settings.cgroup_root}/{layout.id}")

    def _layout(self, id: str) -> OciBundleLayout:
        try:
            return self._bundles[id]
        except KeyError:
            raise NotFound(f"container {id} not found in the runtime", ("container", id)) from None
