"""Holds the options of `shoal up` and the rules for combining them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from cli.api.errors import CliError
from cli.flags.usage import warn_ignored
from cli.stack.build.flags import BuildFlags
from common.compose.import_choice import ASK_ABOUT_IMPORT, IMPORT_PROJECT, START_EMPTY


def parse_import_choice(*, import_project: bool, start_empty: bool) -> str:
    if import_project and start_empty:
        raise CliError("--import and --start-empty are mutually exclusive")
    if import_project:
        return IMPORT_PROJECT
    return START_EMPTY if start_empty else ASK_ABOUT_IMPORT


class UpOptions(NamedTuple):
    """Holds the parsed options, except those that select the project."""

    names: tuple[str, ...]
    build: bool
    no_build: bool
    quiet_build: bool
    no_deps: bool
    pull: str | None
    force_recreate: bool
    always_recreate_deps: bool
    no_recreate: bool
    no_start: bool
    abort_on_container_exit: bool
    abort_on_container_failure: bool
    exit_code_from: str
    timeout: int | None
    remove_orphans: bool
    renew_anon_volumes: bool
    import_project: bool
    start_empty: bool
    detach: bool
    wait: bool
    wait_timeout: int
    attach: tuple[str, ...]
    no_attach: tuple[str, ...]
    attach_dependencies: bool
    no_color: bool
    no_log_prefix: bool
    timestamps: bool
    rm: bool
    dry_run: bool
    as_json: bool
    show_values: bool
    watch: bool
    yes: bool

    @property
    def stops_on_exit(self) -> bool:
        return self.abort_on_container_exit or self.abort_on_container_failure or bool(self.exit_code_from)

    @property
    def returns_once_started(self) -> bool:
        return self.detach and not self.wait

    @property
    def follows_logs(self) -> bool:
        return not (self.detach or self.wait or self.as_json)

    @property
    def build_flags(self) -> BuildFlags:
        always_build = self.build or (self.watch and not self.no_build)
        return BuildFlags(build=always_build, no_build=self.no_build, pull=self.pull)

    @property
    def import_choice(self) -> str:
        return parse_import_choice(import_project=self.import_project, start_empty=self.start_empty)

    def select_recreated(self, selected: Sequence[str]) -> list[str]:
        """Return the services whose tasks are replaced even if nothing has changed.

        -V without names does not select all of them, or a release would empty the anonymous volume of an unchanged database.
        """
        named = self.names or selected
        recreated: set[str] = set()
        if self.force_recreate:
            recreated.update(named)
        if self.renew_anon_volumes:
            recreated.update(self.names)
        if self.always_recreate_deps:
            recreated.update(name for name in selected if name not in named)
        return [name for name in selected if name in recreated]

    def _reject_attach_conflicts(self) -> None:
        if self.attach and self.attach_dependencies:
            raise CliError("--attach and --attach-dependencies are mutually exclusive")
        if (self.attach or self.attach_dependencies) and not self.follows_logs:
            raise CliError("--attach and --attach-dependencies cannot be combined with --detach, --wait or --json")
        if self.abort_on_container_exit and self.abort_on_container_failure:
            raise CliError("--abort-on-container-exit and --abort-on-container-failure are mutually exclusive")
        if self.stops_on_exit and (self.watch or not self.follows_logs):
            raise CliError(
                "--abort-on-container-exit, --abort-on-container-failure and --exit-code-from cannot be combined with "
                "--detach, --wait, --json or --watch"
            )

    def _reject_import_conflicts(self) -> None:
        conflicts = {
            "service names": self.names,
            "--no-start": self.no_start,
            "--no-recreate": self.no_recreate,
            "--renew-anon-volumes": self.renew_anon_volumes,
            "--pull": self.pull,
            "--rm": self.rm,
            "--watch": self.watch,
        }
        given = [name for name, value in conflicts.items() if value]
        if self.import_choice == IMPORT_PROJECT and given:
            raise CliError(f"--import takes over the whole project as it runs, and cannot be combined with {given[0]}")

    def reject_conflicts(self) -> None:
        self._reject_import_conflicts()
        self._reject_attach_conflicts()
        if self.build and self.no_build:
            raise CliError("--build and --no-build are mutually exclusive")
        if self.rm and self.names:
            raise CliError("--rm removes the whole stack and cannot be combined with service names")
        if self.watch and (self.dry_run or not self.follows_logs):
            raise CliError("--watch cannot be combined with --detach, --wait, --dry-run or --json")
        if self.always_recreate_deps and (self.no_recreate or self.no_start):
            raise CliError("--always-recreate-deps cannot be combined with --no-recreate or --no-start")
        if self.no_recreate and any((self.force_recreate, self.renew_anon_volumes, self.dry_run)):
            raise CliError("--no-recreate cannot be combined with --force-recreate, --renew-anon-volumes or --dry-run")

        waits_for_services = any((self.wait, self.stops_on_exit, self.watch, self.rm))
        if self.no_start and any((self.force_recreate, self.dry_run, waits_for_services)):
            raise CliError(
                "--no-start cannot be combined with --force-recreate, --dry-run or flags that wait for services"
            )

    def warn_about_ignored(self) -> None:
        if self.stops_on_exit:
            warn_ignored({"--wait-timeout": self.wait_timeout}, "while waiting for a service to exit")
        else:
            warn_ignored({"--timeout": self.timeout is not None}, "for updates: set stop_grace_period instead")
        if not (self.dry_run or self.as_json):
            warn_ignored({"--show-values": self.show_values}, "unless you also pass --dry-run or --json")
        if self.dry_run:
            recreating = {"--force-recreate": self.force_recreate, "--always-recreate-deps": self.always_recreate_deps}
            warn_ignored(recreating, "with --dry-run")
        if not self.follows_logs:
            log_flags = {
                "--no-attach": self.no_attach,
                "--no-log-prefix": self.no_log_prefix,
                "--timestamps": self.timestamps,
            }
            warn_ignored(log_flags, "with --detach, --wait or --json")
        if self.returns_once_started:
            warn_ignored(
                {"--rm": self.rm, "--wait-timeout": self.wait_timeout}, "with --detach unless you also pass --wait"
            )
        if self.watch:
            warn_ignored({"--wait-timeout": self.wait_timeout}, "with --watch")
