"""Deploys examples/django unmodified over SSH to three servers, from a laptop that runs a development database in ./postgres."""

import re

import pytest

from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until
from tests.projects.gallery import RECOVERY_TIMEOUT, Checkout, Gallery, running_task, serve_images
from tests.projects.standin_images import postgres_programs

pytestmark = pytest.mark.slow
CRASHES = 7  # more than the five failures after which the scheduler avoids a node

# Runs in the checkout. It leaves a server with its own gallery running, and a client that keeps adding rows.
DEVELOPMENT_DATABASE_SCRIPT = r"""
install -d -o postgres -m 700 postgres
as_postgres="setpriv --reuid postgres --regid postgres --clear-groups"
export PATH="$1:$PATH" PGDATA="$PWD/postgres" PGHOST=127.0.0.1 PGUSER=postgres
$as_postgres initdb --no-sync --auth trust --locale C
$as_postgres pg_ctl start --log "$PGDATA/log" --options "-k '' -c shared_memory_type=mmap -c dynamic_shared_memory_type=mmap"
createdb gallery
psql --file initdb/01-photos.sql gallery
setsid --fork sh -c "echo \"INSERT INTO photos (title, file) VALUES ('development', 'none') \\\\watch 1\" | psql gallery" >/dev/null 2>&1
"""


def start_development_database(servers: Servers, checkout: Checkout) -> None:
    script = ["sh", "-ec", DEVELOPMENT_DATABASE_SCRIPT, "sh", str(postgres_programs())]
    servers.lab.outside("env", f"--chdir={checkout.directory}", *script)


def count_development_rows(servers: Servers) -> int:
    psql = [str(postgres_programs() / "psql"), "--host=127.0.0.1", "--username=postgres", "-At"]
    return int(servers.lab.outside(*psql, "--command=SELECT count(*) FROM photos", "gallery"))


def running_task_ids(servers: Servers) -> dict[str, str]:
    return {service: running_task(servers, service, "ID") for service in ("nginx", "web", "db")}


def crash_and_repair_database(servers: Servers, checkout: Checkout) -> None:
    node = running_task(servers, "db", "Node")
    checkout.compose("exec", "-T", "db", "sh", "-c", 'echo "shared_buffers = typo" >>"$PGDATA/postgresql.conf"')
    checkout.try_compose("restart", "db")

    crashes: set[str] = set()

    def has_crashed_repeatedly() -> bool:
        crashes.update(re.findall(r".*FATAL: +configuration file.*", checkout.compose("logs", "db")))
        return len(crashes) >= CRASHES

    until(has_crashed_repeatedly, f"PostgreSQL has crashed {CRASHES} times", timeout=RECOVERY_TIMEOUT, every=2)
    assert set(servers.laptop.shoal("service", "ps", "gallery_db", "--format", "{{.Node}}").split()) == {node}
    checkout.compose("run", "--rm", "-T", "db", "sh", "-c", 'sed -i /typo/d "$PGDATA/postgresql.conf"')


def drain_node_of(servers: Servers, service: str) -> None:
    node = running_task(servers, service, "Node")
    servers.laptop.shoal("node", "update", "--availability", "drain", node)

    def is_drained() -> bool:
        return not servers.lab.host(node).docker("ps", "--quiet")

    def has_moved() -> bool:
        return running_task(servers, service, "CurrentState").startswith("Running")

    until(is_drained, f"{node} runs no task", timeout=RECOVERY_TIMEOUT, every=1)
    until(has_moved, f"{service} runs on another node", timeout=RECOVERY_TIMEOUT, every=1)
    assert running_task(servers, service, "Node") != node
    servers.laptop.shoal("node", "update", "--availability", "active", node)


def test_example_keeps_rows_and_uploads() -> None:
    with bare_servers(3) as servers:
        serve_images(servers)
        servers.laptop.shoal("cluster", "create", *map(servers.address, servers.hosts))
        gallery = Gallery(servers)
        checkout = Checkout(servers, "gallery")
        start_development_database(servers, checkout)
        sample = checkout.add_development_upload("sample.jpg")

        checkout.compose("up", "--wait")
        gallery.upload("first deploy")
        gallery.assert_intact()
        assert gallery.download("/media/photos/sample.jpg") == sample.read_bytes()

        # The development database changes, and nothing restarts.
        tasks = running_task_ids(servers)
        rows = count_development_rows(servers)
        until(lambda: count_development_rows(servers) > rows, "the development database has changed")
        checkout.compose("up", "--wait")
        assert running_task_ids(servers) == tasks

        # An edit of nginx.conf restarts only nginx.
        config = checkout.directory / "nginx.conf"
        config.write_text(config.read_text().replace("listen 80;", "listen 80; location /ping { return 200 pong; }"))
        checkout.compose("up", "--wait")
        gallery.assert_intact()
        assert gallery.download("/ping") == b"pong"
        assert [name for name, task in running_task_ids(servers).items() if task != tasks[name]] == ["nginx"]

        crash_and_repair_database(servers, checkout)
        gallery.assert_intact()
        gallery.upload("crash loop")

        for service in ("db", "web"):
            drain_node_of(servers, service)
            gallery.assert_intact()
            gallery.upload(f"drain of {service}")

        for options in ([], ["--volumes"]):
            checkout.compose("down", *options)
            checkout.compose("up", "--wait")
            gallery.assert_intact()
            gallery.upload(" ".join(["down", *options]))

        Checkout(servers, "colleague").compose("up", "--wait")
        gallery.assert_intact()
        gallery.upload("second checkout")

        # Git ignores another development upload, so it does not join the application's files.
        checkout.add_development_upload("private.jpg")
        result = checkout.try_compose("up", "--wait")
        assert result.returncode == 0
        assert "skipping files that Git ignores" in result.stdout
        gallery.assert_intact()
        assert "private.jpg" not in checkout.compose("exec", "-T", "web", "ls", "/srv/media/photos")
