"""Finds the units, cron entries and web server configuration that depend on a Compose project. All functions block."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from common.projectfiles.listing import as_valid_unicode

_JOB_FILES = (
    "etc/systemd/system/**/*.service",
    "etc/systemd/system/*.d/*.conf",
    "home/*/.config/systemd/user/*.service",
    "etc/rc.local",
    "etc/crontab",
    "etc/cron.*/*",
    "var/spool/cron/**/*",
)
_WEB_SERVER_FILES = tuple(f"etc/{name}/**/*" for name in ("nginx", "apache2", "httpd", "caddy", "haproxy", "traefik"))
_MAX_FILE_SIZE = 1 << 18  # bytes
_ABSOLUTE_PATH = re.compile(r"(?<![\w./])/(?!proc/|sys/|dev/)(\w[\w./-]*)")
_COMMENT = re.compile(r"^[ \t]*#(?!!).*", re.MULTILINE)


def find_host_references(terms: Collection[str], host: Path = Path("/")) -> dict[str, list[str]]:
    """Return the terms that each file mentions. The scripts that units and cron entries call are searched too."""
    patterns = {term: re.compile(rf"(?<![\w.-]){re.escape(term)}(?![\w.-])") for term in sorted(terms) if term}
    references = {}
    for path, text in _read_host_files(host):
        if found := [term for term, pattern in patterns.items() if term in text and pattern.search(text)]:
            references[as_valid_unicode(str(path.resolve()))] = found
    return references


def _read_host_files(host: Path) -> Iterator[tuple[Path, str]]:
    called = set()
    for path in _list_files(host, _JOB_FILES):
        instance = path.stem.partition("@")[2]  # as in compose@blog.service
        text = _read_text(path).replace("%i", instance)
        called.update(_ABSOLUTE_PATH.findall(text))
        yield path, text

    for name in sorted(called):
        if (text := _read_text(host / name)).startswith("#!"):
            yield host / name, text
    for path in _list_files(host, _WEB_SERVER_FILES):
        yield path, _read_text(path)


def _list_files(host: Path, patterns: Collection[str]) -> list[Path]:
    return sorted(path for pattern in patterns for path in host.glob(pattern))


def _read_text(path: Path) -> str:
    with suppress(OSError):
        if path.is_file() and path.stat().st_size <= _MAX_FILE_SIZE:
            return _COMMENT.sub("", path.read_text(errors="replace"))
    return ""
