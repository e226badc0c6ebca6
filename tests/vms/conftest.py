"""Provides a single-host lab for the tests in this directory: one VM with cgroup v2 that runs shoald."""

import os
from collections.abc import Iterator
from pathlib import Path

import docker
import pytest

from examples.lab.hosts import Host, Lab
from examples.lab.layout import Blueprint, Folder
from examples.lab.vms import image
from tests.harness.images import busybox_archive

_MEMORY = 640  # MiB: enough for memory-limited containers and the page cache


@pytest.fixture(scope="module")
def vm() -> Iterator[Host]:
    directory = Folder.named(f"vm-{os.getpid()}")
    vms = image.prepare_vms(Path(os.environ.get("SHOAL_VMS", image.CACHE)), directory.group, memory=_MEMORY, cpus=2)
    lab = Lab.up(directory, Blueprint(managers=1, workers=0, vms=vms))
    try:
        yield lab.host("manager1")
    finally:
        lab.down()


@pytest.fixture(scope="module")
def client(vm: Host) -> Iterator[docker.DockerClient]:
    client = docker.DockerClient(vm.url, timeout=120)
    client.images.load(busybox_archive().read_bytes())
    yield client
    client.close()


@pytest.fixture
def machine() -> Iterator[Host]:
    """Provide a VM of the test's own, which is not booted yet."""
    directory = Folder.named(f"power-{os.getpid()}")
    vms = image.prepare_vms(Path(os.environ.get("SHOAL_VMS", image.CACHE)), directory.group)
    lab = Lab.up(directory, Blueprint(managers=1, workers=0, vms=vms), start=False)
    try:
        yield lab.host("manager1")
    finally:
        lab.down()
