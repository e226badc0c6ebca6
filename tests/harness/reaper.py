"""A stand-in for the helper image of testcontainers, which removes what a test run leaves: it takes orders and acknowledges them."""

from tests.harness.images import archive, busybox_layer, layer

REAPER_IMAGE = "reaper:1"  # for RYUK_CONTAINER_IMAGE
_SCRIPT = b"""#!/bin/sh
echo "$(date) Started!"
exec nc -ll -p 8080 -e sh -c 'while read -r line; do echo "$line" >&2; echo ACK; done'
"""


def reaper_archive() -> bytes:
    """What `docker load` reads."""
    return archive(
        [busybox_layer(), layer({"reaper": _SCRIPT})],
        [REAPER_IMAGE],
        {"Entrypoint": ["/reaper"], "ExposedPorts": {"8080/tcp": {}}},
    )
