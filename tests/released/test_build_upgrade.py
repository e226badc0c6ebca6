"""Tests that an upgrade discards the build cache of 0.6.0 without rebuilding or restarting a service."""

import pytest

from tests.released.node import Setup, start_node

pytestmark = [pytest.mark.long, pytest.mark.slow]

_DEPLOY = """
mkdir plain download
echo 1 >/tmp/repositories/tool
echo 1 >download/lock
run='RUN --mount=target=/in cat /proc/sys/kernel/random/uuid >/build'
printf '%s\\n' 'FROM nginx' "$run" >plain/Dockerfile
printf '%s\\n' 'FROM nginx AS a' 'WORKDIR /w' 'COPY lock .' "$run" \\
    'FROM nginx' "ADD $GIT/tool /" 'COPY --from=a /build /' 'ENV A=1' >download/Dockerfile
echo 'services: {plain: {build: plain, restart: always}, download: {build: download, restart: always}}' >compose.yaml
commit
shoal up --wait
"""


def test_unchanged_services_keep_their_containers_until_they_are_rebuilt() -> None:
    with start_node("0.6.0", Setup.NEW_CLIENT) as node:

        def observe(service: str) -> list[str]:
            """Return the container's ID, and what its image's RUN wrote."""
            listing = f"shoal ps -q -f label=com.docker.compose.service={service}"
            return node.run_shell("shop", f"{listing}; shoal exec {service} cat /build").split()[-2:]

        node.run_shell("shop", _DEPLOY)
        plain = observe("plain")
        download = observe("download")

        node.upgrade()
        node.run_shell("shop", "released_shoal up --wait; shoal up --wait; shoal up --wait --build")
        assert observe("plain") == plain
        assert observe("download") == download

        node.run_shell("shop", "shoal compose build --no-cache plain; shoal up --wait plain")
        assert set(observe("plain")).isdisjoint(plain)
        assert observe("download") == download

        node.run_shell("shop", "echo 2 >/tmp/repositories/tool; shoal up --wait")
        assert set(observe("download")).isdisjoint(download)
