"""Starts a daemon for each way to build, so that none gets cache hits from another. Sequences share the daemons."""

import os
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.comparison.builds.files import create_base_archives
from tests.comparison.builds.project import DOWNLOAD_PORT, Project
from tests.comparison.builds.pushed import forward_registry
from tests.comparison.builds.results import Build, read_build
from tests.comparison.targets import COMMAND_TIMEOUT, select_source
from tests.harness import warm
from tests.harness.daemon import REPO, TMPFS_DIR, Daemon, daemon
from tests.harness.docker_engine import docker_engine
from tests.harness.machine import run_in_netns
from tests.harness.plugins import PLUGINS
from tests.harness.release import install_release

_AGENT_SOCKET = "agent.sock"


@dataclass
class Builder:
    """Runs `shoal build`. `source` holds a release to run instead of the checkout."""

    engine: Daemon
    checkouts: Path
    source: Path | None = None

    def start(self) -> None:
        self.engine.start(through=self._daemon_wrapper())
        for archive in create_base_archives():
            path = self.engine.directory / "image.tar"
            path.write_bytes(archive)
            self.engine.docker("load", "-i", str(path))

    def build(self, project: Project, *flags: str) -> Build:
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.engine.directory / project.name),
            "DOCKER_HOST": self.engine.url,
            "SSH_AUTH_SOCK": str(self.checkouts / _AGENT_SOCKET),
            "BUILDX_GIT_INFO": "0",
            "GOMAXPROCS": "1",
            "GOGC": "off",
        }
        with warm.Popen(
            self.engine.inside(*self._command(project), *flags),
            cwd=self.checkouts / project.name,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            try:
                output, _ = process.communicate(timeout=COMMAND_TIMEOUT)
            finally:
                process.kill()
        if process.returncode:
            return Build(False, output)
        return read_build(self.engine, self._find_image(project), output)

    def _daemon_wrapper(self) -> list[str]:
        return ["env", f"--chdir={self.source}", *select_source(self.source)] if self.source else []

    def _shoal(self) -> list[str]:
        wrapper = select_source(self.source) if self.source else []
        return [*wrapper, sys.executable, "-m", "shoal", "-H", self.engine.url]

    def _command(self, project: Project) -> list[str]:
        return [*self._shoal(), "build", *project.list_arguments()]

    def _find_image(self, project: Project) -> str:
        return f"localhost/{project.name}:latest"


class BuildxBuilder(Builder):
    def _command(self, project: Project) -> list[str]:
        return [str(PLUGINS / "docker-buildx"), "build", *project.list_arguments()]


class DockerBuilder(BuildxBuilder):
    def _daemon_wrapper(self) -> list[str]:
        return ["env", f"PATH={REPO}/.venv/peer-sid:{os.environ['PATH']}", "GOMAXPROCS=1", "GOGC=400"]


class CacheFromBuilder(Builder):
    """Builds as a CI job does: with the previous image, and without a local cache."""

    def build(self, project: Project, *flags: str) -> Build:
        self.engine.call_api("/build/prune", "POST", all="1")
        image = self._find_image(project)
        if self.engine.status(f"/images/{image}/json", "GET") == 200:
            flags += ("--cache-from", image)
        return super().build(project, *flags)


class UpBuilder(Builder):
    def _command(self, project: Project) -> list[str]:
        return [*self._shoal(), "up", "--detach"]

    def _find_image(self, project: Project) -> str:
        service = self.engine.call_api(f"/services/{project.name}_app")
        reference = service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
        return str(self.engine.call_api(f"/images/{reference}/json")["Id"])


CLIENTS = {"buildx": BuildxBuilder, "build": Builder, "cache-from": CacheFromBuilder, "up": UpBuilder}


@dataclass
class Targets:
    checkouts: Path
    docker: Builder
    uncached: Builder
    cached: dict[str, Builder]


class _DownloadHandler(SimpleHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def _serve_downloads(engine: Daemon, directory: Path) -> Iterator[None]:
    handler = partial(_DownloadHandler, directory=str(directory))
    create_server = partial(ThreadingHTTPServer, ("127.0.0.1", DOWNLOAD_PORT), handler)
    with run_in_netns(Path("/run/netns", engine.netns), create_server) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


@contextmanager
def start_targets(clients: Sequence[str], release: str = "") -> Iterator[Targets]:
    subprocess.run([REPO / "packaging/peer"], check=True)
    subprocess.run([REPO / "packaging/peer", "sid"], check=True)
    source = install_release(release) / "source" if release else None
    with ExitStack() as stack:
        checkouts = Path(stack.enter_context(TemporaryDirectory(dir=TMPFS_DIR, prefix="shoal-builds-")))
        agent = subprocess.Popen(["ssh-agent", "-D", "-a", checkouts / _AGENT_SOCKET], stdout=subprocess.DEVNULL)
        stack.enter_context(agent)
        stack.callback(agent.kill)

        def create_builder(kind: type[Builder]) -> Builder:
            return kind(stack.enter_context(daemon("--registry", "localhost:5000", start=False)), checkouts, source)

        docker = DockerBuilder(stack.enter_context(docker_engine("--iptables=false", "--ip6tables=false")), checkouts)
        uncached = create_builder(Builder)
        cached = {name: create_builder(CLIENTS[name]) for name in clients}

        uncached.start()  # also starts the fork server, which the others share
        with ThreadPoolExecutor() as pool:
            list(pool.map(Builder.start, [docker, *cached.values()]))
        for builder in (docker, uncached, *cached.values()):
            stack.enter_context(_serve_downloads(builder.engine, checkouts))
        stack.enter_context(forward_registry(uncached.engine, docker.engine))
        yield Targets(checkouts, docker, uncached, cached)
