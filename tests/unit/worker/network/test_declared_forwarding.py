"""Tests which sysctl files count as the administrator's wish for forwarding."""

from pathlib import Path

import pytest

from worker.network.firewall.declared_forwarding import list_declared_versions

ON = "net.ipv4.ip_forward = 1\n"
OFF = "net.ipv4.ip_forward=0\n"


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"etc/sysctl.conf": f"#{ON}"}, set()),
        ({"etc/sysctl.d/50-own.conf": f"{ON}-net/ipv6/conf/all/forwarding=1"}, {4, 6}),
        ({"etc/sysctl.d/50-own.conf": ON, "usr/lib/sysctl.d/60-provider.conf": OFF}, set()),
        ({"usr/lib/sysctl.d/50-package.conf": ON, "etc/sysctl.d/50-package.conf": ""}, set()),
        ({"etc/sysctl.d/60-provider.conf": OFF, "etc/sysctl.conf": ON}, {4}),
    ],
)
def test_last_assignment_decides(tmp_path: Path, files: dict[str, str], expected: set[int]) -> None:
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    assert list_declared_versions(tmp_path) == expected
