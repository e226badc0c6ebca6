"""Unpacks and caches Debian sid's /usr, with sudo-rs and the Rust coreutils in place of the originals, as in Ubuntu 26.04."""

import hashlib
import tempfile
from pathlib import Path

from examples.lab.processes import run

_PACKAGING = Path(__file__).resolve().parents[3] / "packaging"
_CACHE = Path("/var/tmp/shoal-distributions")  # lab hosts share /var/tmp with this machine
_PACKAGES = ("?essential", "apt", "mawk", "mount", "openssh-server", "passwd", "rust-coreutils", "sudo-rs")
_STEP_TIMEOUT = 1800  # seconds


def ensure_sid_programs() -> Path:
    """Return the directory, which has a server's base system and Shoal's dependencies. Raises LabError."""
    lines = (_PACKAGING / "apt.txt").read_text().splitlines()
    packages = [*_PACKAGES, *(line for line in lines if line and not line.startswith("#"))]
    cached = _CACHE / f"sid-usr-{hashlib.sha256(repr(packages).encode()).hexdigest()[:12]}"
    if cached.exists():
        return cached

    _CACHE.mkdir(exist_ok=True)
    architecture = run("dpkg", "--print-architecture").strip()
    with tempfile.TemporaryDirectory(dir=_CACHE) as directory:
        root = Path(directory, "root")
        run(str(_PACKAGING / "unpack"), "--system", architecture, "sid", str(root), *packages, timeout=_STEP_TIMEOUT)
        _select_programs(root / "usr")
        (root / "usr/local").mkdir(exist_ok=True)
        libraries = [f"/{path.relative_to(root)}" for path in root.glob("usr/lib/python3.*")]
        run("chroot", str(root), "/usr/bin/python3", "-m", "compileall", "-q", *libraries, timeout=_STEP_TIMEOUT)
        (root / "usr").rename(cached)
    return cached


def _select_programs(usr: Path) -> None:
    targets = {"awk": "mawk", "sudo": "sudo-rs"}
    for program in (usr / "lib/cargo/bin/coreutils").iterdir():
        targets[program.name] = f"../{program.relative_to(usr)}"

    for name, target in targets.items():
        link = usr / "bin" / name
        link.unlink(missing_ok=True)
        link.symlink_to(target)
    (usr / "lib/cargo/bin/sudo").chmod(0o4755)  # as its installation would
