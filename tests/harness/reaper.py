"""Builds a stub of Ryuk, the testcontainers cleanup image. The stub only acknowledges requests."""

from tests.harness.images import archive, busybox_layer, layer

REAPER_IMAGE = "reaper:1"  # for RYUK_CONTAINER_IMAGE
_SCRIPT = b"""#!/bin/sh
echo "$(date) Started!"
exec nc -ll -p 8080 -e sh -c 'while read -r line; do echo "$line" >&2; echo ACK; done'
"""


def reaper_archive() -> bytes:
    """Return the image as an archive for `docker load`."""
    return archive(
        [busybox_layer(), layer({"reaper": _SCRIPT})],
        [REAPER_IMAGE],
        {"Entrypoint": ["/reaper"], "ExposedPorts": {"8080/tcp": {}}},
    )
