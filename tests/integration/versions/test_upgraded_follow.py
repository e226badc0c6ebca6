"""Tests that the follows of the previous release lose the admin role, unless their commits or builds need it."""

import pytest

from examples.lab.layout import LabError
from tests.harness.followed_site import FollowedSite
from tests.harness.git_server import git_server
from tests.harness.images import busybox_archive
from tests.harness.lab import call_host_api
from tests.harness.release import PREVIOUS_RELEASE, booted_lab

pytestmark = pytest.mark.long


def list_tasks(site: FollowedSite) -> list[str]:
    filters = {"service": [f"{site.name}_web"], "desired-state": ["running"]}
    return [task["ID"] for task in call_host_api(site.host, "/tasks", filters=filters)]


def test_follow_loses_the_admin_role_only_if_its_unchanged_builds_pass_without_it() -> None:
    with booted_lab(managers=1, workers=0) as lab, git_server(lab) as server:
        [host] = lab.hosts
        host.install(PREVIOUS_RELEASE)
        host.start()
        lab.load(busybox_archive())
        lab.cluster.form()
        lab.cluster.ask("swarm", "update", "--dispatcher-heartbeat", "120s", timeout=60)  # tolerates a busy machine

        plain = FollowedSite(lab, server, "plain", 8080)
        needy = FollowedSite(lab, server, "needy", 8081)
        plain.push("one")
        needy.push("one", build={"context": ".", "network": "host"})
        for site in (plain, needy):
            site.follow()
            site.sync()

        host.install_current()
        host.stop()
        host.start()
        lab.cluster.until_ready()

        for site, role in ((plain, "deploy"), (needy, "admin")):
            tasks = list_tasks(site)
            assert site.get()["CommitRole"]["Role"] == "admin"
            site.sync("--force")
            assert site.get()["CommitRole"]["Role"] == role, site.log()
            assert list_tasks(site) == tasks
        assert "not allowed to use network host" in needy.log()

        plain.push("two", privileged=True)
        with pytest.raises(LabError, match="stack follow --admin -p plain"):
            plain.sync()
        assert plain.page() == "one"
