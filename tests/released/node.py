"""Provides the nodes on which the previous release's guides run."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from functools import partial
from pathlib import Path

from common.version import VERSION
from examples.lab.host import REPO
from tests.harness.manual import Reader, load_stand_in_images, map_example_hosts
from tests.harness.manual_gallery import DOMAIN, command_with_private_directory
from tests.harness.release import PREVIOUS_RELEASE, VersionedLab, booted_lab
from tests.released.freeze import FROZEN

GIT_SERVER = "127.0.0.1:8000"


class Setup(Enum):
    NEW_NODE = "a new node"
    OLD_CLIENT = "an upgraded node, with the release's client"
    NEW_CLIENT = "an upgraded node, with the current client"


@dataclass
class Node:
    """Holds a lab of one host. `client` is the source tree of its `shoal` command."""

    lab: VersionedLab
    setup: Setup
    client: Path

    def open_guide(self, guide: str, directory: str = "") -> Reader:
        """The daemon cannot see the reader's directory, as with a laptop."""
        directory = f"/tmp/{directory or guide}"
        host = self.lab.hosts[0]
        enter = partial(command_with_private_directory, host, directory, "env", f"PYTHONPATH={self.client}")
        addresses = {"gallery.example.com": DOMAIN, "https://git.example.com": f"http://{GIT_SERVER}"}
        page = FROZEN / "guides" / f"{guide}.md"
        return Reader(self.lab, str(page), directory, enter, map_example_hosts(self.lab) | addresses)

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
def start_node(setup: Setup) -> Iterator[Node]:
    """Start a manager with remote access. Unless it is a new node, it runs the release until `upgrade`."""
    with booted_lab(managers=1, workers=0) as lab:
        [host] = lab.hosts
        node = Node(lab, setup, REPO)
        if setup is not Setup.NEW_NODE:
            host.install(PREVIOUS_RELEASE)
            node.client = host.release / "source"
        host.start()
        load_stand_in_images(lab)

        reader = node.open_guide("cluster")
        assert (VERSION in reader.run("shoal --version")) == (setup is Setup.NEW_NODE)
        reader.run_block("shoal swarm init")
        reader.run_block("shoal cluster api enable")
        yield node
