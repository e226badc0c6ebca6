"""Downloads and verifies the URL sources of ADD. The files last only as long as the build."""

from __future__ import annotations

import hashlib
import os
import posixpath
from email.utils import parsedate_to_datetime
from pathlib import Path
from urllib.parse import unquote, urlsplit

from aiohttp import ClientResponse

from common.errors import InvalidArgument
from common.net.url_fetch import fetch_url
from worker.builder.reporter import BuildStepReporter
from worker.images.distribution.progress import progress_message
from worker.images.layout import translate_disk_full

_CHUNK_SIZE = 1 << 18


def is_url(text: str) -> bool:
    return text.startswith(("http://", "https://"))


async def download(url: str, directory: Path, checksum: str, reporter: BuildStepReporter) -> str:
    """Fetch `url` into the empty `directory` and return the file name. Raises InvalidArgument on failure or a checksum mismatch."""
    name = posixpath.basename(unquote(urlsplit(url).path)) or "index"
    if name in (".", "..") or "\0" in name:
        raise InvalidArgument(f"cannot determine filename for url: {url}")
    if checksum and not checksum.startswith("sha256:"):
        raise InvalidArgument(f"unsupported checksum {checksum!r}: use sha256:<hex>")
    path = directory / name
    async with fetch_url(url, f"failed to download {url}") as response:
        digest = await _write_body(response, path, reporter)
        _set_mtime(response, path)
    if checksum and digest != checksum:
        raise InvalidArgument(f"digest mismatch for {url}: expected {checksum}, got {digest}")
    return name


async def _write_body(response: ClientResponse, path: Path, reporter: BuildStepReporter) -> str:
    digest, size, total = hashlib.sha256(), 0, response.content_length or 0
    with translate_disk_full("the download"), path.open("xb") as file:
        path.chmod(0o600)
        async for chunk in response.content.iter_chunked(_CHUNK_SIZE):
            file.write(chunk)
            digest.update(chunk)
            size += len(chunk)
            reporter.report_transfer(progress_message("Downloading", path.name, size, total))
    return "sha256:" + digest.hexdigest()


def _set_mtime(response: ClientResponse, path: Path) -> None:
    """Set the mtime from Last-Modified, or to the epoch if the header is missing, so that it is reproducible."""
    try:
        mtime = parsedate_to_datetime(response.headers["Last-Modified"]).timestamp()
    except (KeyError, ValueError):
        mtime = 0.0
    os.utime(path, (mtime, mtime))
