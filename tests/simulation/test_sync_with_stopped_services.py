"""Checks `shoal stack sync` for a commit whose services depend on a stopped one, which the commit does not start."""

from pathlib import Path

from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import virtual_cluster


def test_sync_fails_on_a_stopped_dependency_and_the_deploy_resumes_once_it_is_started(tmp_path: Path) -> None:
    with virtual_cluster() as target:
        user = StackUser(target, "shop", tmp_path / "shop", print)
        user.do_push()
        user.do_stop("db")
        user.do_edit("secret", "next")

        result = user.push()

        assert result.code == 1
        assert "service web: waiting for db to be healthy, which is stopped: start it" in result.output
        user.do_start("db")
        user.check_deployed(user.file, "up-is-exact")
