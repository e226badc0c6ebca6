"""Runs the script of the workflow's `install` job on a bare lab host, with local stand-ins for the official images."""

import io
import shutil
from zipfile import ZipFile

import pytest

from cli.provision.bundle import build_bundle
from examples.lab.host import REPO
from tests.harness.servers import bare_servers
from tests.projects.gallery import EXAMPLE, serve_images

pytestmark = pytest.mark.slow


def test_script_installs_shoal_and_deploys_the_tutorial() -> None:
    with bare_servers(1) as servers:
        serve_images(servers)
        [host] = servers.hosts
        checkout = host.root / "tmp/checkout"
        shutil.copytree(REPO / "packaging", checkout / "packaging")
        shutil.copytree(EXAMPLE, checkout / "examples/django")
        with ZipFile(io.BytesIO(build_bundle("").data)) as bundle:
            bundle.extractall(checkout)

        command = "cd /tmp/checkout && packaging/check-installation shoal-*.whl"
        output = host.run(
            "env", "--ignore-environment", "HOME=/root", "PATH=/usr/bin", "sh", "-c", command, timeout=900
        )
        assert "The gallery kept its photo" in output
