"""Tests which process the kernel kills when a 1 GB server runs out of memory."""

import pytest

from examples.lab.layout import LabError
from tests.harness.lab import lab

pytestmark = pytest.mark.slow
# dd keeps its buffer while the pipe is full. The application is the largest process, which the kernel would otherwise choose.
APPLICATION = "dd if=/dev/zero bs=600M count=1 | { head -c 1 >/dev/null; echo ready; sleep 1d; }"
DOCKERFILE = "FROM busybox\nRUN dd if=/dev/zero of=/dev/null bs=500M count=1\n"


def test_build_is_killed_instead_of_a_larger_application() -> None:
    with lab(managers=1, workers=0) as hosts:
        (host,) = hosts.hosts
        memory = host.group.cgroup.controller_dir("memory")
        limits = {"memory.limit_in_bytes": "1G", "memory.swappiness": "0", "memory.max": "1G", "memory.swap.max": "0"}
        for name, value in limits.items():
            if (memory / name).exists():
                (memory / name).write_text(value)

        host.shoal("run", "--detach", "--name", "app", "busybox", "sh", "-c", APPLICATION)
        hosts.cluster.until(lambda: "ready" in host.shoal("logs", "app"), "the application has its memory")
        context = hosts.folder.path / "context"
        context.mkdir()
        (context / "Dockerfile").write_text(DOCKERFILE)

        with pytest.raises(LabError, match="137"):
            host.shoal("build", str(context))
        assert host.shoal("exec", "app", "pidof", "dd")
