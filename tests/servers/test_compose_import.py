"""Imports a site from a real dockerd over SSH while visitors write to its PostgreSQL, its uploads and an anonymous volume."""

import json
import os
import re
import signal
import subprocess
import tempfile
from contextlib import contextmanager

import pytest

from examples.lab.host import REPO
from tests.harness.compose_site import (
    DATABASE_IMAGE,
    START_SCRIPT,
    TIMEOUT,
    ComposeSite,
    describe_project,
    postgres_program,
)
from tests.harness.filesystems import require_filesystem
from tests.harness.lab import call_host_api, service_containers
from tests.harness.servers import bare_servers
from tests.harness.wait import until

pytestmark = pytest.mark.slow
SERVING = ["running always", "running unless-stopped"]
RETIRED = ["exited no", "exited no"]
LIST_DOCKER_FILES = "find /var/lib/docker/volumes/*/_data uploads -printf '%p %C@\\n' | sort"
SERVER_FILES = r"""
printf 'PORT=8080\nPASSWORD=s3cret\n' >.env
echo 'TOKEN=$PASSWORD-$PORT' >web.env
mkdir -p /etc/cron.d /etc/systemd/system
echo '@daily root /root/backup' >/etc/cron.d/blog
printf '#!/bin/sh\ntar c /root/blog/uploads\n' >/root/backup
echo WorkingDirectory=/root/blog >/etc/systemd/system/blog.service
"""
# It has no private network, and Docker spells many of its settings differently from Shoal.
UNUSUAL_SERVICE = {
    "image": DATABASE_IMAGE,
    "entrypoint": "sh -c 'sleep 9999' ${PASSWORD:-admin}",
    "network_mode": "none",
    "restart": "on-failure:3",
    "stop_signal": "SIGKILL",
    "stop_grace_period": "3s",
    "hostname": "job",
    "user": "70:70",
    "group_add": ["5"],
    "working_dir": "/tmp",
    "read_only": True,
    "cap_add": ["NET_ADMIN"],
    "cap_drop": ["ALL"],
    "security_opt": ["no-new-privileges:true"],
    "devices": ["/dev/zero:/dev/other"],
    "tmpfs": ["/tmp:size=1m"],
    "mem_limit": "100m",
    "cpus": 0.5,
    "shm_size": "8m",
    "ulimits": {"nofile": 1000},
    "sysctls": {"net.core.somaxconn": 100},
    "extra_hosts": ["mail:127.0.0.2"],
    "dns": "127.0.0.3",
    "labels": {"note": "{{ braces }}"},
    "logging": {"options": {"max-size": "1m"}},
}
WAYS_TO_START = (
    "docker start blog-db-1",
    "docker compose up -d",
    "docker compose up -d --force-recreate",
    "docker compose run -d db",
    "docker compose down; docker system prune -f; docker compose up -d db",
    "docker compose up -d job",
)


def start_site(servers, project):
    site = ComposeSite(servers, servers.hosts[-1])
    site.install_docker()
    site.start(project)
    servers.laptop.shoal("cluster", "create", *map(servers.address, servers.hosts))
    return site


@contextmanager
def import_until(site, line, *flags):
    """Yield the client's process once it has printed the line, and kill it afterward."""
    command = site.servers.laptop.shoal_command("up", "--import", "--wait", *flags)
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, text=True, start_new_session=True, **pipes) as client:
        try:
            output = ""
            while line not in output:
                text = client.stdout.readline()
                assert text, output
                output += text
            yield client
        finally:
            os.killpg(client.pid, signal.SIGKILL)


def wait_for_outcome(site):
    def find_outcome():
        status = call_host_api(site.servers.hosts[0], "/shoal/v1/cluster/imports/blog")
        return not status["Active"] and status

    until(site.host.answers, "shoald responds", timeout=TIMEOUT, every=1)
    return until(find_outcome, "the import ends", timeout=TIMEOUT, every=1)


def assert_only_docker_serves(site):
    assert site.docker_states() == SERVING
    assert not call_host_api(site.servers.hosts[0], "/services")
    assert not site.shell("find /var/lib/shoal/volumes -name _data")


def refusal(site, *arguments, exit_code=1):
    result = site.servers.laptop.try_shoal(*arguments)
    assert result.returncode == exit_code, result.stdout
    return result.stdout


def can_start(site, command):
    site.shell(f"{command} || true")
    return bool(site.shell("docker ps -q -f label=com.docker.compose.project=blog").strip())


def reboot(site):
    site.host.kill()
    site.servers.boot(site.host)
    site.start_dockerd()


def test_site_moves_in_and_back_without_losing_a_write():
    require_filesystem("xfs")
    with tempfile.TemporaryDirectory(dir="/var/tmp") as disks, bare_servers(1, disk=12 << 30, disks=disks) as servers:
        laptop = servers.laptop
        site = start_site(servers, describe_project())
        hostname = site.shell("docker compose exec -T db hostname")

        with site.visitors():
            assert re.search(r"\./uploads.*blog_pgdata.*--import.*--start-empty", refusal(site, "up", "--wait"))
            assert "blog_pgdata (" in laptop.try_shoal("plan", "--import").stdout
            assert_only_docker_serves(site)
            laptop.shoal("up", "--import", "--wait")
        assert site.docker_states() == RETIRED
        assert laptop.shoal("exec", "db", "hostname") == hostname
        assert "No changes" in laptop.shoal("plan")

        files = site.shell(LIST_DOCKER_FILES)
        with site.visitors():
            reboot(site)
        assert site.docker_states() == RETIRED
        assert site.shell(LIST_DOCKER_FILES) == files

        guide = (REPO / "docs/guides/from-docker.md").read_text()
        script = re.search(r"## Return to Docker Compose.*?```bash\n(bash -eu.*?)```", guide, re.DOTALL)[1]
        with site.visitors():
            moved = script.replace("blog_path.uploads", "on_another_node")
            assert site.shell(f"set +e\n{moved}echo $?").split()[-1] != "0"
            assert "blog still runs" in site.shell(f"set +e\n{script}echo $?")
            assert site.shell(LIST_DOCKER_FILES) == files
            assert not can_start(site, "docker compose up -d")
        with site.visitors():
            laptop.shoal("down", "-p", "blog")
            site.shell(script)
        assert site.docker_states() == SERVING

        output = laptop.shoal("cluster", "remove", "--uninstall", "--force", "--yes", servers.address(site.host))
        site.shell(re.search("`(mount -o loop .*?)`", output)[1])
        assert site.shell("cat /var/lib/shoal/volumes/blog_pgdata/_data/db/PG_VERSION")


def test_docker_serves_after_every_failure():
    with bare_servers(1) as servers:
        checkout = servers.laptop.directory
        project = describe_project()
        site = start_site(servers, project)

        site.shell("echo key >www/only-here")
        assert "/root/blog/www/only-here" in refusal(site, "plan", "--import")
        site.shell("rm www/only-here; docker compose exec -T web fallocate -l 2000000000 /uploads/large")
        assert "free some space" in refusal(site, "up", "--import")
        site.shell("rm uploads/large")
        assert_only_docker_serves(site)

        (checkout / "start").write_text("httpd -h /www; sleep 2; exit 7\n")  # it would acknowledge writes
        with site.visitors():
            assert "blog_web failed" in refusal(site, "up", "--import")
        assert_only_docker_serves(site)

        (checkout / "start").write_text("exec sleep 1000\n")
        interruptions = [
            ("Stopping Compose", lambda client: site.shell("kill -KILL $(cat /run/shoald.pid)"), "has restarted"),
            ("does not listen on port 80", lambda client: reboot(site), ""),
            ("Testing the stack", lambda client: os.killpg(client.pid, signal.SIGINT), "canceled"),
        ]
        for line, interrupt, error in interruptions:
            with site.visitors(), import_until(site, line) as client:
                interrupt(client)
                outcome = wait_for_outcome(site)
                assert outcome["State"] == "reverted"
                assert error in outcome["Error"]
            assert_only_docker_serves(site)

        (checkout / "start").write_text(START_SCRIPT)
        with site.visitors():
            with import_until(site, "Copying"):
                pass  # the laptop disconnects
            assert wait_for_outcome(site)["State"] == "imported"
        assert site.docker_states() == RETIRED


def test_project_on_a_worker_keeps_its_node_and_image():
    with bare_servers(2) as servers:
        laptop = servers.laptop
        manager, worker = servers.hosts
        project = describe_project()
        project["services"]["db"]["ports"] = ["127.0.0.1:5432:5432"]
        project["volumes"]["pgdata"] = {"x-shoal": {"copies": 1}}
        site = start_site(servers, project)
        site.shell(f"docker push {DATABASE_IMAGE}")
        site.load_database_image("newer")
        site.shell(f"docker push {DATABASE_IMAGE}")

        site.shell("kill $(cat /run/docker.pid); while [ -e /run/docker.pid ]; do sleep 0.2; done")
        assert "blog_pgdata" in refusal(site, "up", "--wait")
        assert "dockerd is not running" in refusal(site, "up", "--import")
        site.start_dockerd()

        assert "opens on every node" in refusal(site, "up", "--import")
        with site.visitors():
            laptop.shoal("up", "--import", "--yes", "--wait")
        assert not service_containers(manager, "blog_web")
        assert "BUILD=original" in laptop.shoal("exec", "db", "env")
        assert "@sha256:" in json.dumps(call_host_api(manager, "/services/blog_db"))
        site.shell(f"{postgres_program('pg_isready')} -h 127.0.0.1")

        with site.visitors():
            laptop.shoal("node", "update", "--availability", "drain", worker.name)
            until(lambda: service_containers(manager, "blog_web"), "web moves with its data", timeout=TIMEOUT, every=1)
            laptop.shoal("node", "update", "--availability", "active", worker.name)


def test_project_that_was_taken_down_is_imported_after_an_empty_start():
    with bare_servers(1) as servers:
        laptop = servers.laptop
        site = start_site(servers, describe_project())
        assert site.visit()
        site.shell(f"docker compose down; docker push {DATABASE_IMAGE}")
        assert "blog_pgdata" in refusal(site, "up", "--wait")
        assert "docker compose create" in refusal(site, "up", "--import")

        laptop.shoal("up", "--start-empty", "--wait")
        assert not laptop.shoal("exec", "web", "ls", "/uploads")
        laptop.shoal("down", "--volumes")
        site.shell("docker compose create")
        assert "shoal volume rm --cluster blog_path.uploads" in refusal(site, "up", "--import", exit_code=15)
        laptop.shoal("volume", "rm", "--cluster", "blog_path.uploads")

        laptop.shoal("up", "--import", "--wait")
        assert laptop.shoal("exec", "web", "ls", "/uploads").split() == [*site.acknowledged]
        until(site.visit, "the site finds its table", timeout=TIMEOUT, every=0.5)


@pytest.mark.parametrize("newest", [False, True], ids=["trixie", "sid"])
def test_server_keeps_its_settings_and_compose_cannot_start_again(newest):
    with bare_servers(1) as servers:
        laptop = servers.laptop
        site = ComposeSite(servers, servers.hosts[0])
        site.install_docker(newest=newest)
        site.shell(SERVER_FILES)
        project = describe_project()
        services = project["services"]
        services["db"]["volumes"][0] = "/root/database:/data"
        services["web"] |= {"ports": ["${PORT:-3000}:80"], "env_file": "web.env"}
        services["job"] = UNUSUAL_SERVICE
        site.start(project)
        site.shell("echo 'LABEL build=2' >>Dockerfile; docker buildx build -t blog-web .")
        image = site.shell("docker inspect -f '{{.Image}}' blog-web-1").strip()
        assert (image not in site.shell("docker images -aq --no-trunc")) == newest
        laptop.shoal("cluster", "create", servers.address(site.host))

        assert "./uploads" in refusal(site, "up", "--wait", "-f", write_without_env_file(site, project))
        assert "(Docker has: blog)" in refusal(site, "plan", "--import", "-p", "other", "-f", "plain.json")
        plan = refusal(site, "up", "--import")
        assert re.findall(r"^  ! (\S+ \S+)", plan, re.MULTILINE) == ["/root/backup mentions", "container blog-job-1"], (
            plan
        )
        assert "service job:" not in plan
        assert "blog.service mentions /root/blog" in plan
        assert "the subnet changes from 172." in plan
        assert "s3cret" not in plan
        assert "PORT" not in laptop.shoal("env", "ls")

        (site.checkout / "start").write_text("exec sleep 1000\n")
        with site.visitors(), import_until(site, "Testing the stack", "--yes"):
            assert not can_start(site, "docker compose up -d db")
            site.shell("docker start blog-job-1")
            assert "was started" in wait_for_outcome(site)["Error"]
        assert_only_docker_serves(site)
        assert "fence" not in site.shell("docker ps -a")

        (site.checkout / "start").write_text(START_SCRIPT)
        with site.visitors():
            laptop.shoal("up", "--import", "--yes", "--wait")
            for command in WAYS_TO_START:
                assert not can_start(site, command), command
        assert "TOKEN=s3cret-8080" in laptop.shoal("exec", "web", "env")
        assert "No changes" in laptop.shoal("plan")

        site.shell("mv /etc/systemd/system/shoald.service /root; sync /root")
        reboot(site)
        for command in WAYS_TO_START:
            assert not can_start(site, command), command


def write_without_env_file(site, project):
    web = {key: value for key, value in project["services"]["web"].items() if key != "env_file"}
    (site.checkout / "plain.json").write_text(json.dumps({**project, "services": {**project["services"], "web": web}}))
    return "plain.json"
