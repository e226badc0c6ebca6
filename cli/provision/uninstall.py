"""Uninstalls Shoal from hosts that have left their cluster."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cli.provision import install
from cli.provision.bundle import ReleaseBundle
from cli.provision.facts import HostFacts
from cli.provision.findings import ERROR, WARNING, Finding
from cli.provision.progress import Report
from cli.provision.remote import RemoteHost


class Uninstaller(NamedTuple):
    """Runs the teardown of the client's own release, because the installed one may be broken or lack it."""

    bundle: ReleaseBundle
    delete_data: bool

    def describe_steps(self) -> str:
        return "uninstall, DELETE ALL DATA" if self.delete_data else "uninstall, keep data"

    def stage(self, host: RemoteHost, facts: HostFacts, report: Report) -> None:
        if self.bundle.name not in facts.releases:
            install.install_python(host, facts, report)
            install.stage_release(host, self.bundle, report)

    def run(self, host: RemoteHost, report: Report) -> None:
        options = ["--delete-data"] if self.delete_data else []
        host.run_step("uninstall", self.bundle.name, *options, report=report)


def check_uninstall(facts: HostFacts, *, force: bool) -> Iterator[Finding]:
    if facts.custom_unit_file:
        text = f"{facts.custom_unit_file} changes the command line of shoald: move the flags to /etc/shoal/shoald.toml first"
        yield Finding(facts.name, text)
    if facts.daemon and "services" in facts.daemon.object_kinds:
        text = "is a standalone node with services, which are stopped only with --force"
        yield Finding(facts.name, text, WARNING if force else ERROR)
    if facts.shoald and not facts.shoald.startswith(install.RELEASES_DIR):
        text = f"{facts.shoald} was installed manually: remove that package afterward, for example with `pipx uninstall shoal`"
        yield Finding(facts.name, text, WARNING)
