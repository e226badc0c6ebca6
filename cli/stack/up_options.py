"""Holds the options of `shoal up` and the rules for combining them."""

from __future__ import annotations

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
    no_deps: bool
    pull: str | None
    force_recreate: bool
    no_recreate: bool
    no_start: bool
    abort_on_container_exit: bool
    exit_code_from: str
    timeout: int | None
    remove_orphans: bool
    renew_anon_volumes: bool
    import_project: bool
    start_empty: bool
    detach: bool
    wait: bool
    wait_timeout: int
    rm: bool
    dry_run: bool
    as_json: bool
    show_values: bool
    watch: bool
    yes: bool

    @property
    def stops_on_exit(self) -> bool:
        return self.abort_on_container_exit or bool(self.exit_code_from)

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
        if self.build and self.no_build:
            raise CliError("--build and --no-build are mutually exclusive")
        if self.rm and self.names:
            raise CliError("--rm removes the whole stack and cannot be combined with service names")
        if self.watch and (self.dry_run or not self.follows_logs):
            raise CliError("--watch cannot be combined with --detach, --wait, --dry-run or --json")
        if self.stops_on_exit and (self.watch or not self.follows_logs):
            raise CliError(
                "--abort-on-container-exit and --exit-code-from cannot be combined with --detach, --wait, --json or --watch"
            )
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
            warn_ignored({"--force-recreate": self.force_recreate}, "with --dry-run")
        if self.returns_once_started:
            warn_ignored(
                {"--rm": self.rm, "--wait-timeout": self.wait_timeout}, "with --detach unless you also pass --wait"
            )
        if self.watch:
            warn_ignored({"--wait-timeout": self.wait_timeout}, "with --watch")
