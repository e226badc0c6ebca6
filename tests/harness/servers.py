"""Provides lab hosts that resemble newly rented servers, and a laptop that reaches them only over SSH.

    with bare_servers(3) as servers:
        servers.laptop.shoal("cluster", "create", *map(servers.address, servers.hosts))

Each host runs a real sshd and has no Shoal. The laptop's key logs in as `root`, as `admin`, who can use sudo, and as `guest`, who
cannot. The hosts' pip uses a directory of wheels as its index, and a shell script stands in for systemctl.
"""

import fcntl
import hashlib
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from examples.lab.host import REPO, Host
from examples.lab.hosts import Lab
from examples.lab.layout import Blueprint, Folder
from examples.lab.processes import load_factor, run
from tests.harness.images import BUSYBOX

SSHD_FILES = REPO / ".venv/sshd"  # unpacked by packaging/sshd
_WHEEL_CACHE = Path("/var/tmp/shoal-test-wheels")  # lab hosts share /var/tmp with this machine
_COMMAND_TIMEOUT = 600  # seconds
_DISK_SIZE = 4 << 30  # bytes; only what is used takes memory

# Runs after each boot. $1 contains the unpacked packages. Everything that persists is on the host's disk, in /tmp/server or /etc.
_SSHD_SCRIPT = r"""
mount -t overlay overlay -o "ro,lowerdir=/usr:$1/usr" /usr # the host's own programs take precedence
mkdir -p /run/sshd /tmp/server/home
mount --bind /tmp/server/home /home
if [ ! -e /etc/sudoers.lab ]; then
    for user in sshd admin guest; do
        id $user >/dev/null 2>&1 || useradd --no-log-init --create-home --no-user-group --shell /bin/sh $user
    done
    for user in root admin guest; do usermod --password '*' $user; done
    usermod --shell /bin/sh root
    printf 'Defaults !fqdn\nroot ALL=(ALL) ALL\nadmin ALL=(ALL) NOPASSWD: ALL\n' >/etc/sudoers.lab
    install -m 440 /etc/sudoers.lab /etc/sudoers
    printf 'auth required pam_deny.so\naccount required pam_permit.so\nsession required pam_permit.so\n' >/etc/pam.d/sudo
fi
/usr/sbin/sshd -f /etc/lab-ssh/sshd_config -E /tmp/server/sshd.log
"""
_SSHD_CONFIG = """\
HostKey /etc/lab-ssh/host_key
AuthorizedKeysFile /etc/lab-ssh/authorized_keys
PasswordAuthentication no
KbdInteractiveAuthentication no
UsePAM no
StrictModes no
KexAlgorithms curve25519-sha256,curve25519-sha256@libssh.org
"""
# Lab hosts share these directories with this machine. The kernel is shared too, so `shoald setup` must not raise its limits.
_BARE_HOST_SCRIPT = r"""
for directory in /opt /usr/local /root /var/log; do
    mkdir -p "/tmp/server$directory"
    mount --bind "/tmp/server$directory" "$directory"
done
mount --bind -o ro /proc/sys/fs /proc/sys/fs
mkdir -p /run/systemd/system /usr/local/bin /usr/local/sbin
install /etc/lab-ssh/systemctl /usr/local/sbin/
printf '#!/bin/sh\nexec tail /var/log/shoald.log\n' >/usr/local/sbin/journalctl
for manager in apt-get apt-mark dpkg; do # they would change this machine
    printf '#!/bin/sh\necho "lab hosts cannot install packages" >&2; exit 100\n' >/usr/local/sbin/$manager
done
chmod 755 /usr/local/sbin/*
if [ -e /etc/systemd/system/shoald.service ]; then /usr/local/sbin/systemctl start shoald; fi
"""
_WEB_DOCKERFILE = """\
FROM scratch
COPY busybox /
STOPSIGNAL SIGKILL
CMD ["/busybox", "sh", "-c", "echo $NODE >/index.html; exec /busybox httpd -f -p 80 -h /"]
"""
_WEB_COMPOSE_FILE = """\
name: shop
services:
  web:
    build: .
    environment: {NODE: "{{.Node.Hostname}}"}
    ports: ["8080:80"]
    deploy: {mode: global}
"""


class Laptop:
    """Runs commands on the lab's bridge, with its own SSH key, known hosts and client configuration."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self.directory = lab.folder.path / "laptop"
        self.key, self.host_key = self.directory / "key", self.directory / "host_key"
        self.ssh_config = self.directory / "ssh_config"
        self.ssh_log = self.directory / "ssh.log"  # the arguments of every ssh command
        (self.directory / "bin").mkdir(parents=True)
        for key in (self.key, self.host_key):
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key))
        self.trust(self.key, self.host_key.with_suffix(".pub").read_text())
        wrapper = self.directory / "bin/ssh"
        ssh = f"{shutil.which('ssh')} -F {self.ssh_config}"
        wrapper.write_text(f'#!/bin/sh\necho "$*" >>{self.ssh_log}\nexec {ssh} "$@"\n')
        wrapper.chmod(0o755)

    def trust(self, key: Path, public_host_key: str) -> None:
        """Log in with `key`, to hosts that have this host key."""
        (self.directory / "known_hosts").write_text(f"* {public_host_key}")
        self.ssh_config.write_text(
            f"IdentityFile {key}\nIdentitiesOnly yes\nIdentityAgent none\nBatchMode yes\n"
            f"UserKnownHostsFile {self.directory}/known_hosts\nStrictHostKeyChecking yes\n"
        )

    def command(self, *command: str) -> list[str]:
        """Return a command line that runs `command` on the laptop, in its directory."""
        environment = {
            "PATH": f"{self.directory}/bin:{os.environ['PATH']}",
            "PYTHONPATH": REPO,
            "SHOAL_CONFIG": self.directory / "shoal",
            "DOCKER_CONFIG": self.directory / "docker",
            "XDG_RUNTIME_DIR": "",
        }
        unset = [f"--unset={client}_{name}" for client in ("DOCKER", "SHOAL") for name in ("HOST", "CONTEXT")]
        settings = [f"{name}={value}" for name, value in environment.items()]
        return self._lab.rack.command("env", f"--chdir={self.directory}", *unset, *settings, *command)

    def shoal_command(self, *arguments: str) -> list[str]:
        return self.command(sys.executable, "-m", "shoal", *arguments)

    def try_shoal(self, *arguments: str, timeout: float = _COMMAND_TIMEOUT) -> subprocess.CompletedProcess[str]:
        """Run `shoal`. The result's `stdout` includes standard error."""
        return subprocess.run(
            self.shoal_command(*arguments),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout * load_factor(),
            check=False,
        )

    def shoal(self, *arguments: str, timeout: float = _COMMAND_TIMEOUT) -> str:
        """Run `shoal`, which must succeed, and return its output, including standard error."""
        result = self.try_shoal(*arguments, timeout=timeout)
        assert result.returncode == 0, f"shoal {shlex.join(arguments)} failed:\n{result.stdout}"
        return result.stdout


def start_sshd(host: Host, laptop: Laptop) -> None:
    """Start an SSH server on a host that has just booted."""
    assert SSHD_FILES.exists(), "the OpenSSH server is missing: run packaging/setup"
    directory = host.root / "etc/lab-ssh"
    directory.mkdir(exist_ok=True)
    shutil.copy(laptop.host_key, directory / "host_key")
    shutil.copy(laptop.key.with_suffix(".pub"), directory / "authorized_keys")
    (directory / "sshd_config").write_text(_SSHD_CONFIG)
    packages = host.root / "tmp/server/packages"  # the checkout may be in a directory that the host hides
    if not packages.exists():
        shutil.copytree(SSHD_FILES, packages, symlinks=True, ignore=shutil.ignore_patterns("share"))
    host.run("sh", "-ec", _SSHD_SCRIPT, "sh", "/tmp/server/packages")


@dataclass(frozen=True)
class Servers:
    lab: Lab
    laptop: Laptop

    @property
    def hosts(self) -> Sequence[Host]:
        return self.lab.hosts

    def address(self, host: Host, user: str = "root") -> str:
        return f"{user}@{host.ip}"

    def count_logins(self) -> list[int]:
        return [(host.root / "tmp/server/sshd.log").read_text().count("Accepted publickey") for host in self.hosts]

    def deploy_web_service(self) -> None:
        """Build and deploy a global service from the laptop. It serves its node's hostname on the published port 8080."""
        project = self.laptop.directory
        shutil.copy(BUSYBOX, project)
        (project / ".dockerignore").write_text("*\n!busybox\n")
        (project / "Dockerfile").write_text(_WEB_DOCKERFILE)
        (project / "compose.yaml").write_text(_WEB_COMPOSE_FILE)
        self.laptop.shoal("up", "--wait")

    def responding_nodes(self, address: str) -> set[str]:
        """Return the hostnames in the responses to several requests for that service at one node's address."""
        command = [
            "curl",
            "--silent",
            "--max-time",
            "5",
            "--header",
            "Connection: close",
            *[f"http://{address}:8080/"] * 9,
        ]
        return set(
            subprocess.run(self.lab.rack.command(*command), capture_output=True, text=True, check=False).stdout.split()
        )

    def shut_down(self, host: Host) -> None:
        """Shut a host down cleanly, through its service manager."""
        (host.root / "run/shutting-down").touch()
        host.run("/usr/local/sbin/systemctl", "stop", "shoald", timeout=_COMMAND_TIMEOUT)
        host.kill()

    def boot(self, host: Host) -> None:
        """Power a host on, at first or after `host.kill()`. If Shoal is installed, it starts."""
        host.boot()
        start_sshd(host, self.laptop)
        shutil.copy(Path(__file__).with_name("systemctl"), host.root / "etc/lab-ssh")
        python_version = (host.root / "usr/bin/python3").readlink().name.removeprefix("python")
        wheels = dependency_wheels(python_version)
        # Without compiling in advance, only the modules that are used get compiled.
        pip_config = f"[global]\nno-index = yes\nfind-links = {wheels}\ncompile = no\n"
        (host.root / "etc/pip.conf").write_text(pip_config)
        host.run("sh", "-ec", _BARE_HOST_SCRIPT)


@contextmanager
def bare_servers(count: int, *, disk: int = _DISK_SIZE, disks: str = "", profile: str = "") -> Iterator[Servers]:
    """Boot hosts named worker1, worker2 and so on. The names do not determine their roles."""
    folder = Folder(Path("/dev/shm") / f"shoal-lab-{os.urandom(3).hex()}")
    lab = Lab.up(folder, Blueprint(managers=0, workers=count, disk=disk, disks=disks), start=False)
    try:
        if profile:
            for host in lab.hosts:
                host.apply_profile(profile)
        servers = Servers(lab, Laptop(lab))
        lab.each(servers.boot)
        yield servers
    finally:
        lab.down()


def dependency_wheels(python_version: str = sysconfig.get_python_version()) -> Path:
    """Return a cached directory with the wheels of Shoal's dependencies, in the versions of packaging/constraints.txt."""
    requirements = tomllib.loads((REPO / "pyproject.toml").read_text())["project"]["dependencies"]
    constraints = REPO / "packaging/constraints.txt"
    key = hashlib.sha256(repr((requirements, constraints.read_text(), python_version)).encode()).hexdigest()[:12]
    wheels, partial = _WHEEL_CACHE / key, _WHEEL_CACHE / f"{key}.partial"
    _WHEEL_CACHE.mkdir(exist_ok=True)
    with open(_WHEEL_CACHE / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not wheels.exists():
            options = ["--quiet", "--only-binary=:all:", f"--constraint={constraints}", f"--dest={partial}"]
            options.append(f"--python-version={python_version}")
            run(
                "env",
                "--unset=SSL_CERT_FILE",
                sys.executable,
                "-m",
                "pip",
                "download",
                *options,
                *requirements,
                timeout=900,
            )
            partial.rename(wheels)
    return wheels
