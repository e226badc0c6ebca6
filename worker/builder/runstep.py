"""Implements RUN: builds the command, computes its cache key, and runs it on a cache miss."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

import msgspec

from worker.builder.base import BuildFailed
from worker.builder.build_state import RunningStage
from worker.builder.confinement import confine_network
from worker.builder.container import RunStepCommand, build_host_config
from worker.builder.dockerfile import instructions as ins
from worker.builder.dockerfile.lines import join_heredoc_markers, parse_heredoc_marker, split_words
from worker.builder.files.job_types import CreateMountPointsJob, CreateWorkdirJob, RemoveMountPointsJob
from worker.builder.memory_limit import explain_exit_code
from worker.builder.overlays import BuildStepOverlay
from worker.builder.reporter import BuildStepReporter
from worker.builder.run_recorder import RunRecorder
from worker.builder.runmounts import PreparedRunMounts, RunStepMounts
from worker.builder.sandboxes import HOSTNAME
from worker.builder.snapshot import BuildSnapshot
from worker.builder.step_identity import StepIdentity
from worker.runtime.syscalls import open_in_root

_SCRIPT_DIR = "/dev/pipes"  # where a heredoc with a shebang is mounted


class _Script(msgspec.Struct, frozen=True):
    """A command and, if `argv` names a script file, that file's `body`."""

    argv: list[str]
    body: bytes = b""


async def execute_run_instruction(stage: RunningStage, reporter: BuildStepReporter, instr: ins.Run) -> None:
    state, build = stage.state, stage.build
    script = _make_script(stage, instr)
    mounts = RunStepMounts(stage, instr.mounts)
    network = build.request.network if instr.network in ("", "default") else instr.network
    if build.confinement:
        network = confine_network(network)
    env = [*state.config.env, *state.build_args()]
    inputs = [
        script.argv, script.body.decode("utf-8", "surrogateescape"), env, state.config.working_dir, state.config.user,
        network, list(build.request.extra_hosts), await mounts.cache_key_parts(reporter),
    ]  # fmt: skip
    step = StepIdentity(
        kind="run",
        inputs=(inputs,),
        history=" ".join([*_history_args(state.build_args()), *script.argv]),
        needs_buildkit=bool(instr.mounts or instr.network or instr.heredocs),
    )

    with RunRecorder(stage, reporter, script.argv, network) as recorder:

        async def execute(commit: Callable[[Path | None], BuildSnapshot]) -> BuildSnapshot:
            async with build.components.overlays.mount_overlay(stage.stack, for_container=True) as overlay:
                code = await _execute(stage, reporter, recorder, script, mounts, network, overlay)
                await overlay.unmount()
                if code:
                    await recorder.keep_container(code, overlay.upper)
                    command = " ".join(script.argv)
                    cause = explain_exit_code(code, build.request.resources)
                    raise BuildFailed(f"The command '{command}' returned a non-zero code: {code}{cause}", code)
                return commit(overlay.upper if any(overlay.upper.iterdir()) else None)

        await stage.run_with_cache(reporter, step, execute)
        await recorder.keep_container(0)


async def _execute(
    stage: RunningStage,
    reporter: BuildStepReporter,
    recorder: RunRecorder,
    script: _Script,
    mounts: RunStepMounts,
    network: str,
    overlay: BuildStepOverlay,
) -> int:
    build, config = stage.build, stage.state.config
    async with AsyncExitStack() as stack:
        prepared = await mounts.prepare(overlay.directory, reporter, stack)
        _add_script(script, overlay.directory, prepared)
        if not _exists_in_root(overlay.root, config.working_dir):
            await build.helpers.run(
                CreateWorkdirJob(do="folder", root=str(overlay.root), target=config.working_dir, owner="")
            )
        created = await _create_mount_points(stage, overlay, prepared)
        namespace, files = await stack.enter_async_context(build.sandboxes.acquire(network))
        command = RunStepCommand(
            args=script.argv,
            env=_environment(stage, prepared),
            cwd=config.working_dir or "/",
            user=config.user,
            hostname=HOSTNAME,
            host=build_host_config(build.request.resources, build.request.shm_size),
            mounts=[*files, *prepared.mounts],
            network=namespace,
        )
        async with overlay.with_id_mapping(build.components.containers.users):
            recorder.start()
            code = await build.components.containers.run(command, overlay.root, recorder.write_output)
        if created:
            await build.helpers.run(RemoveMountPointsJob(do="unstub", root=str(overlay.root), made=created))
    return code


async def _create_mount_points(
    stage: RunningStage, overlay: BuildStepOverlay, prepared: PreparedRunMounts
) -> list[str]:
    """Create the mount points that the root file system lacks, and return their paths."""
    targets = [target for target in prepared.targets if not target[0].startswith(("/dev/", "/proc/", "/sys/"))]
    if not targets:
        return []
    created: list[str] = await stage.build.helpers.run(
        CreateMountPointsJob(do="stubs", root=str(overlay.root), targets=targets)
    )
    return created


def _exists_in_root(root: Path, path: str) -> bool:
    """Return whether the path exists in the root file system `root`."""
    root_fd = os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.close(open_in_root(root_fd, path.strip("/") or ".", os.O_PATH))
    except OSError:
        return False
    finally:
        os.close(root_fd)
    return True


def _environment(stage: RunningStage, prepared: PreparedRunMounts) -> list[str]:
    state = stage.state
    env = dict(text.partition("=")[::2] for text in state.proxy_env())
    env |= state.variables() | dict(text.partition("=")[::2] for text in prepared.env)
    return [f"{name}={value}" for name, value in env.items()]


def _history_args(args: list[str]) -> list[str]:
    """Format build arguments as Docker's image history does."""
    return [f"|{len(args)}", *args] if args else []


def _make_script(stage: RunningStage, instr: ins.Run) -> _Script:
    """Build the command. A lone heredoc is the script itself; otherwise the line and its heredocs go to the shell verbatim."""
    if not instr.heredocs:
        return _Script(stage.state.command_argv(instr.command))
    line = instr.command.words[0]
    first = instr.heredocs[0]
    if parse_heredoc_marker(line) and len(join_heredoc_markers(split_words(line, stage.state.escape))) == 1:
        if first.data.lstrip("\t" if first.chomp else "").startswith("#!"):
            return _Script([f"{_SCRIPT_DIR}/{first.name}"], first.content.encode("utf-8", "surrogateescape"))
        return _Script([*stage.state.shell(), first.content])
    script = "\n".join([line, *(heredoc.data + heredoc.name for heredoc in instr.heredocs)])
    return _Script([*stage.state.shell(), script])


def _add_script(script: _Script, work_dir: Path, prepared: PreparedRunMounts) -> None:
    if script.body:
        path = work_dir / "script"
        path.write_bytes(script.body)
        path.chmod(0o755)
        options = ["rbind", "rprivate", "ro"]
        prepared.mounts.append({"destination": script.argv[0], "type": "bind", "source": str(path), "options": options})
