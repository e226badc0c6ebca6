"""Defines the commands that stop and start hosts and their daemons."""

from __future__ import annotations

import click

from examples.lab.commands.base import HOSTS_HELP, root
from examples.lab.hosts import Lab
from examples.lab.layout import Folder


@root.command(examples="lab start worker1\nlab start all", epilog=HOSTS_HELP)
@click.argument("hosts")
@click.pass_obj
def start(folder: Folder, hosts: str) -> None:
    """Boot HOSTS and start shoald as needed, then wait until it responds."""
    lab = Lab.open(folder)
    lab.each(lambda host: host.start(), lab.some(hosts))


@root.command(examples="lab stop manager1", epilog=HOSTS_HELP)
@click.argument("hosts")
@click.pass_obj
def stop(folder: Folder, hosts: str) -> None:
    """Stop shoald on HOSTS gracefully (SIGTERM). Containers keep running."""
    lab = Lab.open(folder)
    lab.each(lambda host: host.stop(), lab.some(hosts))


@root.command(examples="lab restart manager1\nlab restart workers", epilog=HOSTS_HELP)
@click.argument("hosts")
@click.pass_obj
def restart(folder: Folder, hosts: str) -> None:
    """Restart shoald on HOSTS gracefully."""
    lab = Lab.open(folder)
    lab.each(lambda host: host.stop(), lab.some(hosts))
    lab.each(lambda host: host.start(), lab.some(hosts))


@root.command(examples="lab kill manager1\nlab kill worker1,worker2", epilog=HOSTS_HELP)
@click.argument("hosts")
@click.pass_obj
def kill(folder: Folder, hosts: str) -> None:
    """Cut the power to HOSTS. All processes die immediately and only the disks remain. Use `lab start` to boot them again."""
    for host in Lab.open(folder).some(hosts):
        host.kill()


@root.command("kill-daemon", examples="lab kill-daemon worker1\nlab kill-daemon --manager manager2", epilog=HOSTS_HELP)
@click.option("--manager", is_flag=True, help="Kill only the manager process")
@click.argument("hosts")
@click.pass_obj
def kill_daemon(folder: Folder, hosts: str, manager: bool) -> None:
    """Kill shoald on HOSTS (SIGKILL), or only its manager process. Containers keep running."""
    for host in Lab.open(folder).some(hosts):
        host.kill_daemon("manager" if manager else "shoald")


@root.command(examples="lab freeze worker1\nlab freeze --manager managers", epilog=HOSTS_HELP)
@click.option("--manager", is_flag=True, help="Pause only the manager process (SIGSTOP)")
@click.option("--shoald", is_flag=True, help="Pause only the node daemon (SIGSTOP)")
@click.argument("hosts")
@click.pass_obj
def freeze(folder: Folder, hosts: str, manager: bool, shoald: bool) -> None:
    """Pause HOSTS, including their containers, until `lab thaw`."""
    for host in Lab.open(folder).some(hosts):
        if shoald or not manager:
            host.freeze("shoald" if shoald else "all")
        if manager:
            host.freeze("manager")


@root.command(examples="lab thaw all", epilog=HOSTS_HELP)
@click.argument("hosts")
@click.pass_obj
def thaw(folder: Folder, hosts: str) -> None:
    """Resume frozen HOSTS."""
    for host in Lab.open(folder).some(hosts):
        if host.init:
            host.thaw()
