"""Releases versions of examples/django with slow and failing migrations to three servers, with default update settings."""

import pytest

from tests.harness.servers import Servers, bare_servers
from tests.projects.gallery import Checkout, Gallery, running_task, serve_images
from tests.projects.test_django_example import drain_node_of

pytestmark = pytest.mark.slow
SLOW = "SELECT pg_sleep(90)"
FAILING = "SELECT 1 / 0"

# The target is explicit, so running an earlier release's script would drop the later columns.
MIGRATE_SCRIPT = """
import gallery
from django.core.management import call_command

call_command("migrate", "schema", "v{number}")
"""
MIGRATION = """
from django.db import migrations

class Migration(migrations.Migration):
    dependencies = {dependencies}
    operations = [
        migrations.RunSQL("{sql}", ""),
        migrations.RunSQL("ALTER TABLE photos ADD v{number} integer", "ALTER TABLE photos DROP v{number}"),
    ]
"""
MIGRATE_SERVICE = """
services:
  migrate:
    extends: {file: compose.yaml, service: web}
    restart: "no"
    command: python migrate.py
  web:
    depends_on:
      migrate: {condition: service_completed_successfully}
"""
MIGRATE_AT_STARTUP = """
services:
  web:
    command: sh -c "python migrate.py && exec gunicorn --bind 0.0.0.0:8000 gallery:application"
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:8000/
      interval: 10s
      retries: 5
"""


class MigratingCheckout(Checkout):
    """A copy of the example in which each release adds a column, and fails to serve without it."""

    def __init__(self, servers: Servers) -> None:
        super().__init__(servers, "gallery")
        self._app = self.directory / "app"
        self._source = (self._app / "gallery.py").read_text()
        self._migrations = self._app / "schema/migrations"
        self._migrations.mkdir(parents=True)
        (self._migrations / "__init__.py").touch()
        (self._app / "schema/__init__.py").touch()
        with (self._app / "Dockerfile").open("a") as dockerfile:
            dockerfile.write("COPY . .\n")

    def write_release(self, number: int, override: str, sql: str = "SELECT 1") -> None:
        source = self._source.replace("settings.configure(", 'settings.configure(INSTALLED_APPS=["schema"],')
        source = source.replace("    class Meta:", f"    v{number} = models.IntegerField(null=True)\n    class Meta:")
        source = source.replace("<title>Gallery", f"<title>Release {number}")
        (self._app / "gallery.py").write_text(source)

        dependencies = [("schema", f"v{earlier}") for earlier in range(1, number)]
        migration = MIGRATION.format(dependencies=dependencies, sql=sql, number=number)
        (self._migrations / f"v{number}.py").write_text(migration)
        (self._app / "migrate.py").write_text(MIGRATE_SCRIPT.format(number=number))
        (self.directory / "compose.override.yaml").write_text(override)

    def applied_migrations(self) -> list[str]:
        query = "SELECT name FROM django_migrations ORDER BY id"
        return self.compose("exec", "-T", "db", "psql", "--username=postgres", "-Atc", query, "gallery").split()


def assert_serves(gallery: Gallery, release: int, step: str) -> None:
    assert f"<title>Release {release}<" in gallery.wait_for_page(), step
    gallery.upload(step)
    gallery.assert_intact()


def test_example_survives_slow_and_failed_migrations_and_a_rollback() -> None:
    with bare_servers(3) as servers:
        serve_images(servers)
        servers.laptop.shoal("cluster", "create", *map(servers.address, servers.hosts))
        gallery = Gallery(servers)
        checkout = MigratingCheckout(servers)

        checkout.write_release(1, MIGRATE_SERVICE)
        files = [f"--file={checkout.directory / name}" for name in ("compose.yaml", "compose.override.yaml")]
        checkout.compose("up", "--wait", *files)
        assert_serves(gallery, 1, "first deploy")

        checkout.write_release(2, MIGRATE_SERVICE, SLOW)
        checkout.compose("up", "--wait")
        assert_serves(gallery, 2, "slow migrate service")

        task = running_task(servers, "web", "ID")
        checkout.write_release(3, MIGRATE_SERVICE, FAILING)
        failed = checkout.try_compose("up", "--wait")
        assert failed.returncode == 1, failed.stdout
        assert "division by zero" in failed.stdout
        assert running_task(servers, "web", "ID") == task
        assert "Release 2" in checkout.compose("run", "--no-deps", "-T", "web", "cat", "gallery.py")

        drain_node_of(servers, "web")
        assert_serves(gallery, 2, "drain after a failed migration")

        checkout.write_release(3, MIGRATE_SERVICE)
        checkout.compose("up", "--wait")
        assert_serves(gallery, 3, "corrected migration")

        servers.laptop.shoal("rollback", "gallery")
        assert_serves(gallery, 2, "rollback")
        assert checkout.applied_migrations() == ["v1", "v2", "v3"]

        checkout.write_release(4, MIGRATE_AT_STARTUP, SLOW)
        checkout.compose("up", "--wait")
        assert_serves(gallery, 4, "slow migration at startup")
        assert checkout.applied_migrations() == ["v1", "v2", "v3", "v4"]
        servers.laptop.shoal("status", "gallery")
