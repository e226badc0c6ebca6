"""Follows the README and the guides that start from a single machine. See tests/harness/manual.py for the conventions."""

import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from examples.lab.host import REPO, Host
from tests.harness.lab import ClusterLab
from tests.harness.manual import WELCOME_PAGE, Reader, manual_lab
from tests.harness.server_move import GUIDE as MOVE_GUIDE
from tests.harness.wait import until

SWARM_STACK = """
services:
  web:
    image: nginx
    networks: [back]
    secrets: [password]
    configs: [site]
networks: {back: {external: true}}
secrets: {password: {external: true}}
configs: {site: {external: true}}
"""
HTTP_STATUS = "curl --cacert shoal.pem --output /dev/null --write-out '%{http_code} %{redirect_url}'"


@pytest.fixture(scope="module")
def shared_machine() -> Iterator[ClusterLab]:
    with manual_lab(workers=0, form=False) as cluster_lab:
        yield cluster_lab


@pytest.fixture
def machine(shared_machine: ClusterLab) -> Iterator[ClusterLab]:
    """Yield a lab of one host, and check that the guide's last section removed its stacks and volumes."""
    yield shared_machine
    host = shared_machine.managers[0]
    stacks = host.docker("stack", "ls", "--format", "{{.Name}}").split()
    for stack in stacks:  # the guides use the same names and ports
        host.shoal("down", "-v", "-p", stack)
    assert stacks == []
    until(lambda: not host.docker("volume", "ls", "-q"), "the volumes are removed")


def test_every_guide_with_code_has_a_test() -> None:
    sources = "".join(path.read_text() for path in REPO.glob("tests/*/test_manual*.py"))
    followed = set(re.findall(r' Reader\(\w+, "docs/guides/([\w-]+\.md)".*\) as reader:', sources))
    followed.add(Path(MOVE_GUIDE).name)  # its test shares the steps with a benchmark
    assert followed == {path.name for path in (REPO / "docs" / "guides").glob("*.md") if "```" in path.read_text()}


def test_readme_example_is_served_over_https(machine: ClusterLab) -> None:
    with Reader(machine, "README.md") as reader:
        assert WELCOME_PAGE in reader.run_through("shoal up")


def test_jobs_guide_runs_the_job_on_demand(machine: ClusterLab) -> None:
    with Reader(machine, "docs/guides/jobs.md") as reader:
        assert "removed expired sessions" in reader.run_through("shoal service run")
        assert "removed expired sessions" in reader.run_through("shoal service logs")


def test_install_guide_sets_up_and_uninstalls() -> None:
    """The systemd steps need an init system, so tests/release/distributions covers them."""
    with manual_lab(workers=0, form=False) as hosts:
        host = hosts.managers[0]
        with Reader(hosts, "docs/guides/install.md") as reader:
            assert "Server Version" in reader.run_through("shoal info")
            assert "shoal:" in host.run("cat", "/etc/group")
            host.docker("run", "-d", "--init", "redis")
            host.stop()  # as systemd would
        assert "shoal:" not in host.run("cat", "/etc/group")
        assert "conmon" not in host.run("ps", "-eo", "args")
        assert host.run("nft", "list", "tables") == ""


def test_deploy_guide_runs_the_migration_and_rotates_the_secret(machine: ClusterLab) -> None:
    with Reader(machine, "docs/guides/deploy.md") as reader:
        assert "schema is up to date" in reader.run_through("shoal logs shop")
        assert reader.run("shoal exec web sh -c 'echo $MODE; cat /run/secrets/api_key'") == "development\nfirst-key\n"
        reader.run_through("shoal start shop")
        machine.cluster.until_running("shop_web", 1)


def test_update_guide_rolls_out_rolls_back_and_scales(machine: ClusterLab) -> None:
    with Reader(machine, "docs/guides/update.md") as reader:
        assert "version 1" in reader.run_through("VERSION=1 shoal up")
        assert re.search(r"new +1 .*\n previous +2 ", reader.run_through("compose.canary.yaml"))
        reader.run_through("shoal service scale")
        assert len(machine.cluster.running("shop_web")) == 5
        assert "converged" in reader.run_through("--autoscale")


def test_staging_guide_runs_one_image_in_two_environments(machine: ClusterLab) -> None:
    with Reader(machine, "docs/guides/staging.md") as reader:
        assert "release 1.0" in reader.run_through("shoal up -p production")
        for stack, replicas in (("staging", 1), ("production", 3)):
            assert len(machine.cluster.running(f"{stack}_web")) == replicas
            assert reader.run(f"shoal exec {stack}_web.1 sh -c 'echo $MODE'") == f"{stack}\n"


def test_https_guide_serves_redirects_and_protects_routes(machine: ClusterLab) -> None:
    with Reader(machine, "docs/guides/https.md") as reader:
        assert WELCOME_PAGE in reader.run_through("shoal web trust")
        assert reader.run(f"{HTTP_STATUS} http://shop.localhost/").endswith(" https://shop.localhost/")
        assert re.search(r"https://shop.localhost +shop_web +80 +ok", reader.run_through("shoal web ls"))
        assert WELCOME_PAGE in reader.run_through("shop.localhost/api/")
        assert reader.run(f"{HTTP_STATUS} https://www.shop.localhost/").endswith(" https://shop.localhost/")
        assert WELCOME_PAGE in reader.run_through("--user alice")
        assert reader.run(f"{HTTP_STATUS} https://shop.localhost/admin/") == "401 "
        assert reader.run(f"{HTTP_STATUS} https://shop.localhost/") == "200 "


def test_docker_migration_guide_copies_volumes_secrets_and_configs(tmp_path: Path) -> None:
    """Another host's daemon stands in for Docker Engine."""
    with manual_lab(workers=1, form=False) as hosts:
        old, new = hosts.workers[0], hosts.managers[0]
        old.docker("run", "--rm", "-v", "data:/data", "busybox", "sh", "-c", "echo kept > /data/file")
        old.docker("config", "create", "site", "-", stdin="a: 1\n")
        old.docker("secret", "create", "password", "-", stdin="open sesame")
        old.docker("service", "create", "--detach", "--name", "api", "--secret", "password", "redis")
        until(lambda: old.docker("ps", "-q"), "the old service runs")
        new.docker("image", "rm", "busybox")
        enter = partial(_command_with_both_sockets, old, new)
        with Reader(hosts, "docs/guides/from-docker.md", str(tmp_path), enter) as reader:
            reader.write_file("compose.yaml", "name: blog\nservices: {web: {image: nginx}}\n")
            reader.run_through("compose up -d")
            assert new.docker("ps", "--format", "{{.Names}}") == "blog-web-1\n"
            reader.write_file("compose.yaml", SWARM_STACK)
        assert new.docker("run", "--rm", "-v", "data:/data", "busybox", "cat", "/data/file") == "kept\n"
        hosts.cluster.until_running("shop_web", 1)
        assert new.shoal("exec", "shop_web", "cat", "/run/secrets/password", "/site") == "open sesamea: 1\n"


def _command_with_both_sockets(docker: Host, shoal: Host, *command: str) -> list[str]:
    """Return a command line that runs `command` in a mount namespace in which both sockets are at their default paths."""
    docker_socket, shoal_socket = (host.url.removeprefix("unix://") for host in (docker, shoal))
    links = f"ln -s {docker_socket} /run/docker.sock; mkdir /run/shoal; ln -s {shoal_socket} /run/shoal/shoal.sock"
    return ["unshare", "--mount", "sh", "-ec", f'mount -t tmpfs run /run; {links}; exec "$@"', "sh", *command]
