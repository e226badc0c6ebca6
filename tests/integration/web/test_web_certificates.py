"""Tests certificate issuance end to end, from a service's route to the client, with a real ACME server (Pebble) and HAProxy."""

from pathlib import Path

from tests.harness.daemon import Daemon
from tests.harness.pebble import pebble
from tests.harness.served_certificate import (
    served_certificate,
)
from tests.harness.services import WEB, Services
from tests.harness.wait import until


def test_route_gets_certificate_automatically_and_can_renew_it(
    shoald: Daemon, services: Services, tmp_path: Path
) -> None:
    with pebble(tmp_path, prefix=tuple(shoald.inside())) as ca:
        roots = tmp_path / "roots.pem"
        roots.write_text(ca.roots)
        result = shoald.shoal("web", "update", "--acme", ca.directory, "--acme-roots", str(roots))
        assert (result.returncode, result.stderr) == (0, "")
        services.create_through_api({"Command": [*WEB]}, Name="shop", Web=[{"Host": "shop.example.com", "Port": 80}])
        services.until_running("shop", 1)
        until(
            lambda: "Pebble" in served_certificate(shoald, "shop.example.com"),
            lambda: shoald.shoal("web", "ls").stdout,
            timeout=90,
        )
        listing = shoald.shoal("web", "ls").stdout
        assert "until 20" in listing
        assert listing.rstrip().endswith("ok")

        (before,) = shoald.call_api("/shoal/v1/cluster/web")
        assert shoald.shoal("web", "renew", "shop.example.com").returncode == 0
        until(
            lambda: shoald.call_api("/shoal/v1/cluster/web")[0]["Until"] != before["Until"],
            "a new certificate",
            timeout=90,
        )


def test_listed_name_gets_a_certificate_although_only_the_ca_can_resolve_it(
    shoald: Daemon, services: Services, tmp_path: Path
) -> None:
    with pebble(tmp_path, prefix=tuple(shoald.inside())) as ca:
        roots = tmp_path / "roots.pem"
        roots.write_text(ca.roots)
        assert shoald.shoal("web", "update", "--acme", ca.directory, "--acme-roots", str(roots)).returncode == 0
        server = "mkdir /site && echo Shop.Customer.com >/site/domains && exec httpd -f -h /site"
        route = {"Host": "app.example.com", "Port": 80, "HostnamesFrom": "http://saas/domains"}
        services.create_through_api({"Command": ["sh", "-c", server], "Init": True}, Name="saas", Web=[route])
        services.until_running("saas", 1)

        def list_hostnames(*flags: str) -> str:
            result = shoald.shoal("web", "hostnames", *flags, "--format", "{{.Hostname}} {{.State}}", "saas")
            return result.stdout + result.stderr

        until(lambda: "Pebble" in served_certificate(shoald, "shop.customer.com"), list_hostnames, timeout=90)
        assert list_hostnames("--refresh") == "shop.customer.com active\n"
