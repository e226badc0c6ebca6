"""Provides the nodes on which a release's guides and scripts run."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from functools import partial
from pathlib import Path

from examples.lab.host import REPO
from tests.harness.images import busybox_archive
from tests.harness.manual import Reader, load_stand_in_images, map_example_hosts
from tests.harness.manual_gallery import DOMAIN, command_with_private_directory
from tests.harness.release import VersionedLab, booted_lab, install_release
from tests.released.freeze import COMMITS, DIRECTORY

GIT_SERVER = "127.0.0.1:8000"  # serves /tmp/repositories


class Setup(Enum):
    NEW_NODE = "a new node"
    OLD_CLIENT = "an upgraded node, with the release's client"
    NEW_CLIENT = "an upgraded node, with the current client"


@dataclass
class Node:
    """Holds a lab whose first host is the node, followed by any workers. `client` is the source tree of its `shoal` command."""

    lab: VersionedLab
    version: str
    setup: Setup
    client: Path

    def open_guide(self, guide: str, directory: str = "") -> Reader:
        """The daemon cannot see the reader's directory, as with a laptop."""
        directory = f"/tmp/{directory or guide}"
        host = self.lab.hosts[0]
        enter = partial(command_with_private_directory, host, directory, "env", f"PYTHONPATH={self.client}")
        addresses = {"gallery.example.com": DOMAIN, "https://git.example.com": f"http://{GIT_SERVER}"}
        page = DIRECTORY / self.version / "guides" / f"{guide}.md"
        return Reader(self.lab, str(page), directory, enter, map_example_hosts(self.lab) | addresses)

    def run_script(self, name: str, steps: str) -> None:
        """Call functions of a script, in a directory that gives the stack the script's name."""
        script = DIRECTORY / self.version / "scripts" / f"{name}.sh"
        self.run_shell(name, f". {script}; {steps}")

    def run_shell(self, name: str, commands: str) -> str:
        """Run commands with the functions of helpers.sh, in the directory of the stack `name`."""
        released = install_release(COMMITS[self.version]) / "source"
        settings = f"STACK={name} GIT=http://{GIT_SERVER} RELEASED={released}"
        reader = self.open_guide("README", name)
        return reader.run(f"trap - EXIT; {settings}; . {DIRECTORY}/helpers.sh; {commands}")

    def upgrade(self) -> None:
        host = self.lab.hosts[0]
        host.assert_runs_release()
        host.install_current()
        host.stop()
        host.start()
        self.lab.cluster.until_ready()
        if self.setup is Setup.NEW_CLIENT:
            self.client = REPO


@contextmanager
def start_node(
    version: str, setup: Setup, *, is_development: bool = False, workers: int = 0, flags: Sequence[str] = ()
) -> Iterator[Node]:
    """Start a manager with remote access, or a development node. Unless it is a new node, it runs the release until `upgrade`."""
    mode = ["--dev"] if is_development else []
    with booted_lab(managers=1, workers=workers, flags=[*mode, *flags]) as lab:
        node = Node(lab, version, setup, REPO)
        if setup is not Setup.NEW_NODE:
            lab.each(lambda host: host.install(COMMITS[version]))
            node.client = lab.hosts[0].release / "source"
        lab.each(lambda host: host.start())
        lab.load(busybox_archive())
        load_stand_in_images(lab)

        reader = node.open_guide("cluster")
        assert (version in reader.run("shoal --version")) == (setup is not Setup.NEW_NODE)
        if not is_development:
            reader.run_block("shoal swarm init")
            reader.run_block("shoal cluster api enable")
        for worker in lab.workers:
            lab.cluster.join(worker)
        if workers:
            lab.cluster.until_ready()
        reader.run(f"mkdir /tmp/repositories; busybox httpd -p {GIT_SERVER} -h /tmp/repositories")
        yield node
