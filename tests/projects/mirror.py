"""Serves images under their Docker Hub names to a lab's hosts, which cannot reach the internet."""

import json
from collections.abc import Mapping

from examples.lab.hosts import Lab
from examples.lab.layout import OUTSIDE, LabError
from tests.harness.wait import until

_ADDRESS = f"{OUTSIDE}:5001"
MIRROR_URL = f"http://{_ADDRESS}"


def start_mirror(lab: Lab, archives: Mapping[str, bytes]) -> None:
    """Run a registry on the lab's bridge until the lab stops. `archives` maps names such as library/nginx:1.28 to image archives."""
    directory = lab.folder.path / "mirror"
    directory.mkdir()
    config = {
        "version": 0.1,
        "http": {"addr": _ADDRESS},
        "storage": {"filesystem": {"rootdirectory": str(directory / "data")}},
    }
    (directory / "config.yml").write_text(json.dumps(config))
    lab.outside("sh", "-c", f"setsid --fork docker-registry serve {directory}/config.yml >{directory}/log 2>&1")
    until(lambda: _is_listening(lab), "the mirror is listening")
    publish_images(lab, archives)


def publish_images(lab: Lab, archives: Mapping[str, bytes]) -> None:
    file = lab.folder.path / "mirror" / "image.tar"
    for name, archive in archives.items():
        file.write_bytes(archive)
        options = ["--insecure-policy", "--dest-tls-verify=false", "--dest-compress-level=1"]
        lab.outside("skopeo", "copy", *options, f"docker-archive:{file}", f"docker://{_ADDRESS}/{name}")
        file.unlink()


def _is_listening(lab: Lab) -> bool:
    try:
        lab.outside("curl", "--silent", "--fail", "--noproxy", "*", f"{MIRROR_URL}/v2/")
    except LabError:
        return False
    return True
