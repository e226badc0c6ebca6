"""Builds the Debian image that all applications start from. It has their packages, because lab hosts cannot download any."""

import hashlib
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from examples.lab.host import REPO
from tests.harness.images import archive
from tests.harness.machine import run
from tests.release.distributions.debian import CACHE

BASE_IMAGE = "example/debian:12"
_PACKAGES = (
    "apache2 gunicorn libapache2-mod-php mariadb-server nginx php-fpm php-xml postgresql-15 python3-django "
    "python3-flask python3-psycopg2 python3-redis python3-websockets rabbitmq-server redis-server wordpress"
)
# Debian 12's Celery has Kombu 5.2, which can stop consuming after any restart of Redis.
_REQUIREMENTS = "celery[redis]==5.5.3 simple-websocket==1.1.0"
_UNNEEDED_PATHS = (
    "var/cache/apt var/lib/apt var/lib/mysql/* var/lib/postgresql/* var/lib/rabbitmq/mnesia/* "
    "usr/share/doc usr/share/locale usr/share/man usr/lib/*/libLLVM* usr/lib/*/libz3*"
)
_TIMEOUT = 3600  # seconds


def base_image() -> bytes:
    """Return the image's archive. The first call on a machine takes a few minutes."""
    layers = [
        _read_cached_layer(f"{_PACKAGES} {_UNNEEDED_PATHS}", _build_debian_layer),
        _read_cached_layer(_REQUIREMENTS, _build_python_layer),
    ]
    return archive(layers, [], {"Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin", "LANG=C.UTF-8"]})


def _read_cached_layer(inputs: str, build: Callable[[Path], Path]) -> bytes:
    fingerprint = hashlib.sha256(inputs.encode()).hexdigest()[:12]
    cached = CACHE / f"apps-{fingerprint}.tar"
    if not cached.exists():
        CACHE.mkdir(exist_ok=True)
        with TemporaryDirectory(dir=CACHE) as directory:
            shutil.move(build(Path(directory)), cached)
    return cached.read_bytes()


def _build_python_layer(directory: Path) -> Path:
    target = directory / "usr/local/lib/python3.11/dist-packages"
    options = (f"--target={target}", "--python-version=3.11.2", "--only-binary=:all:")
    run(sys.executable, "-m", "pip", "install", *options, *_REQUIREMENTS.split(), timeout=_TIMEOUT)

    layer = directory / "layer.tar"
    run("tar", "--create", f"--file={layer}", f"--directory={directory}", "usr")
    return layer


def _build_debian_layer(directory: Path) -> Path:
    root = directory / "root"
    mirror = run(str(REPO / "packaging/mirror")).strip()
    run("unshare", "--mount", "debootstrap", "--variant=minbase", "bookworm", str(root), mirror, timeout=_TIMEOUT)

    start_policy = root / "usr/sbin/policy-rc.d"
    start_policy.write_text("#!/bin/sh\nexit 101\n")  # start no services
    start_policy.chmod(0o755)
    install = f"apt-get install --yes --no-install-recommends -o Dpkg::Options::=--force-unsafe-io {_PACKAGES}"
    enter = ("unshare", "--pid", "--fork", "--mount", f"--root={root}")
    run(*enter, "sh", "-ec", f"apt-get update; {install} --download-only", timeout=_TIMEOUT)
    script = f"mount -t proc proc /proc; DEBIAN_FRONTEND=noninteractive {install}"
    run(*enter, "--net", "sh", "-ec", script, timeout=_TIMEOUT)

    layer = directory / "layer.tar"
    exclusions = [f"--exclude=./{path}" for path in _UNNEEDED_PATHS.split()]
    run(
        "tar",
        "--create",
        "--numeric-owner",
        *exclusions,
        f"--file={layer}",
        f"--directory={root}",
        ".",
        timeout=_TIMEOUT,
    )
    return layer
