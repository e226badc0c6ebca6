"""Follows the staging and PostgreSQL guides with two real major versions."""

import pytest

from tests.harness.conda import install_package
from tests.harness.manual import Reader
from tests.harness.servers import bare_servers
from tests.projects.gallery import Checkout, Gallery, serve_images
from tests.projects.standin_images import postgres_18_image

pytestmark = pytest.mark.slow

SETUP = """
rm .env
echo 'x-shoal: {paths: {./postgres: {content: data}}}' > compose.production.yaml
shoal env set COMPOSE_FILE=compose.yaml:compose.production.yaml DJANGO_SECRET_KEY=key POSTGRES_PASSWORD=first-password
shoal up --wait
"""
OLD_LOGIN = "shoal exec -e PGPASSWORD=first-password db psql -h db -U postgres -c '' || true"
VERSION = "shoal exec db psql -U postgres -c 'select version()'"


def test_data_survives_a_copy_to_staging_a_new_password_and_a_major_upgrade() -> None:
    image = postgres_18_image(install_package("postgresql=18"))
    with bare_servers(1) as servers:
        serve_images(servers, {"library/postgres:18": image})
        directory = Checkout(servers, "gallery").directory
        gallery = Gallery(servers)
        hosts = servers.lab
        with Reader(hosts, "docs/guides/staging.md", str(directory), servers.laptop.command) as reader:
            reader.run(f"shoal cluster create --yes root@{servers.hosts[0].ip}{SETUP}")
            gallery.upload("first")

            reader.run_through("staging_db")
            staging = gallery.copy_at_port(8081)
            staging.upload("only in staging")
            staging.assert_intact()
            gallery.assert_intact()
            reader.run("shoal down -p staging")

        with Reader(hosts, "docs/guides/postgres.md", str(directory), servers.laptop.command) as reader:
            reader.run("echo 'LABEL release=2' >> app/Dockerfile; shoal up --wait")
            assert "failed" not in reader.run(OLD_LOGIN)
            reader.run_through("ALTER ROLE")
            assert "password authentication failed" in reader.run(OLD_LOGIN)
            gallery.upload("after the rotation")
            reader.run("shoal rollback --to 1")
            gallery.assert_intact()

            reader.run_through("ANALYZE")
            assert "PostgreSQL 18" in reader.run(VERSION)
            gallery.assert_intact()

            reader.run("shoal rollback; shoal start web")
            assert "PostgreSQL 18" not in reader.run(VERSION)
            gallery.assert_intact()

            reader.run("shoal up --wait")
            reader.run_block("shoal volume rm")
            gallery.upload("after the upgrade")
            gallery.assert_intact()
