"""Lists the commands and options of Docker Compose that Shoal rejects, each with its alternative."""

from __future__ import annotations

_NO_ATTESTATIONS = "remove it, or build with `docker buildx` on a builder that supports attestations"
_NO_INTERMEDIATE_CONTAINERS = "to inspect a stage, build it with `shoal build --target`"

# A key is a command, a command with an option, or an option that Compose accepts with every command.
ALTERNATIVES = {
    "alpha": "its experimental commands need `docker compose`, which also works on Shoal's socket",
    "bridge": "use `docker compose bridge`",
    "convert": "use `shoal compose config`",
    "publish": "use `docker compose publish`",
    "--all-resources": "remove it; `shoal compose config` shows unused resources without it",
    "--dry-run": "run `shoal plan` to see what `up` would change",
    "--insecure-registry": "start the daemon with --insecure-registries",
    "--verbose": "use `shoal --debug` for the traceback of an internal error",
    "--workdir": "use `shoal compose --project-directory`",
    "build --builder": "remove it; the node that you are connected to builds, and `shoal --context` selects another",
    "build --check": "remove it; a build reports the errors in its Dockerfile",
    "build --compress": "remove it; a build uploads only the changed files",
    "build --memory": "remove it; Compose ignores it too with BuildKit",
    "build -m": "remove it; Compose ignores it too with BuildKit",
    "build --no-rm": _NO_INTERMEDIATE_CONTAINERS,
    "build --print": "use `docker buildx bake --print`",
    "build --provenance": _NO_ATTESTATIONS,
    "build --sbom": _NO_ATTESTATIONS,
    "ls --filter": "use `shoal compose ls -q | grep NAME`",
    "ps --orphans": "remove it; orphans are listed unless you name services",
    "rm --all": "remove it; one-off containers are removed automatically",
    "rm -a": "remove it; one-off containers are removed automatically",
    "run --quiet": "use `shoal compose --progress quiet run`",
    "run -q": "use `shoal compose --progress quiet run`",
    "run --quiet-build": "use `shoal compose --progress quiet run`",
    "up --menu": "remove it; pass --watch to start in watch mode",
}


def describe_unsupported(command_path: str, name: str) -> str:
    """Return the error message for the command or option `name` after `command_path`, or "" if Compose lacks it too."""
    words = command_path.split()[1:]
    if words[:1] != ["compose"]:
        return ""
    alternative = ALTERNATIVES.get(" ".join([*words[1:], name])) or ALTERNATIVES.get(name)
    return f"{command_path} does not support {name}: {alternative}" if alternative else ""
