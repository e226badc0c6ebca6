"""Runs the scripts of the workflow's jobs `install` and `client`, with a bare lab host and local stand-ins for the official images."""

import io
from pathlib import Path
from zipfile import ZipFile

import pytest

from cli.provision.bundle import build_bundle
from examples.lab.host import REPO
from tests.harness.machine import run
from tests.harness.servers import bare_servers, dependency_wheels
from tests.projects.gallery import serve_images

pytestmark = pytest.mark.slow


def test_script_installs_shoal_and_deploys_the_tutorial(tmp_path: Path) -> None:
    with bare_servers(1) as servers:
        serve_images(servers)
        [host] = servers.hosts
        with ZipFile(io.BytesIO(build_bundle("").data)) as bundle:
            wheel = bundle.extract(bundle.namelist()[0], servers.laptop.directory)

        environment = ["PYTHONPATH=", f"TMPDIR={tmp_path}", "PIP_NO_INDEX=1", f"PIP_FIND_LINKS={dependency_wheels()}"]
        script = [str(REPO / "packaging/check-installation"), wheel, servers.address(host, "admin")]
        output = run(*servers.laptop.command(*environment, *script), stdin="", timeout=900)
        assert "The gallery kept its photo" in output


def test_client_script_passes_on_linux() -> None:
    assert "The client works" in run(str(REPO / "packaging/check-client"), timeout=600)
