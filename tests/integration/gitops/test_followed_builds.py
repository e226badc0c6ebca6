"""Tests that a cluster builds the commits on a Git server. tests/projects/test_followed_stacks.py has the longer cases."""

import os

import pytest

from examples.lab.layout import LabError
from tests.harness.arm_host import pretend_arm64
from tests.harness.followed_site import FollowedSite
from tests.harness.git_server import git_server
from tests.harness.lab import lab
from tests.harness.machine import run

pytestmark = pytest.mark.long

PASSWORD = "hush-hush-hush"


def test_commit_is_built_as_its_user_and_deployed_once_despite_a_power_cut_of_the_leader() -> None:
    with lab(managers=3, workers=0) as hosts, git_server(hosts) as server:
        site = FollowedSite(hosts, server, "shop", 8080)
        leader = hosts.cluster.leader()
        site.host.shoal("env", "set", "-p", "shop", f"TOKEN={PASSWORD}")
        site.host.shoal("user", "create", "--role", "deploy", "--stack", "shop", "--token", "ci")
        leader.docker("build", "-q", "-t", "busybox", "-", stdin="FROM busybox\nENV PAUSE=3600")  # only its builds hang

        script = (
            "echo commit $SHOAL_COMMIT; echo compiling with $TOKEN; sleep ${PAUSE:-0}; echo -n $TOKEN >>/www/index.html"
        )
        commit = site.push("one ", script, build={"context": ".", "args": ["TOKEN", "SHOAL_COMMIT"]})
        site.follow("--user", "ci")
        site.until_logged("compiling with ***")
        leader.kill()
        site.until_served(f"one {PASSWORD}")

        (build,) = site.builds()
        (revision,) = site.get()["Revisions"]
        assert (build["Status"], build["Revision"]) == ("deployed", 1)
        assert revision["Source"] == {"Commit": commit, "Subject": "Show one", "Uncommitted": False}
        log = site.host.shoal("stack", "builds", "--log", "shop")
        assert f"on {leader.name}" in log
        assert f"commit {commit}" in log
        assert "Attempt 2" in log
        assert PASSWORD not in log

        site.push("two", privileged=True)
        with pytest.raises(LabError, match="privileged"):
            site.sync()
        site.push("three", "echo syntax error; exit 1")
        with pytest.raises(LabError, match="syntax error"):
            site.sync()
        assert len(site.get()["Revisions"]) == 1
        assert site.page() == f"one {PASSWORD}"


def test_build_is_canceled_through_another_manager() -> None:
    seconds = f"86400.{os.getpid()}"  # identifies the build's process on this machine

    def is_building() -> bool:
        return bool(run("pgrep", "-f", f"^sleep {seconds}$", check=False))

    with lab(managers=2, workers=0) as hosts, git_server(hosts) as server:
        site = FollowedSite(hosts, server, "shop", 8080)
        site.push("one")
        site.follow("--every", "1s")
        site.until_served("one")
        with pytest.raises(LabError, match="already deployed as revision 1"):
            site.host.shoal("stack", "cancel", "shop")

        site.push("two", f"sleep {seconds}; true")
        site.until(is_building, "the build runs")
        assert "Canceled build 2" in site.host.shoal("stack", "cancel", "shop")
        site.until(lambda: not is_building(), "the build's process has stopped")
        assert "stopped by root@" in site.host.shoal("stack", "builds", "--no-trunc", "shop")
        assert site.page() == "one"

        site.push("three")
        site.until_served("three")
        assert [build["Status"] for build in site.builds()] == ["deployed", "canceled", "deployed"]


def test_commit_keeps_the_base_of_a_service_with_data_until_it_sets_pull() -> None:
    base = "localhost:5000/base"
    with lab(managers=1, workers=0) as hosts, git_server(hosts) as server:
        site = FollowedSite(hosts, server, "shop", 8080)

        def publish(release: str) -> None:
            site.host.docker("build", "-q", "-t", base, "-", stdin=f"FROM busybox\nRUN echo -n {release} >/release")
            site.host.docker("push", base)
            site.host.docker("rmi", base)

        def push(page: str, *, pull: bool = False) -> None:
            dockerfile = f"FROM {base}\nRUN mkdir -p /www && echo -n {page} $(cat /release) >/www/index.html"
            site.push(page, build={"dockerfile_inline": dockerfile, "pull": pull}, volumes=["/tmp:/data"])

        publish("1")
        push("one")
        site.follow("--admin")
        site.until_served("one 1")

        publish("2")
        push("two")
        site.sync()
        site.until_served("two 1")
        assert "to upgrade, set `build.pull: true` for service web" in site.log()

        push("three", pull=True)
        site.sync()
        site.until_served("three 2")


def test_commit_continues_on_a_manager_of_the_platform_that_its_steps_need() -> None:
    with lab(managers=2, workers=0) as hosts, git_server(hosts) as server:
        amd, arm = hosts.managers
        pretend_arm64(hosts, arm)
        site = FollowedSite(hosts, server, "shop", 8080)
        leader = hosts.cluster.leader()
        other, platform = (arm, "arm64") if leader is amd else (amd, "amd64")

        def push(page: str) -> None:
            step = f'[ $BUILDARCH = $TARGETARCH ] || ! echo "exec format error" && mkdir /www && echo -n {page} >/www/index.html'
            lines = ["FROM scratch", "COPY --from=tools / /", "ARG BUILDARCH TARGETARCH", f"RUN {step}"]
            dockerfile = "\n".join(["FROM --platform=linux/amd64 busybox AS tools", *lines]).replace("$", "$$")
            site.push(page, build={"dockerfile_inline": dockerfile}, platform=f"linux/{platform}")

        push("one")
        site.follow()
        site.sync()
        site.until_served("one")
        assert f"A step needs linux/{platform}, so the build continues on {other.name}" in site.log()
        assert "ERROR: " not in site.log().partition("continues on")[2]

        push("two")
        site.sync()
        site.until_served("two")
