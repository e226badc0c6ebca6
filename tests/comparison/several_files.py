"""Turns a seed into steps in which several files share a stack, and their services, ports, secrets and variables change."""

from collections.abc import Iterable

from tests.comparison.generate import EDITS, StepGenerator
from tests.comparison.project import (
    DEFAULT_NAMES,
    MAIN_FILE,
    RESTORE_FILE,
    RESTORE_JOB,
    SECOND_FILE,
    SECOND_NAMES,
    TEST_FILE,
)

FILE_EDITS = {
    "split {service}": 6,
    "merge {second_service}": 4,
    "copy {any_service}": 6,
    "include {service}": 6,
    "drop-second {second_service}": 3,
    "drop {service}": 3,
    "rename-main {default_name}": 4,
    "rename-second {second_name}": 2,
}
SETTING_EDITS = {
    "publish {any_service} {number}": 3,
    "secret {any_service}": 3,
    "password {any_service}": 2,
    "env {any_service} {number}": 2,
    "image {any_service} {image}": 2,
    "profile {any_service} debug": 1,
    "override {service} {number}": 1,
    "depend {any_service} {other_service}": 2,
    "add {new_service} {image}": 2,
}
FILE_OPTIONS = {"": 10, f"-f {SECOND_FILE}": 10, f"-f {TEST_FILE}": 2, f"-f {MAIN_FILE}": 1, "--profile debug": 1}
COMMANDS = {
    "up -d": 14,
    "up -d --remove-orphans": 1,
    "down": 2,
    "down -v": 2,
    "stop": 2,
    "kill": 1,
    "rm -f -s": 1,
    "restart": 1,
    "start": 1,
    "stop {any_service}": 1,
    "down {any_service}": 1,
}
JOB_EDITS = {f"password {RESTORE_JOB}": 4, f"split {RESTORE_JOB}": 2, "reader {service}": 2}
AFTER_JOB = {"apply": 4, "compose -p @ restart": 2, "compose -p @ start": 1, "compose down -v": 2, "rollback": 2}

AFTER_RESTORE_FILE = {
    "compose -p @ restart": 4,
    "compose -p @ start": 3,
    "compose -p @ stop": 2,
    "apply": 3,
    "rollback": 1,
    "compose up -d": 1,
    "compose down": 1,
    f"compose -f {RESTORE_FILE} down": 1,
}


class SeveralFilesGenerator(StepGenerator):
    def add_first_deploy(self) -> None:
        if self._happens(0.5):
            self._add_edit({"secret web": 1})
            self._add_edit({"secret monitor": 1})
        if self._happens(0.5):
            self._add_edit({"password {any_service}": 1})
        self._add_edit(FILE_EDITS | SETTING_EDITS | {"add api plain": 10})
        self._deploy_both()

    def add_round(self) -> None:
        rounds = {
            self._add_file_change: 10,
            self._add_rollback: 4,
            self._add_apply: 2,
            self._add_job: 3,
            self._add_restore_file: 4,
            self._add_shared_dependency: 4,
            super().add_round: 1,
        }
        [add] = self._random.choices(list(rounds), list(rounds.values()))
        add()

    def create_port_clash(self) -> list[str]:
        """Return steps that give both files the same port. They end a sequence."""
        steps = [self._choose({"edit publish {service} 0": 1}), self._choose({"edit publish {second_service} 0": 1})]
        deploys = ["compose up -d", f"compose -f {SECOND_FILE} up -d"]
        self._random.shuffle(deploys)
        return steps + deploys

    def _deploy_both(self) -> None:
        self.steps += ["compose up -d", f"compose -f {SECOND_FILE} up -d", "write"]

    def _add_file_change(self) -> None:
        self._add_edit(FILE_EDITS)
        self._add_file_command(COMMANDS)
        while self._happens(0.5):
            self._add_file_command(COMMANDS)
        if self._happens(0.3):
            self._deploy_both()

    def _add_rollback(self) -> None:
        self._add_edit(SETTING_EDITS if self._happens(0.7) else EDITS)
        self._add_file_command({"up -d": 1})
        self.steps.append(self._choose({"rollback": 3, "rollback 2": 1}))

    def _add_apply(self) -> None:
        self._add_edit({"password {any_service}": 1})
        self._add_file_command({"up -d": 1})
        self.steps.append("apply")
        if self._happens(0.4):
            self.steps.append("rollback")

    def _add_job(self) -> None:
        """Run the restore job once from either file, and write data that a second run would overwrite."""
        self._add_edit({"mount {service} /data data": 1})
        self._add_edit({"seed data tools": 3, "seed data": 1})
        self._add_edit(JOB_EDITS)
        options = f"-f {SECOND_FILE} " if RESTORE_JOB in self._projects[0].second_services else ""
        self.steps += [f"compose {options}up -d {RESTORE_JOB}", "compose up -d", "write", self._choose(AFTER_JOB)]

    def _add_restore_file(self) -> None:
        """Run the job from a file of its own, which may also declare or include the service that it depends on."""
        service = self._choose({"{service}": 1})
        self._add_edit({f"mount {service} /data data": 1})
        self._add_edit({"seed data": 1})
        if self._happens(0.5):
            self._add_edit({f"password {RESTORE_JOB}": 1})
        if self._happens(0.3):
            self._add_edit({f"include {service}": 1})
        self._add_edit({f"restore-file {service}": 2, "restore-file": 1})

        self.steps += ["compose up -d", f"compose -f {RESTORE_FILE} up -d", "write", self._choose(AFTER_RESTORE_FILE)]
        while self._happens(0.6):
            self.steps.append(self._choose(AFTER_RESTORE_FILE))

    def _add_shared_dependency(self) -> None:
        """Let a service of one file depend on a service that both files declare or include."""
        service = self._choose({"{service}": 1})
        self._add_edit({f"copy {service}": 1, f"include {service}": 1})
        self._add_edit({f"depend {{any_service}} {service}": 1})
        self._deploy_both()

        self._add_file_command({"down": 2, "down -v": 3, "stop": 2, "kill": 1, "rm -f -s": 1, f"down {service}": 2})
        while self._happens(0.5):
            self._add_file_command(COMMANDS)

    def _add_file_command(self, templates: dict[str, int]) -> None:
        self.steps.append(" ".join(["compose", *self._choose(FILE_OPTIONS).split(), self._choose(templates)]))

    def _choose(self, templates: dict[str, int], services: Iterable[str] = ()) -> str:
        project = self._projects[0]
        choice = self._random.choice
        second = sorted(project.second_services.keys() - {RESTORE_JOB}) or ["monitor"]
        return super()._choose(
            templates,
            services,
            second_service=choice(second),
            any_service=choice(sorted({*second, *project.services} - {RESTORE_JOB})),
            default_name=choice(DEFAULT_NAMES),
            second_name=choice(SECOND_NAMES),
        )


def generate_several_files_steps(seed: int, length: int) -> list[str]:
    """One in four sequences runs on a development node, and two in five end with a port clash."""
    # An odd seed adds no single-machine keys, which an `up --no-deps` breaks.
    generator = SeveralFilesGenerator(2 * seed + 1)
    generator.steps.append("development" if seed % 8 in (0, 2) else "servers")
    generator.add_first_deploy()

    ending: list[str] = []
    while len(generator.steps) + len(ending) < length:
        ending = generator.create_port_clash() if seed % 5 < 2 else []
        generator.add_round()
    return generator.steps[: length - len(ending)] + ending
