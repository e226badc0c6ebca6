"""Tests labels under Debian's SELinux policy, which is permissive here because the VM's own files are unlabeled."""

from collections.abc import Iterator

import pytest

from common.version import VERSION
from tests.vms.installed import SystemdVm, boot_systemd_vm
from tests.vms.test_installation import IMPORT_IMAGE_SCRIPT
from tests.vms.wheel_install import install

pytestmark = pytest.mark.slow
CONTAINER_FILE_LABEL = "system_u:object_r:container_file_t:s0"


@pytest.fixture(scope="module")
def selinux_vm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SystemdVm]:
    with boot_systemd_vm(tmp_path_factory.mktemp("selinux"), selinux=True) as vm:
        vm.run("sh", "-c", "mkdir -p /etc/shoal && echo 'selinux-enabled = true' >/etc/shoal/shoald.toml")
        install(vm, VERSION, tmp_path_factory.mktemp("wheel"))
        vm.run("sh", "-ec", IMPORT_IMAGE_SCRIPT)
        yield vm


def file_label(selinux_vm: SystemdVm, path: str) -> str:
    return selinux_vm.run("stat", "--format", "%C", path).strip()


def avc_denials(selinux_vm: SystemdVm) -> list[str]:
    """Return the AVC denials of containers' file and directory access since the last call."""
    lines = selinux_vm.run("dmesg", "--read-clear").splitlines()
    denied = [line for line in lines if "avc:  denied" in line and "scontext=system_u:system_r:container_t" in line]
    return [line for line in denied if line.partition("tclass=")[2].startswith(("file ", "dir "))]


def test_containers_and_relabeled_volumes_get_selinux_labels(selinux_vm: SystemdVm) -> None:
    assert "name=selinux" in selinux_vm.run("shoal", "info", "--format", "{{.SecurityOptions}}")
    selinux_vm.run(
        "sh", "-c", "mkdir -p /srv/plain /srv/shared /srv/own && tee /srv/plain/f /srv/shared/f /srv/own/f </dev/null"
    )
    probe_script = "read label </proc/self/attr/current; echo $label; echo >/new; read word </data/f; :"
    run = ["shoal", "run", "--rm"]
    avc_denials(selinux_vm)

    first = selinux_vm.run(*run, "--volume", "/srv/shared:/data:z", "box", "sh", "-c", probe_script).strip("\0\n")
    assert first.startswith("system_u:system_r:container_t:s0:c")
    assert file_label(selinux_vm, "/srv/shared/f") == CONTAINER_FILE_LABEL
    second = selinux_vm.run(*run, "--volume", "/srv/own:/data:Z", "box", "sh", "-c", probe_script).strip("\0\n")
    assert second != first
    assert file_label(selinux_vm, "/srv/own/f") == CONTAINER_FILE_LABEL + second.removeprefix(
        "system_u:system_r:container_t:s0"
    )
    assert avc_denials(selinux_vm) == []

    selinux_vm.run(*run, "--volume", "/srv/plain:/data", "box", "sh", "-c", probe_script)
    assert avc_denials(selinux_vm)
    assert "container_t" not in selinux_vm.run(
        *run, "--security-opt", "label=disable", "box", "sh", "-c", "cat /proc/self/attr/current"
    )
