"""Defines the commands that create, remove and inspect the lab and its hosts."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from examples.lab.cluster import Cluster
from examples.lab.commands.base import HOSTS_HELP, PASSTHROUGH_SETTINGS, root
from examples.lab.hello import publish_hello_image
from examples.lab.hosts import Host, Lab
from examples.lab.layout import Blueprint, Folder
from examples.lab.links import Fault
from examples.lab.scenario import Scenario, print_heading
from examples.lab.vms import image

_VM_TIMEOUT_FACTOR = 5.0  # timeout multiplier for emulated CPUs


def _blueprint_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that configure a new lab."""
    for option in (
        click.option(
            "--cache",
            type=click.Path(path_type=Path),
            default=image.CACHE,
            show_default=True,
            help="Directory for the cached VM image and the VM disks (with --vms)",
        ),
        click.option(
            "--memory", default=320, show_default=True, metavar="MB", help="Memory per virtual machine (with --vms)"
        ),
        click.option("--vms", is_flag=True, help="Run hosts as QEMU virtual machines, each with its own kernel"),
        click.option("--disk", default=1024, show_default=True, metavar="MB", help="Size of each host's disk"),
        click.option(
            "-w", "--workers", default=2, show_default=True, help="Number of workers, named worker1, worker2, …"
        ),
        click.option(
            "-m", "--managers", default=3, show_default=True, help="Number of managers, named manager1, manager2, …"
        ),
    ):
        command = option(command)
    return command


@root.command(
    examples="lab up\nlab up -m 1 -w 4\nlab up --vms -m 3 -w 2\nlab --name other up -m 5 -w 0 --no-cluster -- --log-level debug"
)
@_blueprint_options
@click.option(
    "--image/--no-image", "load", default=True, help="Build the examples/hello image and distribute it to all hosts"
)
@click.option(
    "--cluster/--no-cluster", "form", default=True, help="Join the hosts into one cluster, or leave them standalone"
)
@click.argument("flags", nargs=-1)
@click.pass_obj
def up(folder: Folder, /, load: bool, form: bool, flags: tuple[str, ...], **size: Any) -> None:
    """Create the lab, start shoald on every host, and form a cluster. FLAGS are passed to each shoald."""
    _print_status(_create_lab(folder, _blueprint(folder, **size, flags=list(flags)), load=load, form=form))


def _blueprint(
    folder: Folder, *, managers: int, workers: int, disk: int, vms: bool, memory: int, cache: Path, flags: list[str]
) -> Blueprint:
    made = image.prepare_vms(cache, folder.group, memory=memory) if vms else None
    return Blueprint(managers=managers, workers=workers, disk=disk << 20, flags=flags, vms=made)


def _create_lab(folder: Folder, blueprint: Blueprint, *, load: bool = True, form: bool) -> Lab:
    """Create the lab. Raises LabError; if the image or the cluster fails, the lab stays up for inspection."""
    lab = Lab.up(folder, blueprint)
    if form:
        _cluster(lab).form()
    if load and form:
        publish_hello_image(folder.image, *lab.hosts)
    elif load:
        lab.each(lambda host: publish_hello_image(folder.image, host))
    return lab


def _cluster(lab: Lab) -> Cluster[Host]:
    return Cluster(lab.hosts, pace=_VM_TIMEOUT_FACTOR if lab.blueprint.vms else 1.0)


@root.command(examples="lab scenario\nlab scenario --keep\nlab scenario -m 5 -w 3 --replicas 20")
@_blueprint_options
@click.option("--replicas", default=6, show_default=True, help="Number of replicas to deploy")
@click.option("--keep", is_flag=True, help="Keep the lab running if this command created it")
@click.pass_obj
def scenario(folder: Folder, /, replicas: int, keep: bool, **size: Any) -> None:
    """Deploy a service, kill the leader and a worker, and show how the cluster recovers.
    Uses the running lab, whose cluster must already be formed. If there is none, creates a temporary lab.
    """
    own = not folder.blueprint.exists()
    try:
        if own:
            print_heading("Create the lab")
            lab = _create_lab(folder, _blueprint(folder, **size, flags=[]), form=True)
        else:
            lab = Lab.open(folder)
        Scenario(_cluster(lab), replicas).run()
    finally:
        if own and not keep and folder.blueprint.exists():
            Lab.open(folder).down()


@root.command(examples="lab down\nlab --name other down")
@click.pass_obj
def down(folder: Folder) -> None:
    """Stop all hosts and remove the lab."""
    Lab.open(folder).down()


@root.command(examples="lab status")
@click.pass_obj
def status(folder: Folder) -> None:
    """Show the hosts, their disk usage, and active network faults."""
    _print_status(Lab.open(folder))


def _print_status(lab: Lab) -> None:
    print(f"{'HOST':10} {'STATE':8} {'ADDRESS':12} {'IPv6':10} {'PID':>8}  DISK")
    for host in lab.hosts:
        used, free = host.used()
        pid = host.init.pid if host.init else "-"
        disk = f"{used >> 20} MB used, {free >> 20} MB free"
        print(f"{host.name:10} {host.state():8} {host.ip:12} {host.ip6:10} {pid:>8}  {disk}")
    for link, fault in lab.faults().entries:
        print(f"{link.source} → {link.target}: {_describe_fault(fault)}")


def _describe_fault(fault: Fault) -> str:
    parts = ["cut"] * fault.cut
    parts += [f"{fault.drop:g} % lost"] * bool(fault.drop)
    parts += [f"limited to {fault.rate} bit/s"] * bool(fault.rate)
    parts += [f"{fault.delay:g} ms delay"] * bool(fault.delay)
    return ", ".join(parts)


@root.command(
    context_settings=PASSTHROUGH_SETTINGS,
    examples="lab enter worker1\nlab enter manager2 ip -br addr\nlab enter outside curl http://10.77.0.11:8080/",
)
@click.argument("host")
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
@click.pass_obj
def enter(folder: Folder, host: str, command: tuple[str, ...]) -> None:
    """Run COMMAND (default: a shell) on a host. The host "outside" runs it on the bridge, at 10.77.0.1."""
    lab = Lab.open(folder)
    words = command or (os.environ.get("SHELL", "/bin/sh"),)
    _exec_command(lab.rack.command(*words) if host == "outside" else lab.host(host).command(*words))


@root.command(context_settings=PASSTHROUGH_SETTINGS, examples="lab docker manager1 node ls\nlab docker worker1 ps")
@click.argument("host")
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
@click.pass_obj
def docker(folder: Folder, host: str, arguments: tuple[str, ...]) -> None:
    """Run the docker CLI against a host's daemon, using this machine's files and terminal."""
    _exec_command(["docker", "-H", Lab.open(folder).host(host).url, *arguments])


@root.command(
    context_settings=PASSTHROUGH_SETTINGS, examples="lab shoal manager1 service ls\nlab shoal worker2 logs -f web"
)
@click.argument("host")
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
@click.pass_obj
def shoal(folder: Folder, host: str, arguments: tuple[str, ...]) -> None:
    """Run the shoal CLI against a host's daemon, using this machine's files and terminal."""
    _exec_command([sys.executable, "-m", "shoal", "-H", Lab.open(folder).host(host).url, *arguments])


@root.command(examples="lab logs manager1\nlab logs -f manager1\nlab logs -n 100 managers", epilog=HOSTS_HELP)
@click.option("-f", "--follow", is_flag=True, help="Follow log output")
@click.option("-n", "--lines", default=20, show_default=True, help="Number of lines to show from the end of the logs")
@click.argument("hosts")
@click.pass_obj
def logs(folder: Folder, hosts: str, follow: bool, lines: int) -> None:
    """Show the shoald logs of HOSTS. Logs survive power cuts."""
    files = [str(host.log) for host in Lab.open(folder).some(hosts)]
    _exec_command(["tail", "-n", str(lines), *["-F"] * follow, *files])


def _exec_command(command: list[str]) -> None:
    sys.stdout.flush()
    os.execvp(command[0], command)
