"""Takes a new cluster to the tutorial's gallery over HTTPS, in Chromium and with no command after `shoal dashboard`.

It follows docs/guides/dashboard.md, and needs `packaging/setup databases` for the stand-in images.
"""

import base64
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Error, Locator, Page, expect

from examples.lab.host import REPO, Host
from examples.lab.layout import OUTSIDE
from tests.dashboard.browser import CHROMIUM_FLAGS, PageOpener, checked_pages
from tests.dashboard.live_node import button, dashboard_url
from tests.dashboard.private_git import bridge_namespace, private_git_server
from tests.harness.git_repository import GitRepository
from tests.harness.lab import lab
from tests.harness.letterbox import NotificationSink
from tests.harness.machine import run
from tests.harness.pebble import Pebble, pebble
from tests.harness.wait import until
from tests.projects.gallery import EXAMPLE, gallery_images
from tests.projects.mirror import MIRROR_URL, start_mirror

pytestmark = [pytest.mark.browser_lab, pytest.mark.slow]

DOMAIN = "gallery.example.com"
SECOND_DOMAIN = "django.example.com"
COMPOSE_FILES = "compose.yaml:compose.production.yaml"
GIT_TOKEN = "git-token-5f0c1e9a"
WRONG_GIT_TOKEN = "git-token-expired-77d2"
VARIABLES = {"DJANGO_SECRET_KEY": "django-key-81b7c3d4", "POSTGRES_PASSWORD": "postgres-password-2e6a"}
ROTATED_KEY = "django-key-rotated-90af"
DEPLOY_TIMEOUT_MS = 600_000


def create_repository(directory: Path) -> GitRepository:
    """Commit the example with the tutorial's production file."""
    shutil.copytree(EXAMPLE, directory, ignore=shutil.ignore_patterns(".env", "media", "postgres"))
    production = re.search(r"# compose\.production\.yaml\n[^`]+", (REPO / "docs/tutorial.md").read_text())[0]
    repository = GitRepository(directory)
    repository.commit({"compose.production.yaml": production}, "Add the gallery")
    return repository


@contextmanager
def webhook_server(host: Host, directory: Path) -> Iterator[str]:
    """Record notifications in `directory`, and yield the URL at which the host sends them."""
    in_host = ("nsenter", f"--net=/proc/{host.init.pid}/ns/net", "--")
    with subprocess.Popen([*in_host, sys.executable, "-m", "tests.harness.letterbox", directory], cwd=REPO) as process:
        try:
            until((directory / "ports").exists, "the webhook server is listening")
            port, _ = json.loads((directory / "ports").read_text())
            yield f"http://127.0.0.1:{port}/deploys"
        finally:
            process.kill()


def launch_in_lab(browser: Browser, prefix: tuple[str, ...], host: Host, ca: Pebble, home: Path) -> Browser:
    """Launch another Chromium, which resolves the domains to the host and trusts Pebble's root."""
    database = home / ".pki/nssdb"
    database.mkdir(parents=True)
    root = home / "root.pem"
    root.write_text(ca.fetch_issuing_root())
    run("certutil", "-d", f"sql:{database}", "-N", "--empty-password")
    run("certutil", "-d", f"sql:{database}", "-A", "-t", "C,,", "-n", "pebble", "-i", str(root))

    launcher = home / "chromium"
    launcher.write_text(f'#!/bin/sh\nexec {shlex.join(prefix)} chromium "$@"\n')
    launcher.chmod(0o755)
    flags = [*CHROMIUM_FLAGS, "--no-proxy-server", f"--host-resolver-rules=MAP *.example.com {host.ip}"]
    return browser.browser_type.launch(executable_path=launcher, args=flags, env={**os.environ, "HOME": str(home)})


def record_urls_and_storage(page: Page) -> list[str]:
    """Return a list that collects the page's URLs, its console output, and everything that it stores, even briefly."""
    records: list[str] = []
    page.on("request", lambda request: records.append(request.url))
    page.on("websocket", lambda socket: records.append(socket.url))
    page.on("framenavigated", lambda frame: records.append(frame.url))
    page.on("console", lambda message: records.append(message.text))
    page.evaluate("""() => {
        const setItem = Storage.prototype.setItem
        Storage.prototype.setItem = function (key, value) {
            console.log(`${key}=${value}`)
            setItem.call(this, key, value)
        }
    }""")
    return records


def fill_fields(form: Page | Locator, values: dict[str, str]) -> None:
    for label, value in values.items():
        form.get_by_label(label, exact=True).fill(value)


def click_link(within: Page | Locator, name: str) -> None:
    within.get_by_role("link", name=name, exact=True).first.click()


def open_steps(page: Page, *, has_services: bool = True) -> Locator:
    click_link(page, "Overview")
    if has_services:
        click_link(page, "Setup steps")
    return page.get_by_role("region", name="Get started")


def select_ca(page: Page, ca: Pebble) -> None:
    click_link(page, "Domains")
    button(page, "Certificates and proxies").click()
    dialog = page.get_by_role("dialog")
    fill_fields(dialog, {"Certificate authority (ACME directory URL)": ca.directory, "CA root certificates": ca.roots})
    button(dialog, "Save").click()
    expect(dialog).to_be_hidden()


def add_backup_target(page: Page) -> str:
    """Return the target's key."""
    click_link(open_steps(page, has_services=False), "Add a backup target")
    button(page, "Add target").click()
    dialog = page.get_by_role("dialog")
    fill_fields(dialog, {"Name": "offsite", "Repository": "/var/lib/offsite"})
    button(dialog, "Add and verify").click()

    with page.expect_download() as download:
        button(dialog, "Download key").click()
    dialog.get_by_label("I have stored the key outside the cluster").check()
    button(dialog, "Done").click()
    return download.value.path().read_text().strip()


def add_receiver(page: Page, url: str) -> None:
    click_link(open_steps(page, has_services=False), "Add a receiver")
    button(page, "Add").click()
    dialog = page.get_by_role("dialog")
    fill_fields(dialog, {"Name": "releases", "URL": url})
    dialog.get_by_label("successful deploys", exact=True).check()
    button(dialog, "Add").click()
    expect(dialog).to_be_hidden()


def connect_repository(page: Page, url: str) -> str:
    """Return the address that the page shows after the first deploy."""
    click_link(open_steps(page, has_services=False), "Connect a repository")
    fill_fields(page, {"Repository URL": url, "Compose files": COMPOSE_FILES, "Access token": WRONG_GIT_TOKEN})
    button(page, "Continue").click()
    expect(page.get_by_label("Access token", exact=True)).to_have_attribute("aria-invalid", "true")
    fill_fields(page, {"Access token": GIT_TOKEN})
    button(page, "Continue").click()

    expect(page.locator("main")).to_contain_text("Commits have the deploy role")
    fill_fields(page, VARIABLES)
    button(page, "Connect and deploy").click()

    deploy = page.get_by_role("list", name="Deploy", exact=True)
    expect(deploy).to_contain_text(re.compile("succeeded|failed"), timeout=DEPLOY_TIMEOUT_MS)
    expect(deploy).to_contain_text("succeeded")
    expect(page.get_by_role("region", name="Build log")).to_contain_text("pip install")
    return page.get_by_role("region", name="Addresses").get_by_role("link", name=DOMAIN).get_attribute("href")


def wait_for_certificate(page: Page, domain: str) -> None:
    click_link(page, "Domains")
    row = page.get_by_role("row").filter(has=page.get_by_role("link", name=domain, exact=True))
    expect(row).to_contain_text(re.compile("healthy.*Pebble"), timeout=DEPLOY_TIMEOUT_MS)


def open_site(visit: PageOpener, url: str) -> Page:
    """Retry until Chromium accepts the certificate, which reaches the proxy shortly after the managers have it."""

    def try_open() -> Page | None:
        try:
            return visit(url)
        except Error as error:
            if not re.search("ERR_(CERT|SSL)_", error.message):
                raise
            return None

    return until(try_open, f"Chromium trusts the certificate of {url}", every=1)


def upload_photo(gallery: Page) -> None:
    expect(gallery).to_have_title("Gallery")
    gallery.get_by_label("Title").fill("First photo")
    gallery.get_by_label("File").set_input_files(REPO / "docs/dashboard.png")
    button(gallery, "Upload").click()
    expect(gallery.get_by_alt_text("First photo")).not_to_have_js_property("naturalWidth", 0)


def copy_suggested_lines(page: Page) -> str:
    """Return the compose lines for a second domain, and for backups of the remaining project path."""
    steps = open_steps(page)
    dialog = page.get_by_role("dialog")
    lines = dialog.get_by_role("group", name="Lines to add").locator("pre")
    button(steps, "Add a domain").click()
    dialog.get_by_label("Service", exact=True).select_option(label="gallery_web")
    fill_fields(dialog, {"Domain": SECOND_DOMAIN, "Container port": "8000"})
    route = lines.inner_text()
    button(dialog, "Close").click()

    button(steps, "Schedule backups").click()
    expect(dialog.get_by_label("Volume", exact=True).locator("option")).to_have_text(["gallery_path.initdb"])
    backup = lines.inner_text()
    button(dialog, "Close").click()
    return f"{route}\n{backup}\n"


def import_env_file(page: Page, text: str) -> None:
    """Store the variables, and leave it to the next commit to apply them."""
    click_link(open_steps(page), "Import an env file")
    button(page, "Import").click()
    fill_fields(page, {"Paste the file": text})
    button(page, "Preview").click()
    expect(page.get_by_role("list", name="Changed", exact=True)).to_contain_text("DJANGO_SECRET_KEY")
    button(page, "Save").click()
    expect(page.get_by_role("dialog", name="Apply the variables of gallery")).to_be_visible()
    page.keyboard.press("Escape")


def deploy_suggested_lines(page: Page, repository: GitRepository) -> str:
    """Commit the lines as a third compose file, and return the commit."""
    lines = copy_suggested_lines(page)
    import_env_file(page, f"COMPOSE_FILE={COMPOSE_FILES}:added.yaml\nDJANGO_SECRET_KEY={ROTATED_KEY}\n")
    commit = repository.commit({"added.yaml": lines}, "Add the suggested lines")
    button(page, "Deploy from Git").click()
    expect(page).to_have_url(re.compile("/deploys$"))
    return commit


def wait_for_announcement(sink: NotificationSink, commit: str) -> dict:
    def find_deploy() -> dict | None:
        deploys = [message["body"]["Deploy"] for message in sink.messages() if message["body"]["Type"] == "deployed"]
        return next((deploy for deploy in deploys if deploy["Commit"] == commit), None)

    return until(find_deploy, "the deploy is announced", timeout=DEPLOY_TIMEOUT_MS / 1000, every=0.5)


def add_teammate(page: Page) -> str:
    """Return the teammate's token."""
    click_link(open_steps(page), "Add a teammate")
    button(page, "Add user").click()
    dialog = page.get_by_role("dialog")
    fill_fields(dialog, {"Name": "alice", "Stacks": "gallery", "Domains": DOMAIN})
    button(dialog, "Create user").click()
    token = dialog.get_by_role("group", name="Token", exact=True).locator("pre").inner_text()
    button(dialog, "I have saved the token").click()
    return token


def check_setup_is_complete(page: Page) -> None:
    steps = open_steps(page)
    expect(steps).to_contain_text("Volumes with a backup schedule: 3 of 3.")
    expect(steps.get_by_role("heading", level=3)).to_contain_text(["done"] * 7)

    click_link(page, "Resources")
    click_link(page, "gallery_path.media")
    expect(page.locator("main dl")).to_contain_text(re.compile("Last backup(?!none)"), timeout=DEPLOY_TIMEOUT_MS)


def assert_no_secrets(records: list[str], secrets: list[str]) -> None:
    encoded = [base64.b64encode(secret.encode()).decode().rstrip("=") for secret in secrets]
    lines = "\n".join(records).splitlines()
    assert [line for line in lines if any(secret in line for secret in (*secrets, *encoded))] == []


def test_browser_takes_a_new_cluster_to_the_gallery_over_https(browser: Browser, tmp_path: Path) -> None:
    repository = create_repository(tmp_path / "gallery")
    sink = NotificationSink(tmp_path)
    with lab(1, 0, "--registry-mirrors", MIRROR_URL) as cluster_lab:
        (host,) = cluster_lab.hosts
        (host.root / "etc/resolv.conf").write_text(f"nameserver {OUTSIDE}\n")
        start_mirror(cluster_lab, gallery_images())
        on_bridge = ("nsenter", f"--net={bridge_namespace(cluster_lab)}", "--")
        with (
            pebble(tmp_path, prefix=on_bridge, address=OUTSIDE, dns=53) as ca,
            private_git_server(cluster_lab, tmp_path, GIT_TOKEN) as git_url,
            webhook_server(host, tmp_path) as webhook_url,
            launch_in_lab(browser, on_bridge, host, ca, tmp_path / "home") as laptop_browser,
            dashboard_url(host.url, on_bridge) as url,
            checked_pages(laptop_browser) as visit,
        ):
            for domain in (DOMAIN, SECOND_DOMAIN):
                ca.configure_dns("add-a", host=f"{domain}.", addresses=[host.ip])
            page = visit(url, reduced_motion="reduce")
            records = record_urls_and_storage(page)

            select_ca(page, ca)
            backup_key = add_backup_target(page)
            add_receiver(page, webhook_url)
            address = connect_repository(page, f"{git_url}/gallery")
            assert address == f"https://{DOMAIN}"
            wait_for_certificate(page, DOMAIN)
            upload_photo(open_site(visit, address))

            deploy = wait_for_announcement(sink, repository.git("rev-parse", "HEAD"))
            assert (deploy["Stack"], deploy["Author"], deploy["Addresses"]) == ("gallery", "n", [address])

            wait_for_announcement(sink, deploy_suggested_lines(page, repository))
            wait_for_certificate(page, SECOND_DOMAIN)
            expect(open_site(visit, f"https://{SECOND_DOMAIN}").get_by_alt_text("First photo")).to_be_attached()
            user_token = add_teammate(page)
            check_setup_is_complete(page)

            records.append(json.dumps(page.context.storage_state(indexed_db=True)))
            records.append(page.evaluate("JSON.stringify([sessionStorage, history.state])"))
            records += [host.log.read_text(), json.dumps(sink.messages())]
    assert_no_secrets(records, [GIT_TOKEN, WRONG_GIT_TOKEN, ROTATED_KEY, backup_key, user_token, *VARIABLES.values()])
