"""Tests reading a host's directly connected subnets from the kernel routing table."""

from pathlib import Path

from common.net.local_addresses import connected_subnets

ROUTES = """\
Iface	Destination	Gateway 	Flags	RefCnt	Use	Metric	Mask		MTU	Window	IRTT
eth0	00000000	014D4D0A	0003	0	0	0	00000000	0	0	0
eth0	0000000A	00000000	0001	0	0	0	00FFFFFF	0	0	0
tun0	0000080A	00000000	0001	0	0	0	0000FEFF	0	0	0
eth0	0000100A	014D4D0A	0003	0	0	0	0000FFFF	0	0	0
br-0jfvypswucru	0000000A	00000000	0001	0	0	0	00FFFFFF	0	0	0
shoal0	000010AC	00000000	0001	0	0	0	0000FFFF	0	0	0
"""


def test_only_directly_connected_host_subnets_are_returned(tmp_path: Path) -> None:
    (tmp_path / "route").write_text(ROUTES)
    assert connected_subnets(tmp_path / "route") == ["10.0.0.0/24", "10.8.0.0/15"]
