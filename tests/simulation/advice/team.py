"""Holds a repository, a laptop and a deploy script, and performs what a message advises."""

import base64
import io
import json
import re
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import yaml

from tests.harness.git_repository import GitRepository
from tests.simulation.sequences.virtual import VirtualCluster
from tests.simulation.variables.checkout import Checkout

SECRET = "hunter2"
Files = dict[str, str]


def compose(web: str = "", rest: str = "", image: str = "app") -> Files:
    """Return a project without a name, so that advice has to repeat -p. Each commit has another image for `release`."""
    services = f"services:\n  web: {{image: '{image}', {web}}}\n  release: {{image: 'release:1'}}\n"
    return {"compose.yaml": f"{services}{rest}\n"}


class Clone(Checkout):
    def __init__(self, cluster: VirtualCluster, directory: Path, origin: GitRepository) -> None:
        directory.parent.mkdir()
        super().__init__(cluster, directory)
        origin.git("clone", "-q", ".", str(directory))
        self._repository = GitRepository(directory)

    def write(self, files: Files) -> None:
        self._repository.write(files)

    def git(self, command: str) -> None:
        self._repository.directory = self.directory
        self._repository.git("-c", "protocol.file.allow=always", *shlex.split(command))


class Team:
    """The script runs its `steps`, and then the command `up`, in the clone `job`. Other methods that take `text` are remedies."""

    def __init__(self, cluster: VirtualCluster, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.cluster = cluster
        self.daemon = cluster.daemon
        self.directory = directory
        self.monkeypatch = monkeypatch
        self.origin = GitRepository(directory / "origin")
        self.stack = "shop"
        self.up = "up --wait -p shop"
        self.steps: list[Callable[[Clone], object]] = []
        self.clone_name = "checkout"
        self._clone_count = 0
        self.laptop: Clone
        self._job: Clone | None = None

    def clone(self) -> Clone:
        self._clone_count += 1
        return Clone(self.cluster, self.directory / str(self._clone_count) / self.clone_name, self.origin)

    def start(self, committed: Files, uncommitted: Files | None = None) -> None:
        self.origin.commit({".gitignore": "/config\n", **committed})  # the client's settings
        self.laptop = self.clone()
        self.laptop.write(uncommitted or {})

    def deploy(self, committed: Files, uncommitted: Files | None = None, flags: str = "") -> None:
        self.start(committed, uncommitted)
        self.laptop.shoal(f"{self.up} {flags}")

    @property
    def job(self) -> Clone:
        if self._job is None:
            self.start_job()
        return self._job

    def start_job(self, clone: Clone | None = None) -> None:
        self._job = clone or self.clone()
        for step in self.steps:
            step(self.job)

    def fail(self) -> str:
        """Run the script's command, which must fail and change nothing. Return its output."""
        before = self.cluster.get("/services")
        result = self.cluster.run_command(self.job.directory, shlex.split(self.up), None)
        assert result.code, result.output
        assert self.cluster.get("/services") == before
        return result.output

    def commit_release(self) -> None:
        text = (self.origin.directory / "compose.yaml").read_text()
        self.origin.commit({"compose.yaml": text.replace("release:1", "release:2")})

    def commit(self, files: Files) -> None:
        self.origin.commit(files)
        self.job.git("pull -q")

    def inspect(self, service: str) -> dict[str, Any]:
        return self.cluster.get(f"/services/{self.stack}_{service}")["Spec"]

    def describe_web(self) -> str:
        """Return its spec, and the content of its configs."""
        spec = self.inspect("web")
        references = spec["TaskTemplate"]["ContainerSpec"].get("Configs", ())
        configs = (self.cluster.get(f"/configs/{each['ConfigID']}") for each in references)
        return json.dumps([spec, *(base64.b64decode(config["Spec"]["Data"]).decode() for config in configs)])

    def run_there(self, text: str) -> None:
        _run(self.laptop, text)

    def run_here(self, text: str) -> None:
        _run(self.job, text)

    def run_once(self, text: str) -> None:
        """Repeat the script's command with more arguments."""
        self.job.shoal(f"{self.up} {text.removeprefix('shoal up ')}")

    def add_flags(self, text: str) -> None:
        self.up += f" {text}"

    def drop_flags(self, text: str) -> None:
        assert text in self.up
        self.up = self.up.replace(text, "")

    def add_step(self, step: Callable[[Clone], object]) -> None:
        self.steps.append(step)
        step(self.job)

    def add_git_step(self, text: str) -> None:
        self.add_step(lambda job: job.git(text.removeprefix("git ")))

    def copy_from_laptop(self, name: str) -> None:
        self.add_step(lambda job: job.write({name: (self.laptop.directory / name).read_text()}))

    def repeat_edit(self, name: str) -> None:
        self.add_step(lambda job: job.write({name: (job.directory / name).read_text().replace("sample", SECRET)}))

    def commit_there(self, text: str) -> None:
        for command in ("add -A", "commit -qm edit"):
            self.laptop.git(command)
        self.origin.git("pull", "-q", str(self.laptop.directory))
        self.job.git("pull -q")

    def commit_at_top_level(self, text: str) -> None:
        assert isinstance(yaml.safe_load(text), dict)
        self.commit({"compose.yaml": f"{(self.origin.directory / 'compose.yaml').read_text()}{text}\n"})

    def commit_replacement(self, old: str, new: str) -> None:
        text = (self.origin.directory / "compose.yaml").read_text()
        assert old in text
        self.commit({"compose.yaml": text.replace(old, new)})


def _run(clone: Clone, command: str) -> None:
    """Fill in the placeholders, and type the secret if the command asks for a value."""
    arguments = command.removeprefix("shoal ")
    arguments = re.sub(r"\bFILE\b", "app.env", re.sub(r"\bNAME\b", "KEY", arguments))
    with patch("sys.stdin", io.TextIOWrapper(io.BytesIO(SECRET.encode()))):
        clone.shoal(arguments)
