"""A daemon of the previous release is upgraded in the middle of failed deploys. The new daemon also serves the old client."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from examples.lab.host import Host
from tests.harness.images import busybox_archive
from tests.harness.lab import call_host_api, service_containers
from tests.harness.release import PREVIOUS_RELEASE, booted_lab
from tests.harness.sites import Site
from tests.harness.wait import until

pytestmark = pytest.mark.slow


def run_concurrently(*steps: Callable[[], None]) -> None:
    """Overlap the stacks' monitor periods."""
    with ThreadPoolExecutor() as pool:
        for future in [pool.submit(step) for step in steps]:
            future.result()


def fail_migration(shop: Site) -> None:
    shop.write_release("v1", migration="true")
    shop.old_client.up()

    shop.write_release("v2", migration="false")
    assert shop.old_client.try_shoal("up", "--wait").returncode == 1
    shop.wait_for_history("succeeded", "failed")
    shop.wait_for_update("rollback_completed")


def start_failing_update(host: Host, blog: Site) -> None:
    """Deploy a version that does not listen, and exits when /crash is created."""
    blog.write_release("v1")
    blog.old_client.up()

    blog.write_release("v2", script="until [ -e /crash ]; do sleep .2; done; exit 3")
    assert blog.old_client.try_shoal("up", "--wait", "--wait-timeout", "1").returncode == 1
    until(lambda: len(service_containers(host, "blog_web")) == 2, "both versions run", every=0.2)
    blog.wait_for_history("succeeded", "deploying")


def check_old_client(host: Host, wiki: Site) -> None:
    wiki.write_release("v2", migration="true")
    wiki.old_client.up()
    assert wiki.fetch_page() == "v2"

    wiki.write_release("v3", migration="false")
    assert wiki.old_client.try_shoal("up", "--wait").returncode == 1
    wiki.old_client.shoal("rollback")
    assert wiki.fetch_page() == "v2"

    wiki.old_client.shoal("down", "--yes")
    assert_is_removed(host, "wiki")


def assert_is_removed(host: Host, stack: str) -> None:
    for path in ("/services", "/containers/json"):
        assert call_host_api(host, path, filters={"label": [f"com.docker.stack.namespace={stack}"]}) == []


def check_recovery(site: Site, cause: str, migration: str = "") -> None:
    site.wait_for_update("rollback_completed")
    site.wait_for_history("succeeded", "failed")
    assert site.list_revisions()[1]["Message"].startswith(f"{cause}: ")
    assert site.fetch_page() == "v1"

    site.new_client.compose("stop")
    site.new_client.try_shoal("compose", "start")  # a broken migration runs again, and can fail the command
    site.new_client.compose("start", "web")
    assert site.fetch_page() == "v1"

    site.new_client.shoal("rollback")
    assert site.fetch_page() == "v1"

    site.write_release("v3", migration=migration)
    site.new_client.up()
    assert site.fetch_page() == "v3"
    site.wait_for_history("succeeded", "failed", "succeeded", "succeeded")


def test_failed_deploys_are_rolled_back_after_an_upgrade(tmp_path: Path) -> None:
    with booted_lab(managers=1, workers=0) as lab:
        [host] = lab.hosts
        host.install(PREVIOUS_RELEASE)
        host.start()
        lab.load(busybox_archive())
        lab.cluster.form()
        lab.cluster.ask("swarm", "update", "--dispatcher-heartbeat", "120s", timeout=60)  # tolerates a busy machine

        shop = Site(host, "shop", 8081, tmp_path)
        blog = Site(host, "blog", 8082, tmp_path)
        wiki = Site(host, "wiki", 8083, tmp_path)
        run_concurrently(partial(fail_migration, shop), partial(start_failing_update, host, blog))
        containers = {name: set(service_containers(host, name)) for name in ("shop_web", "blog_web")}
        host.assert_runs_release()

        host.install_current()
        host.stop()
        host.start()
        lab.cluster.until_ready()
        shop.wait_for_update("rollback_completed")
        blog.wait_for_history("succeeded", "deploying")
        assert blog.fetch_page() == "v1"
        assert {name: set(service_containers(host, name)) for name in containers} == containers

        for container in containers["blog_web"]:
            host.docker("exec", "--detach", container, "touch", "/crash")
        run_concurrently(
            partial(check_recovery, shop, "shop_migrate", migration="true"),
            partial(check_recovery, blog, "blog_web"),
            partial(check_old_client, host, wiki),
        )
