"""Turns a seed into steps. To add a step, give its template a weight."""

from collections.abc import Iterable
from copy import deepcopy
from random import Random

from tests.comparison.project import (
    ANONYMOUS,
    BIND_SOURCE,
    DATA_PATHS,
    IMAGE_VOLUMES,
    RESTORE_JOB,
    SECOND_FILE,
    TEST_FILE,
    Project,
)

SERVICES = ("web", "db", "api")
VOLUMES = ("data", "data", "cache", "shared", "external")
EDITS = {
    "add {new_service} {image}": 3,
    "drop {service}": 4,
    "rename {service} {new_service}": 3,
    "restore": 2,
    "image {service} {image}": 6,
    "env {service} {number}": 2,
    "profile {service} debug": 3,
    "profile {service}": 1,
    "depend {service} {other_service}": 3,
    "mount {service} {path} {source}": 8,
    "mount {service} /conf ./conf": 2,
    "unmount {service} {mounted_path}": 4,
    "move-mount {service} {mounted_path} {path}": 2,
    "rename-volume {declared_volume} {volume}": 2,
    "drop-volume {declared_volume}": 2,
    "override {service} {number}": 1,
    "drop-override": 1,
    "file .env VALUE={number}": 1,
    "drop-file .env": 1,
    "file conf/extra {number}": 2,
    "drop-file conf/extra": 1,
    "rename-file conf/extra conf/renamed": 1,
}
DEVELOPMENT_EDITS = {
    "share {service} {other_service} network_mode": 14,
    "share {service} {other_service} ipc": 8,
    "share {service} {other_service} pid": 8,
    "share {service} {other_service} volumes_from": 14,
    "bridge {service}": 6,
    "internal": 6,
    "restart {service} unless-stopped": 4,
}
DEPLOYS = {
    "up -d": 12,
    "up -d {service}": 3,
    "up -d -V": 2,
    "up -d -V --force-recreate {service}": 1,
    "up -d --remove-orphans": 3,
    "up -d --force-recreate": 2,
    "up -d --always-recreate-deps {service}": 2,
}
DEVELOPMENT_DEPLOYS = {"up -d -V {service}": 3}
HALTS = {"halt {service}": 3, "halt {service} start": 2, "halt {service} restart": 1}
OTHER_COMMANDS = {
    "down": 2,
    "down -v": 4,
    "down --remove-orphans": 1,
    "down -v --remove-orphans": 2,
    "down {service}": 1,
    "down -v {service}": 2,
    "stop": 2,
    "stop {service}": 3,
    "start": 2,
    "start {service}": 1,
    "start --wait": 2,
    "start --wait {service}": 1,
    "pull --policy=missing --ignore-pull-failures": 1,  # Compose always pulls `latest`, which has no registry here
    "pull --include-deps {service}": 1,
    "config --no-env-resolution --quiet": 1,
    "logs --index=1 {service}": 1,
    "volumes --quiet": 1,
    "restart": 1,
    "restart {service}": 1,
    "rm -f": 1,
    "rm -f -s {service}": 1,
    "rm -f -s -v {service}": 1,
    "run --rm {service} report": 4,
}
OPTIONS = {
    "": 20,
    "--profile debug": 4,
    f"-f {TEST_FILE}": 2,
    f"-f compose.yaml -f {TEST_FILE}": 1,
    "-p @": 2,
    "-p @ -f compose.yaml": 1,
}
NEIGHBORS = {f"-f {SECOND_FILE}": 4, "-p @_ci": 1, "-p @_ci -f compose.yaml": 1}  # in the same directory
CLEANUPS = {"prune": 3, "prune -a": 1, "volume rm {removable_volume}": 2}
AFTER_RESTORE = {"restart": 3, "start": 2, "stop": 1, "down -v": 1, "up -d": 1}


class StepGenerator:
    """Applies the edits to its own projects, so that most steps name something that exists.

    Even seeds include the steps that only a development node follows. Odd seeds run on the other nodes.
    """

    def __init__(self, seed: int) -> None:
        self.steps: list[str] = []
        self._random = Random(seed)
        self._is_for_development = seed % 2 == 0
        self._edits = EDITS | DEVELOPMENT_EDITS if self._is_for_development else EDITS
        self._deploys = DEPLOYS | DEVELOPMENT_DEPLOYS if self._is_for_development else DEPLOYS
        self._projects = [Project("", "shop"), Project("", "shop_test")]

    def add_first_deploy(self) -> None:
        self._add_edit({"mount {service} {path} {source}": 1})
        self._add_edit(DEVELOPMENT_EDITS if self._is_for_development else EDITS)
        self._add_deploy()

    def add_round(self) -> None:
        if self._happens(0.1):
            self.steps.append("switch")
            self._projects.reverse()
            self.add_first_deploy()

        if self._happens(0.15):
            self._add_neighbor()
        if self._happens(0.12):
            self._add_restore()

        self._add_edit(self._edits)
        if self._happens(0.7):
            self._add_deploy()
        if self._is_for_development and self._happens(0.3):
            self.steps.append(self._choose(HALTS))
        while self._happens(0.5):
            self._add_command(OTHER_COMMANDS)
        if self._happens(0.3):
            self.steps.append(self._choose(CLEANUPS))
        if self._happens(0.3):
            self._add_edit({"revert": 1})
            self._add_deploy()

    def _add_neighbor(self) -> None:
        options = self._choose(NEIGHBORS)
        services = self._projects[0].second_services if SECOND_FILE in options else ()
        self.steps += [f"compose {options} up -d", "write"]
        while self._happens(0.6):
            self.steps.append(f"compose {options} {self._choose(OTHER_COMMANDS, services)}")

    def _add_restore(self) -> None:
        """Run the restore job once, and write data that a second run would overwrite."""
        self._add_edit({"mount {service} /data data": 1})
        self._add_edit({"seed data tools": 3, "seed data": 1})
        self.steps += ["compose --profile tools up -d", "write"]
        if self._happens(0.3):
            self._add_edit({f"drop {RESTORE_JOB}": 1})
        self._add_command(AFTER_RESTORE)

    def _add_edit(self, templates: dict[str, int]) -> None:
        """Add an edit that changes the files."""
        project = self._projects[0]
        for _ in range(20):
            edit = self._choose(templates)
            before = project.render()
            edited = deepcopy(project)
            edited.edit(*edit.split())
            if edited.render() != before:
                self._projects[0] = edited
                self.steps.append(f"edit {edit}")
                return

    def _add_deploy(self) -> None:
        self._add_command(self._deploys)
        if self._happens(0.8):
            self.steps.append("write")

    def _add_command(self, templates: dict[str, int]) -> None:
        words = ["compose", *self._choose(OPTIONS).split(), self._choose(templates)]
        self.steps.append(" ".join(words))

    def _happens(self, probability: float) -> bool:
        return self._random.random() < probability

    def _choose(self, templates: dict[str, int], services: Iterable[str] = (), **values: str) -> str:
        project = self._projects[0]
        choice = self._random.choice
        servers = sorted(project.services.keys() - {RESTORE_JOB})
        service = choice(servers)
        mounted_paths = [path for path in DATA_PATHS if path in project.services[service].mounts]
        [template] = self._random.choices(list(templates), list(templates.values()))
        return template.format(
            service=min(services, default=service),
            other_service=choice(servers),
            new_service=choice(SERVICES),
            image=choice(list(IMAGE_VOLUMES)),
            path=choice(DATA_PATHS),
            mounted_path=choice(mounted_paths or DATA_PATHS),
            source=choice((*VOLUMES, ANONYMOUS, ANONYMOUS, BIND_SOURCE)),
            volume=choice(VOLUMES),
            declared_volume=choice(sorted(project.volumes) or VOLUMES),
            removable_volume=choice(sorted(project.volumes - {"external"}) or ["data"]),
            number=len(self.steps),
            **values,
        )


def generate_steps(seed: int, length: int) -> list[str]:
    generator = StepGenerator(seed)
    if seed % 2:
        generator.steps.append("servers")
    generator.add_first_deploy()
    while len(generator.steps) < length:
        generator.add_round()
    return generator.steps[:length]
