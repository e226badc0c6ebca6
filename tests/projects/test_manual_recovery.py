"""Follows the recovery guide after all servers of the tutorial's gallery are lost. The database is a real PostgreSQL."""

import shutil

import pytest

from tests.harness.manual import Reader
from tests.harness.s3 import s3_server
from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until
from tests.projects.gallery import RECOVERY_TIMEOUT, Checkout, Gallery, serve_images
from tests.projects.tutorial import DOMAIN, certificate_authority, wait_for_cluster_backup, wait_until_protected

pytestmark = pytest.mark.slow
GUIDE = "docs/guides/recovery.md"
SECRET = "correct-horse"
READ_VARIABLES = "shoal exec gallery_web sh -c 'echo $DJANGO_SECRET_KEY'; shoal env ls -p gallery -q"


def test_photo_secrets_and_variables_return_after_the_loss_of_all_servers() -> None:
    with bare_servers(5) as servers, certificate_authority(servers) as ca:
        serve_images(servers)
        *lost, replacement, storage = servers.hosts
        storage.kill()
        storage.boot()  # as an ordinary lab host, which sees SeaweedFS wherever the checkout is
        project = Checkout(servers, "gallery").directory
        (project / ".env").unlink()

        with s3_server(storage) as repository:
            addresses = {f"203.0.113.{number}": host.ip for number, host in enumerate(servers.hosts, 1)}
            addresses["s3:https://s3.example.com/backups"] = repository
            tutorial = Reader(servers.lab, "docs/tutorial.md", str(project), servers.laptop.command, addresses)
            tutorial.run_through("shoal cluster create")
            tutorial.write_file("roots.pem", ca.roots)
            tutorial.run(f"shoal web update --acme {ca.directory} --acme-roots roots.pem")
            gallery = deploy_with_photo(tutorial, servers)
            variables = tutorial.run(READ_VARIABLES)

            for host in lost:
                host.kill()
            safe = servers.laptop.directory / "safe"
            safe.mkdir()
            for name in ("offsite.key", "s3.env"):
                shutil.copy(project / name, safe)
            shutil.rmtree(project)

            guide = Reader(servers.lab, GUIDE, str(safe), servers.laptop.command, addresses)
            guide.run_block("shoal cluster create")
            report = guide.run_block("shoal cluster recover")

            assert "stay stopped" not in report
            assert "is recreated from them" in " ".join(report.split())
            gallery.use_https(DOMAIN, replacement)
            gallery.assert_intact()
            gallery.upload("after the recovery")
            gallery.assert_intact()
            assert "01-photos.sql" in guide.run("shoal exec gallery_db ls /docker-entrypoint-initdb.d")
            assert "lost its data" not in guide.run("shoal status || true")

            guide.run("shoal env apply -p gallery")  # it would replace any value that differs from the stored one
            assert guide.run(READ_VARIABLES) == variables
            guide.run("shoal service update --quiet --secret-add token gallery_db")
            assert guide.run("shoal exec gallery_db cat /run/secrets/token") == SECRET


def deploy_with_photo(tutorial: Reader, servers: Servers) -> Gallery:
    gallery = Gallery(servers)
    tutorial.run_through("shoal up")
    gallery.upload("before the loss")
    tutorial.run_through("shoal volume target add")
    first_backup = wait_for_cluster_backup(tutorial)
    tutorial.run("shoal secret create token -", stdin=SECRET)
    tutorial.run_through("shoal plan")  # the first backups start now, so they have the photo
    wait_until_protected(tutorial)
    wait_for_cluster_backup(tutorial, after=first_backup)

    gallery.use_https(DOMAIN, servers.hosts[0])
    until(lambda: has_certificate(gallery), "the domain has its certificate", timeout=RECOVERY_TIMEOUT, every=2)
    return gallery


def has_certificate(gallery: Gallery) -> bool:
    gallery.wait_for_page()
    return "Pebble" in gallery.certificates()
