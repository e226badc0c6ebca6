"""Tests labels under Debian's SELinux policy, which is permissive here because the VM's own files are unlabeled."""

from collections.abc import Iterator

import pytest

from common.version import VERSION
from tests.vms.installed import SystemdVm, boot_systemd_vm
from tests.vms.test_installation import IMPORT_IMAGE_SCRIPT, install

pytestmark = pytest.mark.slow
CONTAINER_FILE_LABEL = "system_u:object_r:container_file_t:s0"


@pytest.fixture(scope="module")
def here(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SystemdVm]:
    with boot_systemd_vm(tmp_path_factory.mktemp("selinux"), selinux=True) as made:
        made.run("sh", "-c", "mkdir -p /etc/shoal && echo 'selinux-enabled = true' >/etc/shoal/shoald.toml")
        install(made, VERSION, tmp_path_factory.mktemp("wheel"))
        made.run("sh", "-ec", IMPORT_IMAGE_SCRIPT)
        yield made


def file_label(here: SystemdVm, path: str) -> str:
    return here.run("stat", "--format", "%C", path).strip()


def avc_denials(here: SystemdVm) -> list[str]:
    """Return the AVC denials of containers' file and directory access since the last call."""
    lines = here.run("dmesg", "--read-clear").splitlines()
    denied = [line for line in lines if "avc:  denied" in line and "scontext=system_u:system_r:container_t" in line]
    return [line for line in denied if line.partition("tclass=")[2].startswith(("file ", "dir "))]


def test_containers_and_relabeled_volumes_get_selinux_labels(here: SystemdVm) -> None:
    assert "name=selinux" in here.run("shoal", "info", "--format", "{{.SecurityOptions}}")
    here.run(
        "sh", "-c", "mkdir -p /srv/plain /srv/shared /srv/own && tee /srv/plain/f /srv/shared/f /srv/own/f </dev/null"
    )
    look = "read label </proc/self/attr/current; echo $label; echo >/new; read word </data/f; :"
    run = ["shoal", "run", "--rm"]
    avc_denials(here)

    first = here.run(*run, "--volume", "/srv/shared:/data:z", "box", "sh", "-c", look).strip("\0\n")
    assert first.startswith("system_u:system_r:container_t:s0:c")
    assert file_label(here, "/srv/shared/f") == CONTAINER_FILE_LABEL
    second = here.run(*run, "--volume", "/srv/own:/data:Z", "box", "sh", "-c", look).strip("\0\n")
    assert second != first
    assert file_label(here, "/srv/own/f") == CONTAINER_FILE_LABEL + second.removeprefix(
        "system_u:system_r:container_t:s0"
    )
    assert avc_denials(here) == []

    here.run(*run, "--volume", "/srv/plain:/data", "box", "sh", "-c", look)
    assert avc_denials(here)
    assert "container_t" not in here.run(
        *run, "--security-opt", "label=disable", "box", "sh", "-c", "cat /proc/self/attr/current"
    )
