"""Inspects the replicated volume shop_data in a lab, whose task appends the uptime and its ID to a log."""

from examples.lab.host import Host
from examples.lab.layout import LabError
from tests.harness.lab import ClusterLab, call_host_api

LOG_PATH = "/var/lib/shoal/volumes/{}/_data/log"


def has_replica(lab_cluster: ClusterLab) -> bool:
    volumes = call_host_api(lab_cluster.managers[0], "/shoal/v1/cluster/volumes")
    return any(replica["Taken"] for volume in volumes if volume["Name"] == "shop_data" for replica in volume["Copies"])


def written_lines(host: Host, volume: str = "shop_data") -> list[tuple[float, str]]:
    """Return the timestamp and task ID of each written line. All lab hosts share the clock."""
    try:
        lines = host.run("cat", LOG_PATH.format(volume)).splitlines()
    except LabError:
        return []
    return [(float(fields[0]), fields[2]) for line in lines if len(fields := line.split()) == 3]
