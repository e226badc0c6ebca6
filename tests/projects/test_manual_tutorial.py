"""Follows the tutorial and the daily tasks. Pebble stands in for Let's Encrypt and DNS, and SeaweedFS for the S3 provider."""

from contextlib import suppress

import pytest

from tests.harness.git_server import git_server
from tests.harness.manual import Reader
from tests.harness.pebble import Pebble
from tests.harness.s3 import s3_server
from tests.harness.servers import Servers, bare_servers
from tests.harness.wait import until
from tests.projects.gallery import RECOVERY_TIMEOUT, Checkout, Gallery, running_task, serve_images
from tests.projects.tutorial import DOMAIN, certificate_authority, wait_until_protected

pytestmark = pytest.mark.slow


def wait_for_status_sample(reader: Reader) -> None:
    """Repeat the page's `shoal status` until it shows the sample. On a loaded machine, it warns about each slow sync."""

    def shows_sample() -> bool:
        with suppress(AssertionError):  # the reader prints the output
            return "Stack gallery: working" in reader.run_block("shoal status")
        return False

    until(shows_sample, "status shows the manual's sample", timeout=RECOVERY_TIMEOUT, every=10)
    reader.skip_through("shoal status")


def deploy_from_other_checkouts(reader: Reader, servers: Servers) -> None:
    """Check that a fresh clone, a CI job and a followed repository deploy the revision that the laptop has deployed."""
    history = "shoal stack history gallery --format '{{.Number}} {{.Changes}}' 2>/dev/null"
    revisions = reader.run(history)
    with git_server(servers.lab) as server:
        url = server.repository("gallery").url
        reader.run(f"""
            git init -q -b main
            git add .gitignore app initdb nginx.conf compose*.yaml
            git -c user.name=me -c user.email=me@example.com commit -qm gallery
            git push -q {url} main
            git clone -q {url} ../clone
            (cd ../clone && shoal up --wait)
        """)
        assert reader.run(history) == revisions

        reader.run(f"""
            shoal cluster api enable
            git clone -q {url} ../ci
            shoal swarm ca > ../ci/ca.pem
            token=$(shoal user create ci --role deploy --stack gallery --web {DOMAIN} --token)
            (cd ../ci && SHOAL_HOST=tcp://{servers.hosts[0].ip}:2376 SHOAL_TOKEN=$token SHOAL_CERT_PATH=. shoal up --wait)
        """)
        assert reader.run(history) == revisions

        reader.run(f"shoal stack follow --user ci {url}; shoal stack sync gallery; shoal stack follow --stop gallery")
        assert reader.run(history) == revisions


def follow_tutorial(reader: Reader, servers: Servers, ca: Pebble) -> Gallery:
    gallery = Gallery(servers)
    assert reader.run_through("shoal cluster create").count(" Ready ") == 3
    reader.write_file("roots.pem", ca.roots)
    reader.run(f"shoal web update --acme {ca.directory} --acme-roots roots.pem")

    reader.run_through("shoal up")
    gallery.upload("over HTTP")

    reader.run_through("shoal plan")
    wait_until_protected(reader)
    wait_for_status_sample(reader)
    for host in servers.hosts[:3]:
        gallery.use_https(DOMAIN, host)
        gallery.assert_intact()
        assert "Pebble" in gallery.certificates()
    gallery.upload("over HTTPS")

    database = running_task(servers, "db", "ID")
    assert "environment.DJANGO_SECRET_KEY" in reader.run_through("--apply")
    deploy_from_other_checkouts(reader, servers)
    gallery.assert_intact()

    reader.run_through("Our photos")
    assert "<title>Our photos" in gallery.wait_for_page()
    reader.run_through("shoal rollback")
    assert "<title>Gallery" in gallery.wait_for_page()
    assert running_task(servers, "db", "ID") == database

    reader.run_through("shoal volume restore")
    gallery.assert_intact()

    wait_until_protected(reader)
    reader.run_through("shoal volume ls")
    primary = servers.lab.host(running_task(servers, "db", "Node"))
    primary.kill()
    gallery.use_https(DOMAIN, next(host for host in servers.hosts if host is not primary))
    gallery.assert_intact()
    servers.boot(primary)
    count_protected = "shoal status | grep -c 2/2 || true"
    until(
        lambda: reader.run(count_protected).endswith("3\n"),
        "the node has its copies",
        timeout=RECOVERY_TIMEOUT,
        every=10,
    )
    reader.run_through("shoal volume ack")
    wait_until_protected(reader)
    return gallery


def follow_daily_tasks(reader: Reader, gallery: Gallery) -> None:
    wait_for_status_sample(reader)
    assert "Python 3" in reader.run_through("shoal compose run")
    reader.run_through("pg_dump")
    assert "photos" in reader.run("ls media-copy")
    gallery.assert_intact()

    assert "maintenance (503)" in reader.run_through("maintenance on")
    reader.finish()
    gallery.assert_intact()


def test_tutorial_leads_from_empty_servers_to_a_domain_with_backups() -> None:
    with bare_servers(4) as servers, certificate_authority(servers) as ca:
        serve_images(servers)
        *nodes, storage = servers.hosts
        storage.kill()
        storage.boot()  # as an ordinary lab host, which sees SeaweedFS wherever the checkout is
        directory = Checkout(servers, "gallery").directory
        (directory / ".env").unlink()

        with s3_server(storage) as repository:
            addresses = {f"203.0.113.{number}": host.ip for number, host in enumerate(nodes, 1)}
            addresses["s3:https://s3.example.com/backups"] = repository
            with Reader(servers.lab, "docs/tutorial.md", str(directory), servers.laptop.command, addresses) as reader:
                gallery = follow_tutorial(reader, servers, ca)
            hosts = servers.lab
            with Reader(hosts, "docs/guides/daily.md", str(directory), servers.laptop.command) as reader:
                follow_daily_tasks(reader, gallery)
