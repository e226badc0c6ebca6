"""Records a RUN command, and creates its intermediate container (worker/builder/intermediate.py)."""

from __future__ import annotations

import dataclasses
import os
import shutil
import tempfile
from asyncio import to_thread
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import IO

import structlog
from msgspec.structs import replace

from common.errors import ShoalError
from common.model.container import ContainerConfig, HostConfig
from worker.builder.assemble import assemble_image
from worker.builder.build_state import RunningStage
from worker.builder.container import build_host_config
from worker.builder.reporter import BuildStepReporter
from worker.engine.container.record import ContainerState
from worker.runtime import cri

log = structlog.get_logger()


class RunRecorder:
    """Records a command's output and start time for its intermediate container. Use it as a context manager."""

    def __init__(self, stage: RunningStage, running: BuildStepReporter, words: list[str], network: str) -> None:
        self._stage = stage
        self._reporter = running
        self._argv = words
        self._network = network
        self._intermediates = stage.build.intermediates
        self._log_file: IO[bytes] | None = None
        self._started_at: datetime | None = None

    def __enter__(self) -> RunRecorder:
        return self

    def __exit__(self, *_: object) -> None:
        if self._log_file:
            self._log_file.close()

    def start(self) -> None:
        """Start recording. Not called for a cached command."""
        if self._intermediates:
            directory = self._stage.build.components.layout.work_dir
            self._log_file = tempfile.TemporaryFile(dir=directory, buffering=0)  # noqa: SIM115 - __exit__ closes it
        self._started_at = datetime.now(UTC)

    def write_output(self, stream: int, data: bytes) -> None:
        self._reporter.report_output(stream, data)
        if self._log_file:
            with suppress(OSError):  # the build itself will report a full disk
                self._log_file.write(cri.encode_cri_records(stream, data, datetime.now(UTC)))

    async def keep_container(self, code: int, changes: Path | None = None) -> None:
        """Create the container if the command ran and the build keeps it. `changes` is a failed command's upper directory."""
        keep = self._intermediates and (self._intermediates.keep_failed if code else self._intermediates.keep_succeeded)
        if not keep or self._started_at is None:
            return
        try:
            await self._create_container(code, self._started_at, changes)
        except (ShoalError, OSError) as error:  # must not mask the result of the build
            log.warning("failed to keep intermediate container", error=str(error))

    async def _create_container(self, code: int, started: datetime, changes: Path | None) -> None:
        assert self._intermediates is not None
        build, result = self._stage.build, self._stage.result()
        id, components = self._intermediates.container_id(self._reporter.step.id), build.components.images.components
        bare_image = replace(
            result.image, config=ContainerConfig(), comment=f"base image of intermediate container {id}"
        )
        stored = await assemble_image(build, dataclasses.replace(result, image=bare_image), started)
        state = ContainerState(status="exited", exit_code=code, started_at=started, finished_at=datetime.now(UTC))
        containers = self._intermediates.containers
        try:
            container = await containers.create_exited(
                id, self._container_config(stored.id), self._host_config(), state
            )
        finally:
            components.catalog.remove(stored.id)
        try:
            if changes is not None:
                os.rename(changes, components.roots.upper_dir(id))
            await to_thread(self._copy_log, container.log_path)
        except OSError:
            await containers.remove(id)
            raise

    def _copy_log(self, path: Path) -> None:
        assert self._log_file is not None
        self._log_file.seek(0)
        with path.open("wb") as file:
            shutil.copyfileobj(self._log_file, file)

    def _container_config(self, image: str) -> ContainerConfig:
        """Return the stage's current config with this command. Secrets are not included."""
        state = self._stage.state
        return replace(
            state.config,
            image=image,
            entrypoint=None,
            cmd=self._argv,
            env=[f"{name}={value}" for name, value in state.variables().items()],
            volumes=None,
            healthcheck=None,
            on_build=None,
        )

    def _host_config(self) -> HostConfig:
        request = self._stage.build.request
        return replace(build_host_config(request.resources, request.shm_size), network_mode=self._network)
