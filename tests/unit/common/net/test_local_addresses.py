"""Tests reading a host's subnets from the kernel routing table."""

from pathlib import Path

from common.net.local_addresses import MAX_HOST_SUBNETS, routed_host_subnets

ROUTES = """\
Iface	Destination	Gateway 	Flags	RefCnt	Use	Metric	Mask		MTU	Window	IRTT
eth0	00000000	014D4D0A	0003	0	0	0	00000000	0	0	0
eth0	0000000A	00000000	0001	0	0	0	00FFFFFF	0	0	0
tun0	0000080A	00000000	0001	0	0	0	0000FEFF	0	0	0
eth0	0000100A	014D4D0A	0003	0	0	0	0000FFFF	0	0	0
tun0	00000000	0100080A	0003	0	0	0	00000080	0	0	0
br-0jfvypswucru	0000000A	00000000	0001	0	0	0	00FFFFFF	0	0	0
shoal0	000010AC	00000000	0001	0	0	0	0000FFFF	0	0	0
"""


def test_connected_and_routed_subnets_are_returned_without_default_routes_and_containers(tmp_path: Path) -> None:
    (tmp_path / "route").write_text(ROUTES)
    assert routed_host_subnets(tmp_path / "route") == ["10.0.0.0/24", "10.8.0.0/15", "10.16.0.0/16"]


def test_large_routing_table_keeps_connected_and_large_subnets(tmp_path: Path) -> None:
    host_routes = "".join(f"eth0 {number:06X}09 014D4D0A 0007 0 0 0 FFFFFFFF 0 0 0\n" for number in range(1000))
    (tmp_path / "route").write_text(ROUTES + host_routes)
    subnets = routed_host_subnets(tmp_path / "route")
    assert (len(subnets), subnets[-3:]) == (MAX_HOST_SUBNETS, ["10.0.0.0/24", "10.8.0.0/15", "10.16.0.0/16"])
