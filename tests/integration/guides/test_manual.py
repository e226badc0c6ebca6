"""Follows the README and the guides that start from a single machine. See tests/harness/manual.py for the conventions."""

import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import yaml

from examples.lab.host import Host
from tests.harness.lab import ClusterLab
from tests.harness.manual import GALLERY_PAGE, WELCOME_PAGE, Reader, manual_lab
from tests.harness.manual_gallery import DOMAIN, GalleryReader
from tests.harness.wait import until

pytestmark = pytest.mark.long

HTTP_STATUS = "curl --output /dev/null --write-out '%{http_code} %{redirect_url}'"
READ_TITLE = "shoal exec web cat index.html"
COMMIT = "git -c user.name=me -c user.email=me@example.com commit -qam change; git update-server-info"


@pytest.fixture(scope="module")
def machine() -> Iterator[ClusterLab]:
    """Yield a lab of one host. Each guide deploys its own checkout over the gallery that the last one left."""
    with manual_lab(workers=0, form=False) as cluster_lab:
        yield cluster_lab


@pytest.fixture(scope="module")
def server(machine: ClusterLab) -> ClusterLab:
    """Return the same lab with remote access."""
    reader = Reader(machine, "docs/guides/cluster.md")
    reader.run_block("shoal swarm init")
    reader.run_block("shoal cluster api enable")
    return machine


def _change_title(reader: Reader, title: str) -> None:
    reader.run(f"sed -i 's/<title>[^<]*/<title>{title}/' app/gallery.py")


def test_readme_example_is_served_over_https(machine: ClusterLab) -> None:
    with Reader(machine, "README.md") as reader:
        assert WELCOME_PAGE in reader.run_through("shoal up")
    until(lambda: "shop_data" not in reader.run("shoal volume ls -q"), "the volume is removed")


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


def test_deploy_guide_runs_the_migration_and_the_job(machine: ClusterLab) -> None:
    with GalleryReader(machine, "docs/guides/deploy.md") as reader:
        reader.check_out()
        assert reader.run_through("shoal service run").count("removed expired sessions") == 2  # the run and its log
        assert "schema is up to date" in reader.run("shoal logs migrate")


def test_update_guide_rolls_out_rolls_back_and_scales(machine: ClusterLab) -> None:
    with GalleryReader(machine, "docs/guides/update.md") as reader:
        reader.check_out()
        reader.run("shoal up --wait")
        _change_title(reader, "Updated")
        reader.run_through("shoal plan")
        assert "Updated" in reader.run(READ_TITLE)
        reader.run_through("shoal rollback")
        assert GALLERY_PAGE in reader.run(READ_TITLE)
        _change_title(reader, "Gallery")

        reader.run_through("shoal service scale")
        assert len(machine.cluster.running("gallery_nginx")) == 3
        assert re.search(r"new +1 .*\n previous +2 ", reader.run_through("shoal service approve"))
        assert reader.run("shoal service ps -f desired-state=running nginx").count("nginx:1.29") == 3


def test_https_guide_serves_redirects_and_protects_routes(machine: ClusterLab) -> None:
    with GalleryReader(machine, "docs/guides/https.md") as reader:
        reader.check_out()
        assert re.search(rf"https://{DOMAIN} +gallery_nginx +80 +ok", reader.run_through("shoal web ls"))
        reader.run("shoal web trust --print > ca.pem; export CURL_CA_BUNDLE=ca.pem")
        assert reader.run(f"{HTTP_STATUS} http://{DOMAIN}/").endswith(f" https://{DOMAIN}/")
        assert GALLERY_PAGE in reader.run_through("--user alice")
        assert reader.run(f"{HTTP_STATUS} https://{DOMAIN}/admin/") == "401 "
        assert WELCOME_PAGE in reader.run(f"curl https://{DOMAIN}/")


def test_production_guide_opens_the_health_url(machine: ClusterLab) -> None:
    with Reader(machine, "docs/guides/production.md") as reader:
        reader.run_through("--health-port")
        until(lambda: reader.run("curl http://localhost:8404/health || true").strip() == "ok", "the node is healthy")
        reader.run("shoal web update --health-port 0")


def test_users_guide_grants_and_revokes_access(server: ClusterLab) -> None:
    with GalleryReader(server, "docs/guides/users.md") as reader:
        reader.check_out()
        reader.run_through("shoal --context alice up")
        assert "access to stack staging is denied" in reader.run("! shoal --context alice env set -p staging A=1")
        reader.run_through("shoal user renew alice")
        reader.run("! shoal --context alice service ls")
        reader.run("shoal context import new alice.dockercontext; shoal --context new env set -p staging A=1")


def test_ci_guide_deploys_as_a_restricted_user(server: ClusterLab) -> None:
    with GalleryReader(server, "docs/guides/ci.md") as reader:
        reader.check_out()
        _change_title(reader, "From CI")
        reader.run_through("shoal up --wait")
        assert "From CI" in reader.run(READ_TITLE)
        assert f"ci@{server.hosts[0].ip}" in reader.run("shoal stack history")


def test_previews_guide_deploys_and_removes_a_pull_request(server: ClusterLab) -> None:
    tcp_api = f"tcp://{server.hosts[0].ip}:2376 SHOAL_CERT_PATH=$HOME/.docker"  # this lab has no public CA
    addresses = {"preview.example.net": "preview.localhost", "https://shoal.example.com": tcp_api}
    with GalleryReader(server, "docs/guides/previews.md", addresses=addresses) as reader:
        reader.check_out()
        reader.run("shoal swarm ca > .docker/ca.pem")
        reader.run("mkdir -p seed .github/workflows; echo photo > seed/sample.jpg")
        reader.run_through("shoal env set")
        reader.run(f"git init -q -b main; git add *; {COMMIT}")
        reader.run_through("shoal up")
        assert WELCOME_PAGE in reader.run("curl --insecure https://42.preview.localhost/")
        assert "photo" in reader.run("shoal exec gallery-pr-42_nginx cat /srv/media/sample.jpg")
        scripts = reader.run("shoal exec gallery-pr-42_db sh -c 'cat /docker-entrypoint-initdb.d/*'")
        assert scripts.index("CREATE TABLE") < scripts.index("INSERT INTO")

    steps = yaml.safe_load(reader.run("cat .github/workflows/preview.yml"))["jobs"]["preview"]["steps"]
    _install, deploy, link, remove = (step["run"] for step in steps if "run" in step)
    reader.run("export PREVIEW=gallery-pr-42")
    for title in ("Reopened", "Force-pushed"):
        _change_title(reader, title)
        reader.run("git -c user.name=me -c user.email=me@example.com commit -qa --amend --no-edit")
        assert "WARNING" not in reader.run(f"git clone -q --depth 1 file://$HOME {title}; cd {title}; {deploy}")
        assert title in reader.run("shoal exec gallery-pr-42_web cat index.html")
    assert "target_url=https://42.preview.localhost" in reader.run(f'gh() {{ echo "$@"; }}; {link}')
    reader.run(remove)
    assert reader.run("shoal preview ls -q") == ""


def test_git_guide_deploys_commits_before_and_after_a_token_rotation(server: ClusterLab) -> None:
    addresses = {"https://git.example.com": "http://127.0.0.1:8000"}
    with GalleryReader(server, "docs/guides/git.md", addresses=addresses) as reader:
        reader.check_out()
        reader.run(f"git init -q -b main; git add *; {COMMIT}")
        reader.run("echo first-token > token.txt; ln -s .git gallery.git; busybox httpd -p 127.0.0.1:8000")
        assert reader.run("git rev-parse HEAD")[:7] in reader.run_through("shoal stack history")

        reader.run("echo second-token > token.txt")
        reader.run_through("shoal secret rm")
        _change_title(reader, "From Git")
        reader.run(f"{COMMIT}; shoal stack sync gallery; shoal stack follow --stop gallery")
        assert "From Git" in reader.run(READ_TITLE)


def test_docker_migration_guide_points_dockers_client_at_shoal(tmp_path: Path) -> None:
    """Another host's daemon stands in for Docker Engine."""
    with manual_lab(workers=1, form=False) as hosts:
        old, new = hosts.workers[0], hosts.managers[0]
        enter = partial(_command_with_both_sockets, old, new)
        with Reader(hosts, "docs/guides/from-docker.md", str(tmp_path), enter) as reader:
            reader.write_file("compose.yaml", "name: blog\nservices: {web: {image: nginx}}\n")
            reader.run_through("compose up -d")
            assert new.docker("ps", "--format", "{{.Names}}") == "blog-web-1\n"


def _command_with_both_sockets(docker: Host, shoal: Host, *command: str) -> list[str]:
    """Return a command line that runs `command` in a mount namespace in which both sockets are at their default paths."""
    docker_socket, shoal_socket = (host.url.removeprefix("unix://") for host in (docker, shoal))
    links = f"ln -s {docker_socket} /run/docker.sock; mkdir /run/shoal; ln -s {shoal_socket} /run/shoal/shoal.sock"
    return ["unshare", "--mount", "sh", "-ec", f'mount -t tmpfs run /run; {links}; exec "$@"', "sh", *command]
