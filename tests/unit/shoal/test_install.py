"""Tests what `shoald setup` prints, installs and removes on hosts with missing dependencies."""

import errno
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from common.errors import InvalidArgument, Unavailable
from common.host import kernel_limits, requirements
from common.host.firewall import config as firewall_config
from common.identity import NodeIdentity, NodeIdentityFile
from common.settings import DaemonSettings
from shoal.install import command, docker_shim, interpreter, service, steps, volume_pool
from worker.host.docker_socket import DockerSocketPath
from worker.network.firewall import declared_forwarding
from worker.network.firewall.closed_forwarding import read_closed_forwarding
from worker.runtime import init

PACKAGES = Path(__file__).parents[3] / "packaging/apt.txt"


class FakeMachine:
    """A fake host with systemd and low kernel limits. The stub commands in `bin_dir` log their invocations."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.bin_dir = folder / "bin"
        self.unit = folder / "shoald.service"
        self._log = folder / "log"
        self.bin_dir.mkdir()
        monkeypatch.setenv("PATH", str(self.bin_dir))
        self.root = folder / "root"
        (self.root / "volumes").mkdir(parents=True)  # a host with volumes gets no pool by default
        monkeypatch.setenv("SHOAL_ROOT", str(self.root))
        monkeypatch.setenv("SHOAL_STATE", str(folder / "state"))  # with the daemon's socket
        self.config_file = folder / "shoald.toml"
        monkeypatch.setattr("shoal.settings.DEFAULT_CONFIG_FILE", self.config_file)
        monkeypatch.setattr(steps, "UNIT_FILE", self.unit)
        monkeypatch.setattr(steps, "SYSCTL_FILE", folder / "etc/sysctl.d/10-shoal.conf")
        monkeypatch.setattr(steps, "MODULES_FILE", folder / "etc/modules-load.d/shoal.conf")
        monkeypatch.setattr(steps, "NEEDRESTART_FILE", folder / "etc/needrestart/conf.d/shoal.conf")
        monkeypatch.setattr(firewall_config, "CONFIG_FILE", folder / "etc/shoal/firewall.json")
        monkeypatch.setattr(docker_shim, "SHIM_FILE", folder / "local/docker")
        monkeypatch.setattr(docker_shim, "PACKAGED_CLIENTS", ())
        monkeypatch.setattr(steps, "DOCKER_SOCKET", DockerSocketPath(folder))
        monkeypatch.setattr(kernel_limits, "SYSCTL_DIR", folder / "sys")
        for limit in kernel_limits.KERNEL_LIMITS:
            limit.path.parent.mkdir(parents=True, exist_ok=True)
            limit.path.write_text("128\n")
        monkeypatch.setattr(steps, "SYSTEMD_RUN_DIR", folder)
        monkeypatch.setattr(steps, "_has_group", lambda: "groupadd --system shoal" in self.calls)
        monkeypatch.setattr("os.geteuid", lambda: 0)
        monkeypatch.setattr("sys.prefix", sys.base_prefix)  # the setup must not change the tests' environment
        monkeypatch.setattr(service, "_is_responding", lambda _: True)
        programs = [each for each in requirements.REQUIREMENTS if ".so" not in each.name]  # libraries have no stubs
        monkeypatch.setattr(requirements, "REQUIREMENTS", programs)

    def add_commands(self, *names: str, script: str = "") -> None:
        for name in names:
            (self.bin_dir / name).write_text(f'#!/bin/sh\necho "${{0##*/}} $*" >>{self._log}\n{script}\n')
            (self.bin_dir / name).chmod(0o755)

    @property
    def calls(self) -> list[str]:
        lines = self._log.read_text().splitlines() if self._log.exists() else []
        return [line for line in lines if line != "crun --version"]


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeMachine:
    fake = FakeMachine(tmp_path, monkeypatch)
    fake.add_commands("systemctl", "groupadd", "groupdel", "mount", "ps", "catatonit", "haproxy", "restic", "rsync")
    return fake


def test_setup_without_yes_only_prints_the_plan(machine: FakeMachine, capsys: pytest.CaptureFixture[str]) -> None:
    machine.add_commands("apt-get")
    assert command.main([]) == 0
    output = capsys.readouterr().out
    assert "  git               builds and deployments from git repositories\n" in output
    assert "  apt-get install --yes --no-install-recommends conmon crun git\n" in output
    assert f"  write {machine.unit}\n" in output
    assert machine.calls == []
    assert not machine.unit.exists()


def test_setup_installs_the_service_and_remove_uninstalls_it(machine: FakeMachine) -> None:
    machine.add_commands(
        "dnf", script=f"cd {machine.bin_dir}; for name in conmon crun git; do : >$name; /bin/chmod +x $name; done"
    )
    assert command.main(["--yes"]) == 0
    assert machine.calls == [
        "dnf install --assumeyes conmon crun",
        "dnf install --assumeyes git-core --setopt=strict=0",
        "groupadd --system shoal",
        "systemctl daemon-reload",
        "systemctl enable shoald.service",
        "systemctl reset-failed shoald.service",
        "systemctl restart shoald.service",
    ]
    assert f'ExecStart="{steps.shoald_path()}"\n' in machine.unit.read_text()

    assert [step.description for step in steps.plan_install()] == [
        "systemctl enable shoald.service",
        "systemctl restart shoald.service",
    ]
    assert command.main(["--remove", "--yes"]) == 0
    assert machine.calls[-3:] == ["systemctl disable --now shoald.service", "systemctl daemon-reload", "groupdel shoal"]
    assert not machine.unit.exists()


def test_setup_changes_no_unit_but_its_own(machine: FakeMachine) -> None:
    machine.add_commands("conmon", "crun", "git")
    descriptions = [step.description for step in steps.plan_install()]
    assert [text for text in descriptions if text.startswith("write") and ".service" in text] == [
        f"write {machine.unit}"
    ]


@pytest.mark.parametrize(
    ("candidate", "installed", "packages", "runtime"),
    [
        ("0.17+dfsg-1.1", ["runc"], "conmon", "runc"),
        ("0.17+dfsg-1.1", [], "conmon runc", "runc"),
        ("0.17+dfsg-1.1", ["crun"], "conmon runc", "runc"),
        ("(none)", ["runc"], "conmon", "runc"),
        ("1.8.1-1", ["runc"], "conmon crun", None),
    ],
)
def test_runc_is_selected_unless_a_recent_crun_is_available(
    machine: FakeMachine, candidate: str, installed: list[str], packages: str, runtime: str | None
) -> None:
    machine.add_commands("apt-get", "git", *installed, script="echo crun version 0.17")
    machine.add_commands("apt-cache", script=f"echo '  Candidate: {candidate}'")
    machine.config_file.write_text('[labels]\nzone = "a"\n')
    for _ in range(2):
        for step in steps.plan_install():
            step.run()

    assert f"apt-get install --yes --no-install-recommends {packages}" in machine.calls
    settings = tomllib.loads(machine.config_file.read_text())
    assert settings.get("runtime") == runtime
    assert settings["labels"] == {"zone": "a"}


@pytest.mark.parametrize("action", ["update", "install"])
def test_installation_waits_for_the_apt_lock(
    machine: FakeMachine, monkeypatch: pytest.MonkeyPatch, action: str
) -> None:
    monkeypatch.setattr(steps, "APT_LOCK_RETRY_DELAY", 0)
    released = machine.root / "released"
    fail_once = (
        f'[ "$1" != {action} ] || [ -e {released} ] || {{ : >{released}; echo "E: Could not get lock" >&2; exit 100; }}'
    )
    machine.add_commands("conmon", "crun", "sleep", "add-apt-repository")
    machine.add_commands("apt-get", script=fail_once)
    assert command.main(["--yes"]) == 0
    assert sum(call.startswith(f"apt-get {action}") for call in machine.calls) == 2

    released.unlink()
    host_script = (PACKAGES.parents[1] / "cli/provision/host.sh").read_text()
    call = f"PATH={machine.bin_dir}; prepare_apt() {{ :; }}; set -e; add_apt_archive ppa:example"
    subprocess.run(["/bin/sh"], input=f"{host_script}\n{call}\n", text=True, check=True)
    assert sum(call.startswith(f"apt-get {action}") for call in machine.calls) == 4
    assert machine.calls[-1] == "add-apt-repository --yes --no-update ppa:example"


@pytest.mark.parametrize(
    ("distribution", "first_step"),
    [
        ("rocky", "run `dnf install --assumeyes epel-release`, then "),
        ("rhel", "enable the EPEL repository, then "),
        ("fedora", ""),
    ],
)
def test_remedy_enables_the_repository_of_restic(
    machine: FakeMachine, monkeypatch: pytest.MonkeyPatch, distribution: str, first_step: str
) -> None:
    machine.add_commands("dnf")
    monkeypatch.setattr("platform.freedesktop_os_release", lambda: {"ID": distribution})
    restic = [item for item in requirements.REQUIREMENTS if item.name == "restic"]
    assert requirements.describe_installation(restic) == f"{first_step}run `dnf install --assumeyes restic`"


def test_stale_apt_source_does_not_stop_the_installation(machine: FakeMachine) -> None:
    machine.add_commands("conmon", "crun")
    machine.add_commands("apt-get", script='[ "$1" != update ] || exit 100')
    assert command.main(["--yes"]) == 0
    assert "apt-get install --yes --no-install-recommends git" in machine.calls

    host_script = (PACKAGES.parents[1] / "cli/provision/host.sh").read_text()
    call = f"PATH={machine.bin_dir}; prepare_apt() {{ :; }}; set -e; install_packages python3-venv"
    subprocess.run(["/bin/sh"], input=f"{host_script}\n{call}\n", text=True, check=True)
    assert machine.calls[-1] == "apt-get install --yes --no-install-recommends python3-venv"


def test_only_a_first_installation_enables_firewall_rules_by_default(machine: FakeMachine) -> None:
    machine.add_commands("conmon", "crun", "git")
    assert command.main(["--yes"]) == 0
    assert "443/tcp" in firewall_config.load_config().open_ports

    assert command.main(["--remove", "--firewall", "--yes"]) == 0
    assert command.main(["--yes"]) == 0
    assert firewall_config.load_config() is None


def test_firewall_rules_can_be_declined_and_added_later_without_a_restart(machine: FakeMachine) -> None:
    machine.add_commands("conmon", "crun", "git")
    assert command.main(["--no-firewall", "--yes"]) == 0
    assert not firewall_config.load_config().enabled

    calls = machine.calls
    assert command.main(["--firewall", "--yes"]) == 0
    assert firewall_config.load_config().enabled
    assert machine.calls == calls

    assert command.main(["--remove", "--yes"]) == 0
    assert firewall_config.load_config() is None


def test_catatonit_is_found_outside_the_path(machine: FakeMachine, monkeypatch: pytest.MonkeyPatch) -> None:
    libexec = machine.bin_dir.with_name("libexec-catatonit")
    catatonit = requirements.CATATONIT._replace(other_paths=(str(libexec),))
    monkeypatch.setattr(init, "CATATONIT", catatonit)
    monkeypatch.setattr(init, "_INIT_CANDIDATES", ())
    (machine.bin_dir / "catatonit").rename(libexec)
    assert catatonit.is_installed
    assert init.find_init_binary() == libexec

    libexec.unlink()
    with pytest.raises(Unavailable, match="CRB"):
        init.find_init_binary()


def test_docker_shim_is_installed_and_removed_if_docker_is_missing(machine: FakeMachine) -> None:
    machine.add_commands("conmon", "crun", "git")
    assert command.main(["--yes"]) == 0
    assert "dial-stdio" in docker_shim.SHIM_FILE.read_text()
    assert command.main(["--remove", "--yes"]) == 0
    assert not docker_shim.SHIM_FILE.exists()


def run_shim(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run the shim as on a host without Docker's client."""
    script = docker_shim.SHIM_FILE.read_text().replace("/bin/docker", "/bin/missing-docker")
    return subprocess.run(["/bin/sh", "-c", script, "docker", *arguments], capture_output=True, text=True, check=False)


def test_docker_runs_the_client_on_a_new_installation_and_after_its_upgrades(machine: FakeMachine) -> None:
    machine.add_commands("conmon", "crun", "git", "shoal")
    for _ in range(2):
        assert command.main(["--yes"]) == 0
        assert run_shim("ps", "-a").returncode == 0
        assert machine.calls[-1] == "shoal --as-docker ps -a"


@pytest.mark.parametrize("trace", ["unit", "data", "shim"])
def test_docker_refuses_on_an_existing_host_until_an_admin_asks(machine: FakeMachine, trace: str) -> None:
    machine.add_commands("conmon", "crun", "git", "shoal")
    if trace == "unit":
        machine.unit.touch()
    elif trace == "data":
        (machine.root / "swarm").mkdir()
    else:
        docker_shim.install_shim(runs_client=False)

    assert command.main(["--yes"]) == 0
    refusal = run_shim("ps")
    assert refusal.returncode == 127
    assert refusal.stderr.endswith("shoald setup --docker-command --yes\n")

    calls = machine.calls
    assert command.main(["--docker-command", "--yes"]) == 0
    assert machine.calls == calls
    assert command.main(["--yes"]) == 0
    assert run_shim("ps").returncode == 0


def test_docker_command_does_not_hide_dockers_client(machine: FakeMachine) -> None:
    machine.add_commands("docker")
    assert command.main(["--docker-command", "--yes"]) == 1
    assert not docker_shim.SHIM_FILE.exists()


def test_docker_command_records_the_request_next_to_a_packaged_client(
    machine: FakeMachine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    machine.add_commands("docker")
    monkeypatch.setattr(docker_shim, "PACKAGED_CLIENTS", (str(machine.bin_dir / "docker"),))
    assert command.main(["--docker-command", "--yes"]) == 0
    assert docker_shim.is_shim_working()
    assert "reaches Shoal once shoald restarts" in capsys.readouterr().out


@pytest.mark.parametrize("is_shoals", [True, False])
def test_remove_deletes_only_shoals_socket_from_dockers_path(machine: FakeMachine, is_shoals: bool) -> None:
    socket = steps.DOCKER_SOCKET
    socket.path.parent.mkdir()
    socket.own_path.touch()
    if is_shoals:
        socket.path.hardlink_to(socket.own_path)
    else:
        socket.path.touch()

    assert command.main(["--remove", "--yes"]) == 0
    assert list(socket.path.parent.iterdir()) == ([] if is_shoals else [socket.path])


@pytest.mark.parametrize("directory", ["bin", "local"])
def test_real_docker_is_never_hidden_replaced_or_removed(machine: FakeMachine, tmp_path: Path, directory: str) -> None:
    machine.add_commands("conmon", "crun", "git")
    docker = tmp_path / directory / "docker"
    docker.parent.mkdir(exist_ok=True)
    docker.write_bytes(b"\x7fELF\xff")
    docker.chmod(0o755)
    for arguments in (["--yes"], ["--remove", "--yes"]):
        assert command.main(arguments) == 0
        assert {path: path.read_bytes() for path in tmp_path.glob("*/docker")} == {docker: b"\x7fELF\xff"}


def test_kernel_limits_are_raised_but_never_lowered(machine: FakeMachine, capsys: pytest.CaptureFixture[str]) -> None:
    machine.add_commands("conmon", "crun", "git")
    watchers, neighbors, *others = kernel_limits.KERNEL_LIMITS
    neighbors.path.write_text("1000000\n")
    others[0].path.unlink()  # like an IPv6 sysctl on a kernel without IPv6
    assert command.main([]) == 0
    assert f"  sysctl {watchers.name}=8192\n" in capsys.readouterr().out
    assert watchers.current_value == 128
    assert command.main(["--yes"]) == 0
    assert (watchers.current_value, neighbors.current_value) == (8192, 1_000_000)
    text = steps.SYSCTL_FILE.read_text()
    assert f"{watchers.name} = 8192\n" in text
    assert neighbors.name not in text
    assert others[0].name not in text

    watchers.path.write_text("128\n")  # lowered by another process
    assert next(step.description for step in steps.plan_install()) == f"sysctl {watchers.name}=8192"
    assert command.main(["--yes"]) == 0
    assert (watchers.current_value, steps.SYSCTL_FILE.read_text()) == (8192, text)
    assert command.main(["--remove", "--yes"]) == 0
    assert not steps.SYSCTL_FILE.exists()


@pytest.mark.parametrize("is_loaded", [True, False])
@pytest.mark.parametrize(("default", "expected"), [(7680, 262_144), (1_000_000, 1_000_000)])
def test_small_connection_tracking_table_is_raised_now_and_at_boot(
    machine: FakeMachine, default: int, expected: int, *, is_loaded: bool
) -> None:
    machine.add_commands("conmon", "crun", "git")
    paths = [kernel_limits.SYSCTL_DIR / f"net/netfilter/nf_conntrack_{name}" for name in ("max", "buckets")]
    machine.add_commands("modprobe", script="\n".join(f"echo {default} >{path}" for path in paths))
    for path in paths:
        if is_loaded:
            path.write_text(f"{default}\n")
        else:
            path.unlink()

    assert command.main(["--yes"]) == 0
    assert [int(path.read_text()) for path in paths] == [expected, expected]
    if default == expected:
        assert "conntrack" not in steps.SYSCTL_FILE.read_text()
    else:
        assert "net.netfilter.nf_conntrack_max = 262144\n" in steps.SYSCTL_FILE.read_text()
        assert steps.MODULES_FILE.read_text() == "nf_conntrack\n"

    assert command.main(["--remove", "--yes"]) == 0
    assert not steps.MODULES_FILE.exists()


def test_setup_continues_when_sysctls_are_read_only(
    machine: FakeMachine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    machine.add_commands("conmon", "crun", "git")
    write = Path.write_text

    def write_unless_sysctl(path: Path, text: str) -> int:
        if path.is_relative_to(kernel_limits.SYSCTL_DIR):
            raise OSError(errno.EROFS, "Read-only file system")
        return write(path, text)

    monkeypatch.setattr(Path, "write_text", write_unless_sysctl)
    assert command.main(["--yes"]) == 0
    assert "=8192\n  skipped: Read-only file system\n" in capsys.readouterr().out
    assert machine.calls[-1] == "systemctl restart shoald.service"


def test_packaged_haproxy_service_is_disabled_after_installation(machine: FakeMachine) -> None:
    machine.add_commands("apt-get")
    (machine.bin_dir / "haproxy").unlink()
    descriptions = [step.description for step in steps.plan_install()]
    installed = descriptions.index("apt-get install --yes --no-install-recommends conmon crun haproxy git")
    assert descriptions[installed + 1] == "systemctl disable --now haproxy.service"


def test_installer_output_is_summarized_unless_it_fails(
    machine: FakeMachine, capfd: pytest.CaptureFixture[str]
) -> None:
    output = "Reading package lists...\nPreparing to unpack conmon.deb ...\nSetting up conmon (2.1) ..."
    machine.add_commands("apt-get", script=f"echo '{output}'")
    command.main(["--yes"])
    out, err = capfd.readouterr()
    assert "conmon crun git\n  conmon\n+ groupadd" in out
    assert err == ""
    machine.add_commands("apt-get", script=f"echo '{output}'; exit 100")
    assert command.main(["--yes"]) == 1
    assert output in capfd.readouterr().err


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("  Installing       : conmon-2:2.1.10-1.fc39.x86_64      1/3 ", "conmon-2:2.1.10-1.fc39.x86_64"),
        ("[2/5] Installing crun-0:1.15-1.fc41.x86_64 100% |", "crun-0:1.15-1.fc41.x86_64"),
        ("Installing dependencies:", ""),
        ("Installing:", ""),
    ],
)
def test_package_names_are_parsed_from_dnf_output(line: str, name: str) -> None:
    match = steps._PACKAGE_PROGRESS.match(line)
    assert (match["name"] if match else "") == name


def test_failed_step_aborts_setup_with_an_error_message(
    machine: FakeMachine, capsys: pytest.CaptureFixture[str]
) -> None:
    machine.add_commands("conmon", "crun", "git")
    machine.add_commands("groupadd", script="exit 9")
    assert command.main(["--yes"]) == 1
    assert capsys.readouterr().err == "shoald: `groupadd --system shoal` failed with exit code 9\n"
    assert not machine.unit.exists()


def test_unknown_package_manager_is_reported(machine: FakeMachine, capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main([]) == 1
    assert "missing dependencies conmon, crun, git, and neither apt-get nor dnf is available" in capsys.readouterr().err


def test_daemon_reports_all_missing_dependencies_together(
    machine: FakeMachine, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine.add_commands("apt-get")
    monkeypatch.setattr(
        requirements,
        "REQUIREMENTS",
        (
            *requirements.REQUIREMENTS,
            requirements.HostRequirement("libnone.so.9", "", "libnone9", "none", essential=True),
        ),
    )
    with pytest.raises(InvalidArgument) as caught:
        requirements.check_host_requirements(DaemonSettings())
    assert caught.value.message == (
        "missing required dependencies conmon, crun, libnone.so.9: run `apt-get update`, then "
        "run `apt-get install --yes --no-install-recommends conmon crun libnone9`"
    )
    with pytest.raises(InvalidArgument, match="missing required dependencies conmon, libnone"):
        requirements.check_host_requirements(DaemonSettings(runtime="ps"))


def test_setup_continues_without_a_package_that_dnf_lacks(
    machine: FakeMachine, capsys: pytest.CaptureFixture[str]
) -> None:
    machine.add_commands("conmon", "crun", "git")
    machine.add_commands("dnf", script='case "$*" in *strict=0*) ;; *) exit 1;; esac')
    (machine.bin_dir / "restic").unlink()
    assert command.main(["--yes"]) == 0
    (warning,) = (line for line in capsys.readouterr().out.splitlines() if line.startswith("Warning: restic"))
    assert "EPEL" in warning
    assert machine.calls[-1] == "systemctl restart shoald.service"


def test_setup_stops_if_dnf_lacks_an_essential_package(
    machine: FakeMachine, capsys: pytest.CaptureFixture[str]
) -> None:
    machine.add_commands("dnf", script='case "$*" in *strict=0*) ;; *) echo "No match: conmon"; exit 1;; esac')
    assert command.main(["--yes"]) == 1
    assert "No match: conmon" in capsys.readouterr().err
    assert machine.calls == ["dnf install --assumeyes conmon crun"]


def test_service_of_a_skipped_haproxy_is_not_disabled(machine: FakeMachine) -> None:
    machine.add_commands("conmon", "crun", "dnf")
    (machine.bin_dir / "haproxy").unlink()
    assert command.main(["--yes"]) == 0
    assert "systemctl disable --now haproxy.service" not in machine.calls


@pytest.mark.parametrize("systemctl", ['[ "$1" != restart ]', '[ "$1" != show ] || echo 2'])
def test_setup_fails_with_the_error_of_a_daemon_that_does_not_start(
    machine: FakeMachine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], systemctl: str
) -> None:
    monkeypatch.setattr(service, "_is_responding", lambda _: False)
    machine.add_commands("conmon", "crun", "git")
    machine.add_commands("systemctl", script=systemctl)
    machine.add_commands("journalctl", script="echo the cause; echo the cause")
    assert command.main(["--yes"]) == 1
    assert capsys.readouterr().err.endswith("ends with:\n  the cause\n")


def test_slow_daemon_only_causes_a_warning(
    machine: FakeMachine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(service, "_is_responding", lambda _: False)
    monkeypatch.setattr(service, "START_TIMEOUT", 0)
    machine.add_commands("conmon", "crun", "git")
    assert command.main(["--yes"]) == 0
    assert "Warning: shoald does not respond" in capsys.readouterr().out


def test_setup_links_the_versioned_python_and_marks_its_packages(
    machine: FakeMachine, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    versioned = interpreter.VERSIONED_PYTHON
    machine.add_commands("conmon", "crun", "git", versioned)
    machine.add_commands("apt-mark", script=f"printf '%s\\n' conmon unrelated {versioned}")
    default = machine.bin_dir / "python3"
    default.symlink_to(versioned)
    python = tmp_path / "venv/bin/python"
    python.parent.mkdir(parents=True)
    python.symlink_to("python3")
    python.with_name("python3").symlink_to(default)
    monkeypatch.setattr("sys.prefix", str(tmp_path / "venv"))
    monkeypatch.setattr("sys.executable", str(python))

    assert command.main(["--yes"]) == 0
    assert f"apt-mark manual conmon {versioned}" in machine.calls
    assert interpreter.find_unversioned_link() is None
    default.unlink()
    assert python.resolve() == machine.bin_dir / versioned


def test_portable_python_is_rejected_by_setup_and_daemon(
    machine: FakeMachine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delattr("os.pidfd_open")
    with pytest.raises(InvalidArgument, match=r"is a Python build without os\.pidfd_open: reinstall"):
        requirements.check_host_requirements(DaemonSettings())
    assert command.main(["--yes"]) == 1
    assert "without os.pidfd_open" in capsys.readouterr().err
    assert machine.calls == []


def test_unit_file_escapes_paths_for_systemd() -> None:
    assert 'ExecStart="/opt/100%% \\"mine\\"/shoald"\n' in steps.render_systemd_unit(Path('/opt/100% "mine"/shoald'))


@pytest.fixture
def new_ext4_server(machine: FakeMachine, monkeypatch: pytest.MonkeyPatch) -> FakeMachine:
    """Provide a host that qualifies for a pool file, but cannot format it."""
    (machine.root / "volumes").rmdir()
    machine.add_commands("apt-get", "conmon", "crun", "git")
    machine.add_commands("setpriv", script="echo no XFS >&2; exit 1")
    monkeypatch.setattr(volume_pool, "filesystem_type", lambda _: "ext4")
    monkeypatch.setattr(volume_pool, "suits_pool_file", lambda *_: True)
    monkeypatch.setattr("worker.volumes.pool.creation.plan_pool_size", lambda *_: 1 << 30)
    return machine


def test_only_a_new_server_gets_a_volume_pool_by_default(new_ext4_server: FakeMachine) -> None:
    def describe_plan(choice: str) -> str:
        return "\n".join(step.description for step in steps.plan_install(choice))

    assert "create the XFS volume pool" in describe_plan("auto")
    assert "xfsprogs" in describe_plan("auto")
    assert "XFS" not in describe_plan("off")
    new_ext4_server.unit.touch()
    assert "XFS" not in describe_plan("auto")


def test_development_node_gets_no_pool_and_no_open_port(
    new_ext4_server: FakeMachine, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command.main(["--dev"]) == 0
    plan = capsys.readouterr().out
    assert "development node" in plan
    assert "XFS" not in plan
    assert not new_ext4_server.config_file.exists()

    assert command.main(["--dev", "--volume-pool=file", "--yes"]) == 1
    assert new_ext4_server.calls == []

    for arguments in (["--dev"], ["--firewall"]):
        assert command.main([*arguments, "--yes"]) == 0
        assert firewall_config.load_config().open_ports == []


def test_dev_setting_stays_until_it_is_cleared(machine: FakeMachine, capsys: pytest.CaptureFixture[str]) -> None:
    machine.add_commands("conmon", "crun", "git")
    others = '# mine\nlog-level = "debug"\n[log-opts]\ndev = "x"\n'
    machine.config_file.write_text(f"  dev=false\n{others}")
    for arguments, value in ((["--dev"], "true"), ([], "true"), (["--no-dev"], "false"), ([], "false")):
        assert command.main([*arguments, "--yes"]) == 0
        assert machine.config_file.read_text() == f"dev = {value}\n{others}"
        assert ("development node" in capsys.readouterr().out) == (value == "true")


@pytest.mark.parametrize(
    ("role", "is_only_node", "error"),
    [("manager", False, "shares a cluster"), ("worker", None, "shares a cluster"), ("manager", None, "cannot tell")],
)
def test_dev_is_refused_on_a_member_of_a_larger_cluster(
    machine: FakeMachine, capsys: pytest.CaptureFixture[str], role: str, is_only_node: bool | None, error: str
) -> None:
    file = NodeIdentityFile(machine.root)
    file.path.parent.mkdir()
    file.save(NodeIdentity(node_id="n", cluster_id="c", role=role, is_only_node=is_only_node))
    assert command.main(["--dev", "--yes"]) == 1
    assert error in capsys.readouterr().err
    assert machine.calls == []
    assert not machine.config_file.exists()


def test_failed_pool_is_skipped_by_default_and_an_error_on_request(
    new_ext4_server: FakeMachine, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command.main(["--yes"]) == 0
    assert "volumes stay on the root file system: mkfs.xfs failed: no XFS" in capsys.readouterr().out
    assert command.main(["--volume-pool", "file", "--yes"]) == 1
    assert new_ext4_server.calls[-1] == "systemctl start shoald.service"
    assert not [*new_ext4_server.root.glob("volume*")]


def test_apt_package_list_covers_the_runtime_dependencies() -> None:
    assert {requirement.apt for requirement in requirements.REQUIREMENTS} - {"mount"} <= {
        *PACKAGES.read_text().splitlines()
    }


def test_version_flag_prints_the_version() -> None:
    result = subprocess.run(
        [sys.executable, "-m", "shoal", "daemon", "--version"], capture_output=True, text=True, check=True
    )
    assert result.stdout.startswith("shoald ")


def test_no_dev_changes_nothing_while_a_stack_needs_a_development_node(
    machine: FakeMachine, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    template = {"ContainerSpec": {"LocalNetworks": [{"Target": "shared"}]}}
    spec = {"Name": "shop_web", "Labels": {"com.docker.stack.namespace": "shop"}, "TaskTemplate": template}
    monkeypatch.setattr("cli.api.client.DaemonClient.get", lambda client, path: [{"Spec": spec}])
    machine.config_file.write_text("dev = true\n")
    assert command.main(["--no-dev", "--yes"]) == 1
    assert "shop: web has networks: shared" in capsys.readouterr().err
    assert machine.calls == []
    assert machine.config_file.read_text() == "dev = true\n"


def test_only_its_flag_closes_the_forwarding_of_an_existing_node(
    machine: FakeMachine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    machine.add_commands("conmon", "crun", "git")
    (machine.root / "networks").mkdir()

    assert command.main(["--yes"]) == 0
    assert read_closed_forwarding(machine.root).closed == set()

    sysctl_files = ["net.ipv4.ip_forward=1"]
    monkeypatch.setattr(declared_forwarding, "_read_sysctl_files", lambda _: sysctl_files)
    assert command.main(["--close-forwarding", "--yes"]) == 1
    assert "remove the line that sets net.ipv4.ip_forward" in capsys.readouterr().err
    assert read_closed_forwarding(machine.root).closed == set()

    sysctl_files.clear()
    assert command.main(["--close-forwarding", "--yes"]) == 0
    assert read_closed_forwarding(machine.root).closed == {4, 6}
