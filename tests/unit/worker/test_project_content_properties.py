"""Tests on real directories that no sequence of edits, downloads, clones, rollbacks and crashes loses the application's data."""

import os
import random
from contextlib import suppress
from itertools import count

import pytest

from common.compose.errors import ComposeError
from tests.harness.project_volume import ProjectVolume, read_files, write_files
from worker.volumes import project_content

pytestmark = pytest.mark.long

SHARED_NAMES = ("a", "b", "b/inner", "key.tmp", "uploads/a", "uploads/b.tmp", "cache.tmp/a", "cache.tmp/deep/b")
SOURCE_NAMES = ("main", "uploads/.htaccess", "src/a", "src/deep/b")  # the application never writes these
NAME_IS_TAKEN = (FileExistsError, IsADirectoryError, NotADirectoryError)


class Crash(BaseException):
    """Stands in for a killed daemon: no error handler runs."""


def source_files(files: dict[str, str]) -> dict[str, str]:
    return {name: text for name, text in files.items() if name in SOURCE_NAMES}


class Scenario:
    def __init__(self, volume: ProjectVolume, seed: int) -> None:
        self.volume = volume
        self.random = random.Random(seed)
        self.versions = count()
        self.application_files: dict[str, str] = {}
        volume.ignore("*.tmp")
        volume.deploy({"main": "first"})
        self.history = [(volume.deployed, {"main": "first"})]

    def edit(self) -> None:
        for name in self.random.sample(SHARED_NAMES + SOURCE_NAMES, 2):
            with suppress(*NAME_IS_TAKEN):
                write_files(self.volume.checkout, {name: f"edit {next(self.versions)}"})

    def delete(self) -> None:
        files = sorted(read_files(self.volume.checkout).items())
        self.volume.check_out({name: text for name, text in files if self.random.random() < 0.6})

    def write_as_application(self) -> None:
        written = {self.random.choice(SHARED_NAMES): f"data {next(self.versions)}"}
        with suppress(*NAME_IS_TAKEN):
            write_files(self.volume.content, written)
            self.application_files |= written

    def download(self) -> None:
        self.volume.check_out(self.volume.files())

    def clone(self) -> None:
        files = read_files(self.volume.checkout)
        self.volume.check_out({name: text for name, text in files.items() if ".tmp" not in name})

    def deploy(self) -> None:
        # An interrupted delivery may still delete what its own plan named.
        is_settled = project_content.is_delivered(self.volume.root, self.volume.deployed.image)
        before = self.volume.files() if is_settled else {}
        try:
            notes = self.volume.send()
        except ComposeError:
            assert self.application_files
            return
        self.history.append((self.volume.deployed, source_files(read_files(self.volume.checkout))))
        self.start_task()
        deleted = before.keys() - self.volume.files().keys()
        assert all(f"./app/{name}" in notes for name in deleted)
        assert not any(".tmp" in name for name in deleted)

    def roll_back(self) -> None:
        self.history.append(self.random.choice(self.history))
        self.start_task()

    def start_task(self) -> None:
        """Deliver the latest generation. Sometimes crash at a random system call."""
        generation, expected = self.history[-1]
        calls = count(-self.random.randrange(20))

        def crashing(function):
            def call(*arguments, **options):
                if next(calls) == 0:
                    raise Crash
                return function(*arguments, **options)

            return call

        with pytest.MonkeyPatch.context() as patch, suppress(Crash):
            for name in ("rename", "unlink", "mkdir", "rmdir"):
                patch.setattr(os, name, crashing(getattr(os, name)))
            self.volume.roll_back(generation)
            assert source_files(self.volume.files()) == expected


@pytest.mark.parametrize("seed", range(20))
def test_the_applications_files_survive_and_source_files_converge(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(project_content, "syncfs", lambda root: None)
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    scenario = Scenario(ProjectVolume(tmp_path), seed)
    weights = {
        scenario.edit: 4,
        scenario.delete: 2,
        scenario.write_as_application: 1,
        scenario.download: 2,
        scenario.clone: 1,
        scenario.deploy: 6,
        scenario.roll_back: 2,
        scenario.start_task: 1,
    }
    for step in scenario.random.choices(list(weights), list(weights.values()), k=100):
        step()
        assert scenario.application_files.items() <= scenario.volume.files().items(), step.__name__
