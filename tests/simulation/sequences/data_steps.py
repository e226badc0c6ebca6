"""Changes the storage of data_project.py, and checks that each service sees exactly the files that it would in Compose.

These steps require virtual time. Every step that edits the project also deploys it.
"""

import re
from collections.abc import Callable
from itertools import count
from pathlib import Path

from common.model import Config, Network, Secret, VolumePlacement
from common.project_paths import project_volume_name
from tests.simulation.sequences.checks import CLUSTER
from tests.simulation.sequences.data_files import TaskFiles
from tests.simulation.sequences.data_project import (
    DATA_STACK,
    IMAGE_VOLUME,
    NAMED_VOLUME,
    SECOND_FILE,
    SHARED_NAME,
    DataProject,
    DirectoryView,
)
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Result
from tests.simulation.sequences.virtual import VirtualCluster

SETTLE_TIME = 30  # seconds


class DataSteps:
    def __init__(self, target: VirtualCluster, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._directory = directory
        self._log = log
        self._tasks = TaskFiles(target.world)
        self._numbers = count(1)
        self._file = DataProject()
        self._deployed: DataProject | None = None
        self._revisions: dict[int, DataProject] = {}
        self._former_path = ""
        self._inner_paths: list[str] = []  # the directories that the service with `.` uses
        self._written: dict[str, set[str]] = {}  # by directory

    def do_data_up(self) -> None:
        self._deploy(release=self._file.release + 1)

    def do_rename_path(self) -> None:
        self._ensure_deployed()
        self._former_path = self._file.db_path
        self._deploy(db_path=f"db{next(self._numbers)}", moved_from=self._former_path)

    def do_drop_move(self) -> None:
        self._deploy(moved_from="")

    def do_reuse_path(self) -> None:
        path = self._file.reused_path or self._former_path
        if self._is_reuse_ambiguous(path):
            result = self._shoal("up", "--wait", "--remove-orphans", file=self._file._replace(reused_path=path))
            require(result.code and "would start without" in result.output, "ambiguous-move-is-refused", result.output)
            self._check_files()
            self._deploy()
        self._deploy(reused_path=path)

    def _is_reuse_ambiguous(self, path: str) -> bool:
        """Return whether a rollback has moved the volume back to `path`, and the file no longer declares its next move.

        A revision from before the first move records no path for the volume, so a rollback to it moves nothing.
        """
        if self._deployed is None or self._file.moved_from or self._file.reused_path:
            return False
        return self._deployed.db_path == path and path != DataProject().db_path

    def do_new_path(self, prefix: str, mode: str) -> None:
        """Mount a directory that is "unused" or "written", or an unused one in a release that is "broken"."""
        self._ensure_deployed()
        path = f"{prefix}{next(self._numbers)}"
        self._inner_paths.append(path)
        if mode == "written":
            self._check_files()

        self._file = self._file._replace(new_paths=(*self._file.new_paths, path))
        if mode == "broken":
            result = self._shoal("up", "--wait", file=self._file._replace(fault="crash"))
            require(result.code, "bad-up-fails", result.output)
            self._check_files()
        self._deploy()

        has_volume = bool(self._target.world.view.find(VolumePlacement, "name", project_volume_name(DATA_STACK, path)))
        require(has_volume == (mode != "written"), "unwritten-path-gets-a-volume", path)

    def do_set_storage(self, service: str, storage: str) -> None:
        self._deploy(**{service: storage})

    def do_data_rollback(self, index: str) -> None:
        numbers = [each["Number"] for each in self._stack().get("Revisions", ()) if each["Number"] in self._revisions]
        if numbers:
            number = numbers[int(index) % len(numbers)]
            result = self._shoal("rollback", "--to", str(number))
            require(result.code == 0, "rollback-succeeds", result.output)
            self._record_deploy(self._revisions[number])

    def do_data_down(self, store: str) -> None:
        """Run `down -v` with a file that may have lost the named volume or its service since the deploy."""
        self._ensure_deployed()
        result = self._shoal("down", "--volumes", file=self._file._replace(store=store))
        require(result.code == 0, "down-succeeds", result.output)

        if self._file.cache != "none":  # an orphan keeps its volume
            self._written.pop(IMAGE_VOLUME, None)
        if store == self._file.store == "volume":  # one with a custom name stays if the last deploy lacked it
            self._written.pop(NAMED_VOLUME, None)
        self._revisions.clear()
        self._deploy()

    def do_second_stack(self) -> None:
        """Deploy the same file under another name, and remove it. A second data store is refused, also as a replica."""
        self._ensure_deployed()
        before = self._shared_objects()
        if self._file.store == "volume":
            result = self._shoal("up", "--wait", "-p", "staging", file=DataProject())
            require(result.code and NAMED_VOLUME in result.output, "second-data-store-is-refused", result.output)
            result = self._shoal("service", "scale", "--detach", f"{DATA_STACK}_store=2")
            require(result.code and NAMED_VOLUME in result.output, "second-data-store-is-refused", result.output)

        for command in (("up", "--wait"), ("down", "--volumes")):
            result = self._shoal(*command, "-p", "staging", file=DataProject(store="plain"))
            require(result.code == 0, "second-stack-is-accepted", result.output)
            require(self._shared_objects() == before, "first-owner-is-kept", result.output)
        self._check_files()

    def do_stopped_store(self) -> None:
        """Deploy another stack onto the named volume while its data store is stopped."""
        self._deploy(store="volume")
        self._run("compose", "stop", "store")
        result = self._shoal("up", "--wait", "-p", "staging", "store", file=DataProject())
        require(result.code and NAMED_VOLUME in result.output, "second-data-store-is-refused", result.output)

        self._run("compose", "start", "store")
        self._check_files()

    def do_second_project(self, *command: str) -> None:
        """Deploy another file into the stack, and run a command with it."""
        self._deploy()
        tasks = set(self._target.world.running_tasks)
        for arguments in (("up", "--wait"), command, ("down",)):
            result = self._run("compose", "-f", SECOND_FILE, *arguments)
            require(tasks.issubset(self._target.world.running_tasks), "other-project-keeps-running", result.output)
        self._run("up", "--wait")
        self._record_deploy(self._file)

    def do_finished_job(self, state: str, command: str) -> None:
        """Start or restart the stack while a finished job is "inactive" or an "orphan"."""
        self._ensure_deployed()
        with_job = self._file._replace(tools=("restore",))
        self._run("up", "--wait", "restore", file=with_job)
        self._target.take_started(DATA_STACK)

        file = with_job if state == "inactive" else self._file
        if command == "start":
            self._run("compose", "stop", file=file)
        result = self._run("compose", command, file=file)
        roles = {container.role for container in self._target.take_started(DATA_STACK)}
        require("migrate" not in roles, "unselected-job-does-not-rerun", result.output)
        self._deploy()

    def do_unselected_removal(self, *command: str) -> None:
        """Remove all services while the one with an image's VOLUME is inactive."""
        self._deploy(cache="volume")
        self._run("compose", *command, file=self._file._replace(tools=("cache",)))
        self._revisions.clear()
        self._deploy()

    def _run(self, *arguments: str, file: DataProject | None = None) -> Result:
        result = self._shoal(*arguments, file=file)
        require(result.code == 0, "compose-command-succeeds", result.output)
        return result

    def _shared_objects(self) -> list[tuple[str, object]]:
        view = self._target.world.view
        return [
            (each.id, each.spec) for kind in (Network, Secret, Config) for each in view.find(kind, "name", SHARED_NAME)
        ]

    def _ensure_deployed(self) -> None:
        if self._deployed != self._file:
            self._deploy()

    def _deploy(self, **edits: object) -> None:
        self._file = self._file._replace(**edits)
        result = self._shoal("up", "--wait", "--remove-orphans")
        require(result.code == 0, "good-up-succeeds", result.output)
        self._record_deploy(self._file)

    def _record_deploy(self, project: DataProject) -> None:
        self._deployed = project
        self._revisions[self._stack()["Revision"]] = project
        self._check_files()

    def _stack(self) -> dict:
        return self._target.get(f"{CLUSTER}/stacks/{DATA_STACK}") or {}

    def _shoal(self, *arguments: str, file: DataProject | None = None) -> Result:
        for name, text in (file or self._file).files().items():
            (self._directory / name).parent.mkdir(exist_ok=True)
            (self._directory / name).write_text(text)
        result = self._target.run_command(self._directory, arguments, None)
        self._log(f"    shoal {' '.join(arguments)} -> {result.code}")
        require(not re.search("Traceback|internal error", result.output), "no-traceback", result.output)
        self._target.wait(SETTLE_TIME)
        return result

    def _check_files(self) -> None:
        """Write a file through every view of a directory, each of which must show all earlier ones."""
        inner = (DirectoryView("app", f"/app/{path}", path) for path in self._inner_paths)
        for view in (*self._deployed.list_views(), *inner):
            name = f"file{next(self._numbers)}"
            expected = self._written.setdefault(view.directory, set())
            expected.add(name)
            seen = self._tasks.add_file(view.service, view.target, name)
            require(expected <= seen, "written-data-is-visible", f"{view} lacks {expected - seen}")
            require(seen <= expected, "no-foreign-data", f"{view} has {seen - expected}")
