"""Copies examples/django to a laptop, provides its images, and uses the deployed application."""

import os
import re
import shutil
import subprocess
from pathlib import Path

from examples.lab.host import REPO, Host
from examples.lab.layout import LabError
from tests.harness.servers import Servers
from tests.harness.wait import until
from tests.projects.mirror import MIRROR_URL, start_mirror
from tests.projects.standin_images import nginx_image, postgres_image, python_image

EXAMPLE = REPO / "examples/django"
RECOVERY_TIMEOUT = 180  # seconds


class Gallery:
    """Uses the deployed application as a browser would, and remembers every upload that it acknowledged."""

    def __init__(self, servers: Servers) -> None:
        self._servers = servers
        self._url = f"http://{servers.hosts[0].ip}"
        self._directory = servers.laptop.directory
        self._uploads: dict[str, bytes] = {}
        self._tls_options: list[str] = []

    def copy_at_port(self, port: int) -> "Gallery":
        """Return the gallery of another stack, which must have the uploads so far."""
        other = Gallery(self._servers)
        other._url = f"{self._url}:{port}"
        other._uploads = dict(self._uploads)
        return other

    def use_https(self, domain: str, host: Host) -> None:
        """Send later requests to `domain` at this host. The test CA's root is not available for verification."""
        self._url = f"https://{domain}"
        self._tls_options = ["--insecure", "--noproxy", "*", "--resolve", f"{domain}:443:{host.ip}"]

    def certificates(self) -> str:
        return self._curl("/", "--output", "/dev/null", "--write-out", "%{certs}")

    def upload(self, title: str) -> None:
        photo = self._directory / "upload.jpg"
        photo.write_bytes(os.urandom(200_000))
        token = re.search(r'name="csrfmiddlewaretoken" value="(\w+)"', self.wait_for_page())[1]
        fields = [f"csrfmiddlewaretoken={token}", f"title={title}", f"file=@{photo}"]
        status = self._curl(
            "/", "--write-out", "%{http_code}", f"-HOrigin: {self._url}", *(f"-F{field}" for field in fields)
        )
        assert status == "302"
        self._uploads[title] = photo.read_bytes()

    def assert_intact(self) -> None:
        """Assert that the database lists exactly the uploads, and that nginx serves each with its content."""
        photos = re.findall(r'<img src="([^"]+)" alt="([^"]+)"', self.wait_for_page())
        assert [title for _, title in photos] == list(self._uploads)
        for path, title in photos:
            assert self.download(path) == self._uploads[title], f"the upload {title!r} has changed"

    def download(self, path: str) -> bytes:
        file = self._directory / "download"
        self._curl(path, "--output", str(file))
        return file.read_bytes()

    def wait_for_page(self) -> str:
        return until(self._try_page, "the gallery responds", timeout=RECOVERY_TIMEOUT, every=0.5)

    def _try_page(self) -> str:
        try:
            return self._curl("/")
        except LabError:
            return ""

    def _curl(self, path: str, *options: str) -> str:
        cookies = str(self._directory / "cookies")
        session = [
            "--silent",
            "--show-error",
            "--fail",
            "--max-time",
            "30",
            "--cookie",
            cookies,
            "--cookie-jar",
            cookies,
        ]
        return self._servers.lab.outside("curl", *session, *self._tls_options, *options, self._url + path)


class Checkout:
    """A copy of the example on the laptop."""

    def __init__(self, servers: Servers, name: str) -> None:
        self._laptop = servers.laptop
        self.directory = servers.laptop.directory / name
        shutil.copytree(EXAMPLE, self.directory, ignore=shutil.ignore_patterns(".env", "media", "postgres"))
        shutil.copy(self.directory / ".env.example", self.directory / ".env")

    def compose(self, *arguments: str) -> str:
        return self._laptop.shoal("compose", "--project-directory", str(self.directory), *arguments)

    def try_compose(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self._laptop.try_shoal("compose", "--project-directory", str(self.directory), *arguments)

    def add_development_upload(self, name: str) -> Path:
        file = self.directory / "media/photos" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(os.urandom(1000))
        return file


def gallery_images() -> dict[str, bytes]:
    return {
        "library/nginx:1.28": nginx_image(),
        "library/postgres:17": postgres_image(),
        "library/python:3.13-slim": python_image(EXAMPLE / "app/requirements.txt"),
    }


def serve_images(servers: Servers, others: dict[str, bytes] | None = None) -> None:
    start_mirror(servers.lab, gallery_images() | (others or {}))
    for host in servers.hosts:
        use_mirror(host)


def use_mirror(host: Host) -> None:
    (host.root / "etc/shoal").mkdir(exist_ok=True)
    (host.root / "etc/shoal/shoald.toml").write_text(f'registry-mirrors = ["{MIRROR_URL}"]\n')


def running_task(servers: Servers, service: str, field: str) -> str:
    options = ["--filter", "desired-state=running", "--format", f"{{{{.{field}}}}}"]
    return servers.laptop.shoal("service", "ps", f"gallery_{service}", *options).strip()
