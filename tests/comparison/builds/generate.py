"""Generates a project from a seed, and edits one of its inputs at a time."""

from collections.abc import Sequence
from itertools import count
from pathlib import PurePath
from random import Random
from typing import TypeVar

from tests.comparison.builds.files import FILE_VERSIONS, SECRET_FILE
from tests.comparison.builds.grammar import CHOICES, FIRST_STAGE, INSTRUCTIONS, LAST_STAGE, OPTIONS, STAGE_READERS
from tests.comparison.builds.project import SLOT, Line, Project

T = TypeVar("T")
SECRET_EDIT = "change the secret's value"


class Generator:
    def __init__(self, seed: int) -> None:
        self.name = f"seed{seed}"
        self._random = Random(seed)
        self._numbers = count(1)

    def create_project(self) -> Project:
        first = [FIRST_STAGE, *self._random.sample(INSTRUCTIONS, 3)]
        last = [LAST_STAGE, *self._random.sample(INSTRUCTIONS, 5)]
        last.insert(self._random.randint(1, len(last)), self._random.choice(STAGE_READERS))
        return Project(
            name=self.name,
            stages=[[*map(self._create_line, templates)] for templates in (first, last)],
            files={name: self._random.choice(versions) for name, versions in FILE_VERSIONS.items()},
            options={name: self._random.choice(values) for name, values in OPTIONS.items()},
        )

    def edit(self, project: Project) -> str:
        """Change one input, and return a description."""
        weights = {
            self._edit_line: 8,
            self._edit_file: 6,
            self._add_line: 2,
            self._remove_line: 1,
            self._edit_option: 2,
            self._edit_secret: 4 if "type=secret" in project.render_dockerfile() else 0.5,
        }
        [edit] = self._random.choices([*weights], [*weights.values()])
        return edit(project)

    def _create_line(self, template: str) -> Line:
        values = {slot: self._random.choice(CHOICES[slot]) for slot in SLOT.findall(template)}
        return Line(template, next(self._numbers), values)

    def _choose_other(self, values: Sequence[T], current: T) -> T:
        return self._random.choice([value for value in values if value != current])

    def _edit_line(self, project: Project) -> str:
        """Prefer a RUN with flags, whose inputs are the easiest to omit from a cache key."""
        lines = [line for line in project.lines if line.values]
        weights = [4 if line.render().startswith("RUN --") else 1 for line in lines]
        [line] = self._random.choices(lines, weights)
        before = line.render()
        slot = self._random.choice([*line.values])
        line.values[slot] = self._choose_other(CHOICES[slot], line.values[slot])
        return f"change {before!r} to {line.render()!r}"

    def _add_line(self, project: Project) -> str:
        stage = self._random.choice(project.stages)
        line = self._create_line(self._random.choice(INSTRUCTIONS))
        stage.insert(self._random.randint(1, len(stage)), line)
        return f"add {line.render()!r}"

    def _remove_line(self, project: Project) -> str:
        stage = self._random.choice(project.stages)
        if len(stage) == 1:
            return self._add_line(project)
        line = stage.pop(self._random.randrange(1, len(stage)))
        return f"remove {line.render()!r}"

    def _edit_file(self, project: Project) -> str:
        """Prefer the files that the Dockerfile names."""
        dockerfile = project.render_dockerfile()
        names = [name for name, versions in FILE_VERSIONS.items() if len(versions) > 1 and name != SECRET_FILE]
        weights = [5 if PurePath(name).parts[1] in dockerfile else 1 for name in names]
        [name] = self._random.choices(names, weights)
        project.files[name] = self._choose_other(FILE_VERSIONS[name], project.files[name])
        return f"change {name} to version {FILE_VERSIONS[name].index(project.files[name])}"

    def _edit_option(self, project: Project) -> str:
        name = self._random.choice([*OPTIONS])
        project.options[name] = self._choose_other(OPTIONS[name], project.options[name])
        return f"change the {name} to {project.options[name]!r}"

    def _edit_secret(self, project: Project) -> str:
        project.files[SECRET_FILE] = self._choose_other(FILE_VERSIONS[SECRET_FILE], project.files[SECRET_FILE])
        return SECRET_EDIT
