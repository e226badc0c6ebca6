"""Plans the steps that set up a node or undo the setup, so that they can be shown before they run.

Steps that are already done are omitted, so a second run is short. Only the step that creates a volume pool touches user data.
"""

from __future__ import annotations

import grp
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from common.errors import ShoalError
from common.host import kernel_limits, requirements
from common.settings import DEFAULT_GROUP, DaemonSettings
from common.volume_pool import AUTO, OFF
from shoal.install import docker_shim, interpreter, service
from shoal.install.config_file import store_setting
from shoal.install.runtime import RUNC, should_use_runc
from shoal.install.volume_pool import XFS_TOOLS, VolumePoolPlan, plan_volume_pool
from shoal.settings import find_config_file, find_configured_runtime, read_configured_settings
from worker.host.docker_socket import DockerSocketPath

UNIT_FILE = Path("/etc/systemd/system/shoald.service")
SYSCTL_FILE = Path("/etc/sysctl.d/10-shoal.conf")  # sorts early, so that other files override it
MODULES_FILE = Path("/etc/modules-load.d/shoal.conf")  # systemd loads these before it applies SYSCTL_FILE
NEEDRESTART_FILE = Path("/etc/needrestart/conf.d/shoal.conf")
_NEEDRESTART_RULE = """\
# An unattended restart of shoald can reschedule tasks, and locks a manager that uses autolock.
$nrconf{override_rc}{qr(^shoald\\.service$)} = 0;
"""
DOCKER_SOCKET = DockerSocketPath()
SYSTEMD_RUN_DIR = Path("/run/systemd/system")  # exists if systemd is the init system: sd_booted(3)
APT_LOCK_RETRY_DELAY = 10.0  # seconds
_APT_LOCK_ATTEMPTS = 60
_DISABLE_HAPROXY = ("systemctl", "disable", "--now", "haproxy.service")  # shoald runs its own HAProxy
# progress lines of apt-get and dnf
_PACKAGE_PROGRESS = re.compile(r"(?:\[ *\d+/\d+\])? *(?:Setting up|Installing *:?) +(?P<name>\S*[^\s:])(?: |$)")


class SetupStep(NamedTuple):
    description: str
    run: Callable[[], object]


def plan_install(volume_pool: str = OFF, *, has_data: bool = False) -> Iterator[SetupStep]:
    """Yield the setup steps. Raises ShoalError if Python is unsuitable, or if missing packages cannot be installed."""
    requirements.check_python_build()
    pool = _plan_pool(volume_pool)
    missing = list_missing_requirements()
    if pool and not XFS_TOOLS.is_installed:
        missing.append(XFS_TOOLS)
    if missing:
        yield from _package_steps(missing)
    yield from _distribution_upgrade_steps()
    if not find_configured_runtime() and should_use_runc():
        config_file = find_config_file()
        description = f'add runtime = "runc" to {config_file}, because crun 1.0 or newer is not available'
        yield SetupStep(description, partial(store_setting, config_file, "runtime", '"runc"'))
    if not _has_group():
        yield _command_step("groupadd", "--system", DEFAULT_GROUP)
    if not docker_shim.has_other_docker():
        is_existing_host = has_data or UNIT_FILE.exists() or docker_shim.is_shim_installed()
        yield from _shim_steps(runs_client=docker_shim.is_shim_working() or not is_existing_host)
    if pool and volume_pool == AUTO:
        yield SetupStep(f"{pool.describe()}; --volume-pool off skips this", partial(_create_default_pool, pool))
    elif pool:
        yield SetupStep(pool.describe(), partial(_create_requested_pool, pool))
    if SYSTEMD_RUN_DIR.is_dir():
        yield from _kernel_limit_steps()
        yield from _conntrack_module_steps()
        yield from _needrestart_steps()
        text = render_systemd_unit(shoald_path())
        if not UNIT_FILE.exists() or UNIT_FILE.read_text() != text:
            yield SetupStep(f"write {UNIT_FILE}", lambda: _write(UNIT_FILE, text))
            yield _command_step("systemctl", "daemon-reload")
        yield _command_step("systemctl", "enable", UNIT_FILE.name)
        yield SetupStep(f"systemctl restart {service.UNIT}", service.restart_service)


def plan_docker_command() -> Iterator[SetupStep]:
    """Yield the steps that make `docker` reach Shoal. Raises ShoalError if that would hide or replace another `docker`."""
    keeps_client = bool(docker_shim.find_packaged_client()) and not os.path.lexists(docker_shim.SHIM_FILE)
    if docker_shim.has_other_docker() and not keeps_client:
        path = shutil.which("docker") or docker_shim.SHIM_FILE
        raise ShoalError(f"{path} was not written by Shoal: remove it first, or point it at Shoal with DOCKER_HOST")
    yield from _shim_steps(runs_client=True)


def _shim_steps(*, runs_client: bool) -> Iterator[SetupStep]:
    if not docker_shim.is_shim_current(runs_client=runs_client):
        purpose = "which runs Shoal's client" if runs_client else "for `docker -H ssh://`"
        install = partial(docker_shim.install_shim, runs_client=runs_client)
        yield SetupStep(f"write {docker_shim.SHIM_FILE}, {purpose}", install)


def _package_steps(missing: Sequence[requirements.HostRequirement]) -> Iterator[SetupStep]:
    command = requirements.package_install_command(missing)
    if not command:
        names = ", ".join(item.name for item in missing)
        raise ShoalError(
            f"missing dependencies {names}, and neither apt-get nor dnf is available: install them manually"
        )

    if command[0] == "apt-get":
        yield SetupStep("apt-get update", _update_package_lists)
        yield _package_manager_step(*command)
    else:
        yield from _dnf_steps(missing)
    if SYSTEMD_RUN_DIR.is_dir() and any(item.name == "haproxy" for item in missing):
        yield SetupStep(" ".join(_DISABLE_HAPROXY), _disable_packaged_haproxy)


def _dnf_steps(missing: Sequence[requirements.HostRequirement]) -> Iterator[SetupStep]:
    """Yield the steps that install packages. Only optional ones may be unavailable: RHEL has restic only in EPEL."""
    if essential := [item for item in missing if item.essential]:
        command = requirements.package_install_command(essential)
        yield SetupStep(" ".join(command), partial(_install_essential_packages, command))
    if optional := [item for item in missing if not item.essential]:
        yield _package_manager_step(*requirements.package_install_command(optional), "--setopt=strict=0")


def _install_essential_packages(command: Sequence[str]) -> None:
    try:
        _run_package_manager(command)
    except ShoalError as error:
        raise ShoalError(
            f"{error}, and shoald cannot run without these packages: if one was not found, enable a repository that has it"
        ) from None


def _disable_packaged_haproxy() -> None:
    if shutil.which("haproxy"):  # dnf may have skipped it
        _command_step(*_DISABLE_HAPROXY).run()


def _distribution_upgrade_steps() -> Iterator[SetupStep]:
    """Yield the steps that let the installation survive a distribution upgrade and `apt autoremove`. Nothing is held back."""
    if link := interpreter.find_unversioned_link():
        yield _optional_step(SetupStep(f"link {link} to {link.resolve()}", partial(interpreter.pin_link, link)))

    needed = {interpreter.VERSIONED_PYTHON, *(item.apt for item in requirements.REQUIREMENTS)}
    if find_configured_runtime() == RUNC.name or should_use_runc():
        needed.add(RUNC.apt)
    if packages := sorted(needed & _list_automatic_packages()):
        yield _optional_step(_package_manager_step("apt-mark", "manual", *packages))


def _list_automatic_packages() -> set[str]:
    """Return the packages that apt removes once no other package depends on them."""
    if not shutil.which("apt-mark"):
        return set()
    output, _ = _spawn(("apt-mark", "showauto"), show_output=False).communicate()
    return set(output.splitlines())


def _optional_step(step: SetupStep) -> SetupStep:
    def run() -> None:
        try:
            step.run()
        except (ShoalError, OSError) as error:
            sys.stdout.write(f"  skipped: {error}\n")

    return SetupStep(step.description, run)


def list_missing_requirements() -> list[requirements.HostRequirement]:
    """Return what the host lacks, given the runtime that it will use."""
    runtime = find_configured_runtime()
    if not runtime:
        runtime = RUNC.name if should_use_runc() else DaemonSettings().runtime
    missing = requirements.missing_requirements(DaemonSettings(runtime=runtime))
    if runtime == RUNC.name and not RUNC.is_installed:  # installing it over Docker's runc would remove Docker
        missing.append(RUNC)
    return missing


def plan_uninstall() -> Iterator[SetupStep]:
    if UNIT_FILE.exists():
        yield _command_step("systemctl", "disable", "--now", UNIT_FILE.name)
        yield SetupStep(f"remove {UNIT_FILE}", UNIT_FILE.unlink)
        yield _command_step("systemctl", "daemon-reload")
    for file in (SYSCTL_FILE, MODULES_FILE, NEEDRESTART_FILE):
        if file.exists():
            yield SetupStep(f"remove {file}", file.unlink)
    if DOCKER_SOCKET.own_path.exists():  # a killed daemon leaves it behind
        yield SetupStep(f"remove Shoal's socket from {DOCKER_SOCKET.path}", DOCKER_SOCKET.release)
    if docker_shim.is_shim_installed():
        yield SetupStep(f"remove {docker_shim.SHIM_FILE}", docker_shim.SHIM_FILE.unlink)
    if _has_group():
        yield _command_step("groupdel", DEFAULT_GROUP)


def _plan_pool(choice: str) -> VolumePoolPlan | None:
    """Plan the volume pool. By default, an upgrade creates none, and neither does a host without systemd, which may be a container."""
    is_new_server = SYSTEMD_RUN_DIR.is_dir() and not UNIT_FILE.exists()
    can_format = XFS_TOOLS.is_installed or bool(requirements.package_install_command([XFS_TOOLS]))
    if choice == OFF or (choice == AUTO and not (is_new_server and can_format)):
        return None
    return plan_volume_pool(read_configured_settings().root, choice)


def _create_default_pool(pool: VolumePoolPlan) -> None:
    try:
        pool.create()
    except (ShoalError, OSError) as error:  # such as a kernel without XFS or loop devices
        if pool.layout.has_pool():
            raise
        sys.stdout.write(f"  skipped, so volumes stay on the root file system: {error}\n")


def _create_requested_pool(pool: VolumePoolPlan) -> None:
    has_unit = SYSTEMD_RUN_DIR.is_dir() and UNIT_FILE.exists()
    if has_unit:
        _command_step("systemctl", "stop", UNIT_FILE.name).run()
    try:
        pool.create()
    except BaseException:
        if has_unit:
            _spawn(("systemctl", "start", UNIT_FILE.name)).wait()
        raise


def _needrestart_steps() -> Iterator[SetupStep]:
    if NEEDRESTART_FILE.parent.is_dir() and not NEEDRESTART_FILE.exists():
        yield SetupStep(f"write {NEEDRESTART_FILE}", partial(_write, NEEDRESTART_FILE, _NEEDRESTART_RULE))


def _kernel_limit_steps() -> Iterator[SetupStep]:
    """Yield the steps that raise kernel limits now and at boot.

    This is done only under systemd: a host without it may be a container that shares its kernel.
    """
    current = SYSCTL_FILE.read_text() if SYSCTL_FILE.exists() else ""
    low = [limit for limit in kernel_limits.KERNEL_LIMITS if limit.is_low()]
    text = "".join(
        f"{limit.name} = {limit.minimum}\n"
        for limit in kernel_limits.KERNEL_LIMITS
        if limit in low or limit.name in current
    )
    if text != current:
        yield SetupStep(f"write {SYSCTL_FILE}", lambda: _write(SYSCTL_FILE, text))
    if any(limit.name in text for limit in kernel_limits.CONNTRACK_LIMITS) and not MODULES_FILE.exists():
        yield SetupStep(f"write {MODULES_FILE}", partial(_write, MODULES_FILE, f"{kernel_limits.CONNTRACK_MODULE}\n"))
    for limit in low:
        yield SetupStep(f"sysctl {limit.name}={limit.minimum}", partial(_set_sysctl, limit))


def _conntrack_module_steps() -> Iterator[SetupStep]:
    is_loaded = any(limit.path.exists() for limit in kernel_limits.CONNTRACK_LIMITS)
    if not is_loaded and shutil.which("modprobe"):
        yield SetupStep(f"modprobe {kernel_limits.CONNTRACK_MODULE}, and raise its limits if low", _load_conntrack)


def _load_conntrack() -> None:
    _spawn(("modprobe", kernel_limits.CONNTRACK_MODULE)).wait()  # fails in a container, which leaves nothing to raise
    for step in _kernel_limit_steps():
        step.run()


def _set_sysctl(limit: kernel_limits.KernelLimit) -> None:
    try:
        limit.path.write_text(str(limit.minimum))
    except OSError as error:  # a container that runs systemd
        sys.stdout.write(f"  skipped: {error.strerror}\n")


def shoald_path() -> Path:
    """Return the absolute path of this installation's shoald, which does not depend on the caller's environment."""
    sibling = Path(sys.executable).with_name("shoald")
    return sibling if sibling.exists() else Path(shutil.which(sys.argv[0]) or sys.argv[0]).absolute()


def render_systemd_unit(shoald: Path) -> str:
    """Return the systemd unit that starts `shoald`, with the path escaped as systemd.service(5) requires."""
    path = str(shoald).replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return Path(__file__).with_name("shoald.service").read_text().replace("@SHOALD@", f'"{path}"')


def _has_group() -> bool:
    return any(group.gr_name == DEFAULT_GROUP for group in grp.getgrall())


def _write(file: Path, text: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    file.chmod(0o644)


def _command_step(*command: str) -> SetupStep:
    return SetupStep(" ".join(command), lambda: _check_exit_code(command, _spawn(command).wait()))


def _update_package_lists() -> None:
    try:
        _package_manager_step("apt-get", "update").run()
    except ShoalError as error:  # one stale third-party source is enough
        sys.stdout.write(f"  {error}; continuing with the available package lists\n")


def _package_manager_step(*command: str) -> SetupStep:
    return SetupStep(" ".join(command), partial(_run_package_manager, command))


def _run_package_manager(command: Sequence[str]) -> None:
    """Run the command, and print its full output if it fails.

    It is retried while apt is locked, because apt's own timeout covers neither the package lists nor the downloads.
    """
    for _ in range(_APT_LOCK_ATTEMPTS):
        code, output = _run_with_package_progress(command)
        if not code or "Could not get lock" not in output:
            break
        sys.stdout.write("  waiting for another apt process to finish\n")
        sys.stdout.flush()
        time.sleep(APT_LOCK_RETRY_DELAY)

    if code:
        sys.stderr.write(output)
    _check_exit_code(command, code)


def _run_with_package_progress(command: Sequence[str]) -> tuple[int, str]:
    """Print one line per package, and return the exit code and the output."""
    output = []
    with _spawn(command, show_output=False) as process:
        for line in process.stdout or ():
            output.append(line)
            if package := _PACKAGE_PROGRESS.match(line):
                sys.stdout.write(f"  {package['name']}\n")
                sys.stdout.flush()
    return process.returncode, "".join(output)


def _spawn(command: Sequence[str], *, show_output: bool = True) -> subprocess.Popen[str]:
    out, err = (None, None) if show_output else (subprocess.PIPE, subprocess.STDOUT)
    env = {**os.environ, "LC_ALL": "C"}
    try:
        return subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=out, stderr=err, text=True, errors="replace", env=env
        )
    except OSError as error:
        raise ShoalError(f"failed to run {command[0]}: {error.strerror}") from None


def _check_exit_code(command: Sequence[str], code: int) -> None:
    if code:
        raise ShoalError(f"`{' '.join(command)}` failed with exit code {code}")
