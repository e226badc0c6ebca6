"""Sets up the guides' example project, examples/django, on the stand-in images of `manual_lab`."""

from functools import partial
from pathlib import Path

import yaml

from examples.lab.host import REPO, Host
from examples.lab.hosts import Lab
from tests.harness.manual import Reader, map_example_hosts

PROJECT = REPO / "examples" / "django"
DOMAIN = "gallery.localhost"  # needs neither DNS nor a public CA
STORE_VARIABLES = (
    "shoal env set COMPOSE_FILE=compose.yaml:compose.production.yaml DJANGO_SECRET_KEY=one POSTGRES_PASSWORD=two"
)
_PRODUCTION_FILES = {  # by the only service to deploy
    "": f"services: {{nginx: {{ports: !reset [], x-shoal: {{web: '{DOMAIN}:80'}}}}}}",
    "web": "x-shoal: {paths: {./media: {content: data}}}",
    "db": "x-shoal: {paths: {./postgres: {content: data, failover_after: 30s}}}",
}


class GalleryReader(Reader):
    """Follows a guide in a checkout that the daemon cannot see, so that project paths become volumes, as from a laptop."""

    def __init__(self, hosts: Lab, page: str, directory: str = "", addresses: dict[str, str] | None = None) -> None:
        directory = directory or f"/tmp/{Path(page).stem}"
        enter = partial(command_with_private_directory, hosts.hosts[0], directory)
        addresses = {**map_example_hosts(hosts), "gallery.example.com": DOMAIN, **(addresses or {})}
        super().__init__(hosts, page, directory, enter, addresses)

    def check_out(self, only: str = "") -> None:
        """Write the project and store its variables. `only` names a single service to keep, which saves time."""
        project = yaml.safe_load((PROJECT / "compose.yaml").read_text())
        if only:
            project["services"] = {only: project["services"][only]}
            project["services"][only].pop("depends_on", None)

        self.write_file("compose.yaml", yaml.safe_dump(project))
        self.write_file("compose.production.yaml", _PRODUCTION_FILES[only])
        self.run(f"cp -r {PROJECT}/{{app,initdb,nginx.conf}} .; {STORE_VARIABLES}")


def command_with_private_directory(host: Host, directory: str, *command: str) -> list[str]:
    script = f'mkdir -p {directory} {directory}.files; mount --bind {directory}.files {directory}; exec "$@"'
    return host.command("unshare", "--mount", "sh", "-ec", script, "sh", *command)
