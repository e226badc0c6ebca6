"""Follows the guide that moves two projects behind one Traefik to a new server."""

import pytest

from tests.harness.filesystems import require_filesystem
from tests.harness.server_move import server_move

pytestmark = pytest.mark.slow


def test_projects_behind_traefik_move_without_losing_a_write() -> None:
    require_filesystem("xfs")
    with server_move() as move:
        move.follow_guide(restarts_traefik=True)

        laptop = move.servers.laptop
        assert laptop.shoal("node", "ls", "--format", "{{.Hostname}}").split() == [move.new.name]
        assert "No changes" in laptop.shoal("plan", "-f", "blog/compose.yaml")
