"""Uploads photos to the gallery, and checks that PostgreSQL keeps every one that the site acknowledged."""

import itertools
import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from examples.lab.host import Host
from examples.lab.layout import LabError
from examples.lab.processes import load_factor, run
from tests.databases.life.site import retry
from tests.servers.aging.site import DOMAIN, CheckFailed, Site

UPLOAD_INTERVAL = 1  # seconds, on an idle machine
RESPONSE_TIMEOUT = 10  # seconds, on an idle machine
_CSRF_TOKEN = "x" * 32  # Django only compares the cookie with the form


class Visitor:
    def __init__(self, site: Site) -> None:
        self.upload_count = 0
        self._site = site
        self._numbers = itertools.count(1)
        self._required: dict[str, float] = {}  # the time of each upload's acknowledgment, by its title

    @contextmanager
    def uploading(self) -> Iterator[None]:
        """Upload through each server in turn, in the background. A failed upload is not required to exist."""
        stopping = threading.Event()

        def keep_uploading() -> None:
            for host in itertools.cycle(self._site.members):
                self.try_upload(host)
                if stopping.wait(UPLOAD_INTERVAL * load_factor()):
                    return

        thread = threading.Thread(target=keep_uploading)
        thread.start()
        try:
            yield
        finally:
            stopping.set()
            thread.join()

    def upload(self, host: Host) -> str:
        """Upload a photo whose content is its title, and return the title. Raises LabError."""
        title = f"photo-{next(self._numbers)}"
        fields = [f"csrfmiddlewaretoken={_CSRF_TOKEN}", f"title={title}", f"file={title};filename={title}.jpg"]
        options = [f"-bcsrftoken={_CSRF_TOKEN}", f"-HOrigin: {self._origin(host)}", *(f"-F{field}" for field in fields)]
        response = self._request(host, "/", "--write-out", "%{http_code}", *options)
        if response != "302":
            raise LabError(f"{host.name} did not accept an upload: {response}")

        self._required[title] = time.time()
        self.upload_count += 1
        return title

    def try_upload(self, host: Host) -> bool:
        try:
            self.upload(host)
        except LabError:
            return False
        return True

    def allow_loss(self, start: float, end: float) -> None:
        """Stop requiring the uploads that were acknowledged between these times."""
        self._required = {title: at for title, at in self._required.items() if not start <= at <= end}

    def read_page(self, host: Host | None = None) -> str:
        return retry(lambda: self._request(host or self._site.running[0], "/"))

    def check_site_serves(self) -> None:
        """Check that every server accepts an upload, and serves it."""

        def upload_and_download(host: Host) -> None:
            title = self.upload(host)
            content = self._request(host, f"/media/photos/{title}.jpg")
            if content != title:
                raise CheckFailed(f"{host.name} serves {content!r} as {title}")

        for host in self._site.members:
            try:
                retry(partial(upload_and_download, host))
            except LabError as error:
                raise CheckFailed(f"the site does not serve on {host.name}: {error}") from None

    def check_no_row_is_lost(self) -> None:
        listed = set(re.findall(r'alt="([^"]+)"', self.read_page()))
        if lost := [title for title in self._required if title not in listed]:
            raise CheckFailed(f"PostgreSQL has lost {len(lost)} acknowledged rows: {' '.join(lost)}")

    def _origin(self, host: Host) -> str:
        return f"https://{DOMAIN}" if self._site.has_domain else f"http://{host.ip}"

    def _request(self, host: Host, path: str, *options: str) -> str:
        timeout = RESPONSE_TIMEOUT * load_factor()
        curl = ["curl", "--silent", "--show-error", "--fail", "--max-time", f"{timeout:.0f}", "--noproxy", "*"]
        curl += ["--insecure", "--resolve", f"{DOMAIN}:443:{host.ip}"]  # the test CA's root is not available
        return run(*self._site.outside(*curl, *options, self._origin(host) + path), timeout=2 * timeout)
