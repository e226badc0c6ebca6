"""Maps every command name to its implementation and one-line summary. Names and groups follow Docker's."""

from __future__ import annotations

import importlib
from typing import NamedTuple

import click


class CommandEntry(NamedTuple):
    """Describes a command or a command group.

    `target` is "module:attribute", or a nested table for a group. `section` is the heading in the help, or "" for a hidden alias.
    If a group has options of its own, `options` is the "module:attribute" of the click group that declares them.
    """

    target: str | dict[str, CommandEntry]
    summary: str
    section: str = "Commands"
    options: str = ""

    def in_section(self, section: str) -> CommandEntry:
        return self._replace(section=section)


def load_command(entry: CommandEntry) -> click.Command:
    """Import and return an entry's command, or a group that has options."""
    module, _, attribute = (entry.target if isinstance(entry.target, str) else entry.options).partition(":")
    command: click.Command = getattr(importlib.import_module(module), attribute)
    command.short_help = entry.summary
    return command


def _with_aliases(table: dict[str, CommandEntry], **names: str) -> dict[str, CommandEntry]:
    """Return the table with hidden aliases added, such as list="ls"."""
    return table | {name: table[target].in_section("") for name, target in names.items()}


_C, _I, _S = "cli.commands.container", "cli.commands.image", "cli.commands.system"
_N, _V, _W = "cli.commands.network", "cli.commands.volume", "cli.commands.swarm"
_SVC, _NODE, _STACK, _STORE = "cli.commands.service", "cli.commands.node", "cli.commands.stack", "cli.commands.store"
_CTX = "cli.commands.context"

COMMON, MANAGEMENT, SWARM = "Common Commands", "Management Commands", "Swarm Commands"

CONTAINER = {
    "attach": CommandEntry(
        f"{_C}.attach:attach", "Attach local standard input, output and error to a running container"
    ),
    "commit": CommandEntry(f"{_C}.commit:commit", "Create a new image from a container's changes"),
    "cp": CommandEntry(f"{_C}.cp:cp", "Copy files and directories between a container and the local filesystem"),
    "create": CommandEntry(f"{_C}.create:create", "Create a new container"),
    "diff": CommandEntry(f"{_C}.diff:diff", "Show changes to a container's filesystem"),
    "exec": CommandEntry(f"{_C}.exec:execute", "Run a command in a running container"),
    "export": CommandEntry(f"{_C}.export:export", "Export a container's filesystem as a tar archive"),
    "inspect": CommandEntry(f"{_C}.inspect:inspect", "Show details of containers"),
    "kill": CommandEntry(f"{_C}.lifecycle:kill", "Kill running containers, or send them a signal"),
    "logs": CommandEntry(f"{_C}.logs:logs", "Show the logs of a container, a service or a stack"),
    "ls": CommandEntry(f"{_C}.ls:ls", "List containers"),
    "pause": CommandEntry(f"{_C}.lifecycle:pause", "Pause all processes in containers"),
    "port": CommandEntry(f"{_C}.port:port", "List a container's published ports"),
    "prune": CommandEntry(f"{_C}.prune:prune", "Remove all stopped containers"),
    "rename": CommandEntry(f"{_C}.lifecycle:rename", "Rename a container"),
    "restart": CommandEntry(f"{_C}.lifecycle:restart", "Restart containers"),
    "rm": CommandEntry(f"{_C}.lifecycle:rm", "Remove containers"),
    "run": CommandEntry(f"{_C}.run:run", "Create and run a new container from an image"),
    "start": CommandEntry(f"{_C}.start:start", "Start stopped containers"),
    "stats": CommandEntry(f"{_C}.stats:stats", "Show a live stream of container resource usage"),
    "stop": CommandEntry(f"{_C}.lifecycle:stop", "Stop running containers"),
    "top": CommandEntry(f"{_C}.top:top", "Show the running processes of a container"),
    "unpause": CommandEntry(f"{_C}.lifecycle:unpause", "Unpause all processes in containers"),
    "update": CommandEntry(f"{_C}.update:update", "Update the configuration of containers"),
    "wait": CommandEntry(f"{_C}.lifecycle:wait", "Wait until containers stop, then print their exit codes"),
}

IMAGE = {
    "build": CommandEntry(f"{_I}.build:build", "Build an image from a Dockerfile"),
    "check": CommandEntry(f"{_I}.check:check", "Check whether the services' images have newer versions"),
    "history": CommandEntry(f"{_I}.history:history", "Show the history of an image"),
    "import": CommandEntry(f"{_I}.transfer:import_", "Create an image from a filesystem tarball"),
    "inspect": CommandEntry(f"{_I}.inspect:inspect", "Show details of images"),
    "load": CommandEntry(f"{_I}.transfer:load", "Load images from a tar archive or standard input"),
    "ls": CommandEntry(f"{_I}.ls:ls", "List images"),
    "pull": CommandEntry(f"{_I}.remote:pull", "Download an image from a registry"),
    "push": CommandEntry(f"{_I}.remote:push", "Upload an image to a registry"),
    "prune": CommandEntry(f"{_I}.prune:prune", "Remove unused images"),
    "rm": CommandEntry(f"{_I}.rm:rm", "Remove images"),
    "save": CommandEntry(f"{_I}.transfer:save", "Save images to a tar archive"),
    "tag": CommandEntry(f"{_I}.tag:tag", "Create a tag that refers to an image"),
}

BUILDER = {
    "build": IMAGE["build"],
    "prune": CommandEntry(f"{_I}.builder:prune", "Remove the build cache"),
}

NETWORK = {
    "connect": CommandEntry(f"{_N}.connect:connect", "Connect a container to a network"),
    "create": CommandEntry(f"{_N}.create:create", "Create a network"),
    "disconnect": CommandEntry(f"{_N}.connect:disconnect", "Disconnect a container from a network"),
    "doctor": CommandEntry(f"{_N}.doctor:doctor", "Diagnose and repair the network configuration of nodes"),
    "inspect": CommandEntry(f"{_N}.manage:inspect", "Show details of networks"),
    "ls": CommandEntry(f"{_N}.manage:ls", "List networks"),
    "prune": CommandEntry(f"{_N}.manage:prune", "Remove all unused networks"),
    "rotate-keys": CommandEntry(f"{_N}.keys:rotate_keys", "Rotate every node's key for encrypted networks"),
    "rm": CommandEntry(f"{_N}.manage:rm", "Remove networks"),
}

TARGET = {
    "add": CommandEntry(f"{_V}.target:add", "Add a backup target and its credentials"),
    "key": CommandEntry(f"{_V}.target:key", "Print the key of a backup target's repository"),
    "ls": CommandEntry(f"{_V}.target:ls", "List backup targets"),
    "update": CommandEntry(f"{_V}.target:update", "Change the credentials, key or address of a backup target"),
    "rm": CommandEntry(f"{_V}.target:rm", "Remove a backup target, its credentials and its key; backups are kept"),
}

VOLUME = {
    "ack": CommandEntry(f"{_V}.losses:ack", "Acknowledge that volumes lost data, and stop reporting it"),
    "backup": CommandEntry(f"{_V}.backup:backup", "Back up a volume to a restic repository"),
    "check": CommandEntry(f"{_V}.backup:check", "Verify the integrity of backups"),
    "choose": CommandEntry(f"{_V}.choose:choose", "Decide which node has a volume's current data"),
    "create": CommandEntry(f"{_V}.manage:create", "Create a volume"),
    "download": CommandEntry(f"{_V}.files:download", "Download a file or directory from a backup"),
    "files": CommandEntry(f"{_V}.files:files", "List the files in a backup"),
    "inspect": CommandEntry(f"{_V}.manage:inspect", "Show details of volumes"),
    "ls": CommandEntry(f"{_V}.manage:ls", "List volumes"),
    "move": CommandEntry(f"{_V}.move:move", "Move a volume to another node, with the services that use it"),
    "prune": CommandEntry(f"{_V}.manage:prune", "Remove unused volumes"),
    "restore": CommandEntry(f"{_V}.backup:restore", "Restore a backup to a new volume"),
    "revert": CommandEntry(f"{_V}.losses:revert", "Switch a volume back to data that was set aside"),
    "rm": CommandEntry(f"{_V}.manage:rm", "Remove volumes"),
    "salvage": CommandEntry(f"{_V}.salvage:salvage", "Run a service on a copy of data that was set aside"),
    "snapshots": CommandEntry(f"{_V}.backup:snapshots", "List volume backups"),
    "target": CommandEntry(_with_aliases(TARGET, create="add", list="ls", remove="rm"), "Manage backup targets"),
}

SYSTEM = {
    "df": CommandEntry(f"{_S}.df:df", "Show disk usage"),
    "dial-stdio": CommandEntry(f"{_S}.dial_stdio:dial_stdio", "Connect standard input and output to the daemon"),
    "events": CommandEntry(f"{_S}.events:events", "Stream real-time events from the daemon"),
    "info": CommandEntry(f"{_S}.info:info", "Show system-wide information"),
    "prune": CommandEntry(f"{_S}.prune:prune", "Remove unused data"),
}

SERVICE = {
    "approve": CommandEntry(f"{_SVC}.approve:approve", "Approve a canary update so that the rollout continues"),
    "create": CommandEntry(f"{_SVC}.create:create", "Create a new service"),
    "history": CommandEntry(f"{_SVC}.history:history", "List the runs of a job"),
    "inspect": CommandEntry(f"{_SVC}.inspect:inspect", "Show details of services"),
    "logs": CommandEntry(f"{_SVC}.logs:logs", "Show the logs of a service or task"),
    "ls": CommandEntry(f"{_SVC}.ls:ls", "List services"),
    "maintenance": CommandEntry(f"{_SVC}.maintenance:maintenance", "Turn a service's maintenance page on or off"),
    "pins": CommandEntry(f"{_SVC}.pins:pins", "List the tasks that are pinned to a node, and why"),
    "ps": CommandEntry(f"{_SVC}.ps:ps", "List the tasks of services"),
    "repin": CommandEntry(f"{_SVC}.pins:repin", "Pin a service to another node, without copying its data"),
    "rm": CommandEntry(f"{_SVC}.rm:rm", "Remove services"),
    "rollback": CommandEntry(f"{_SVC}.rollback:rollback", "Roll back a service to its previous configuration"),
    "run": CommandEntry(f"{_SVC}.run:run", "Run a job now"),
    "scale": CommandEntry(f"{_SVC}.scale:scale", "Scale replicated services"),
    "update": CommandEntry(f"{_SVC}.update:update", "Update a service"),
    "upgrade": CommandEntry(f"{_SVC}.upgrade:upgrade", "Give a service its newer image or base image"),
}

NODE = {
    "demote": CommandEntry(f"{_NODE}.role:demote", "Demote managers to workers"),
    "inspect": CommandEntry(f"{_NODE}.inspect:inspect", "Show details of nodes"),
    "ls": CommandEntry(f"{_NODE}.ls:ls", "List nodes in the swarm"),
    "ok-to-stop": CommandEntry(
        f"{_NODE}.ok_to_stop:ok_to_stop", "Check whether a node can safely be stopped or rebooted"
    ),
    "promote": CommandEntry(f"{_NODE}.role:promote", "Promote workers to managers"),
    "ps": CommandEntry(f"{_NODE}.ps:ps", "List tasks running on nodes, defaults to the current node"),
    "rebalance": CommandEntry(f"{_NODE}.rebalance:rebalance", "Move running tasks to new or recovered nodes"),
    "rm": CommandEntry(f"{_NODE}.rm:rm", "Remove nodes from the swarm"),
    "stats": CommandEntry(f"{_NODE}.stats:stats", "Show the CPU, memory and disk usage of nodes"),
    "update": CommandEntry(f"{_NODE}.role:update", "Update a node"),
}

SECRET = {
    "create": CommandEntry(f"{_STORE}:secret_create", "Create a secret from a file or standard input"),
    "inspect": CommandEntry(f"{_STORE}:secret_inspect", "Show details of secrets, without their content"),
    "ls": CommandEntry(f"{_STORE}:secret_ls", "List secrets"),
    "rm": CommandEntry(f"{_STORE}:secret_rm", "Remove secrets"),
}

CONFIG = {
    "create": CommandEntry(f"{_STORE}:config_create", "Create a config from a file or standard input"),
    "inspect": CommandEntry(f"{_STORE}:config_inspect", "Show details of configs"),
    "ls": CommandEntry(f"{_STORE}:config_ls", "List configs"),
    "rm": CommandEntry(f"{_STORE}:config_rm", "Remove configs"),
}

SWARM_TABLE = {
    "ca": CommandEntry(f"{_W}.ca:ca", "Show and rotate the root CA"),
    "init": CommandEntry(f"{_W}.member:init", "Initialize a swarm"),
    "join": CommandEntry(f"{_W}.member:join", "Join a swarm as a worker or manager"),
    "join-token": CommandEntry(f"{_W}.keys:join_token", "Show and rotate join tokens"),
    "leave": CommandEntry(f"{_W}.member:leave", "Leave the swarm"),
    "unlock": CommandEntry(f"{_W}.keys:unlock", "Unlock a locked manager"),
    "rotate-key": CommandEntry(f"{_W}.keys:rotate_key", "Rotate the key that encrypts the cluster's secrets"),
    "unlock-key": CommandEntry(f"{_W}.keys:unlock_key", "Show and rotate the unlock key"),
    "update": CommandEntry(f"{_W}.member:update", "Update the swarm"),
}

_CBS = "cli.commands.cluster.backup_schedule"
CLUSTER_BACKUP_SCHEDULE = {
    "set": CommandEntry(f"{_CBS}:set_schedule", "Back up the cluster's state and images to a target at an interval"),
    "show": CommandEntry(f"{_CBS}:show", "Show the schedule and the outcome of the last backup"),
    "run": CommandEntry(f"{_CBS}:run", "Take a backup now"),
    "rm": CommandEntry(f"{_CBS}:rm", "Remove the schedule; backups are kept"),
}

CLUSTER_API = {
    "enable": CommandEntry("cli.commands.cluster.api:enable", "Serve the TCP API for users on all managers"),
    "disable": CommandEntry("cli.commands.cluster.api:disable", "Stop serving the TCP API"),
}

_CD = "cli.commands.cluster.dashboard"
CLUSTER_DASHBOARD = {
    "enable": CommandEntry(f"{_CD}:enable", "Serve the dashboard at a public hostname"),
    "disable": CommandEntry(f"{_CD}:disable", "Stop serving the dashboard at its hostname"),
    "status": CommandEntry(f"{_CD}:status", "Show the dashboard's URL, certificate and problems"),
    "replace-key": CommandEntry(f"{_CD}:replace_key", "Replace the key of the dashboard's certificate"),
}

CLUSTER = {
    "create": CommandEntry("cli.commands.cluster.hosts:create", "Install Shoal on servers over SSH and form a cluster"),
    "add": CommandEntry(
        "cli.commands.cluster.hosts:add", "Install Shoal on servers over SSH and add them to the cluster"
    ),
    "connect": CommandEntry(
        "cli.commands.cluster.connect:connect", "Create a context for an existing cluster over SSH"
    ),
    "remove": CommandEntry("cli.commands.cluster.remove:remove", "Drain servers and remove them from the cluster"),
    "take-over": CommandEntry(
        "cli.commands.cluster.take_over:take_over", "Make the survivor of two servers a working cluster"
    ),
    "api": CommandEntry(CLUSTER_API, "Manage the TCP API"),
    "dashboard": CommandEntry(CLUSTER_DASHBOARD, "Manage the dashboard's domain"),
    "backup": CommandEntry("cli.commands.cluster.backup:backup", "Back up the cluster's state and keys to a file"),
    "backup-schedule": CommandEntry(
        _with_aliases(CLUSTER_BACKUP_SCHEDULE, remove="rm"), "Manage scheduled backups of the cluster"
    ),
    "recover": CommandEntry(
        "cli.commands.cluster.recover:recover",
        "Recover a lost cluster's state, images and volumes from a backup target",
    ),
    "restore": CommandEntry(
        "cli.commands.cluster.backup:restore", "Restore only the cluster's state, from a `cluster backup` file"
    ),
    "upgrade": CommandEntry("cli.commands.cluster.upgrade:upgrade", "Upgrade the nodes over SSH, one at a time"),
    "verify": CommandEntry("cli.commands.cluster.verify:verify", "Verify a backup and show its contents"),
    "migrate": CommandEntry(
        "cli.commands.cluster.migrate:migrate", "Migrate the cluster's state to etcd, or back to the managers"
    ),
}

_REG = "cli.commands.registry"
REGISTRY = {
    "credentials": CommandEntry(f"{_REG}.accounts:accounts", "List the cluster's registry credentials"),
    "df": CommandEntry(f"{_REG}.space:df", "Show the registry's disk usage on each node"),
    "gc": CommandEntry(f"{_REG}.space:gc", "Remove unreferenced blobs"),
    "login": CommandEntry(
        f"{_REG}.accounts:login", "Store registry credentials that all nodes use to pull service images"
    ),
    "logout": CommandEntry(f"{_REG}.accounts:logout", "Remove the cluster's credentials for a registry"),
    "ls": CommandEntry(f"{_REG}.content:ls", "List repositories"),
    "rm": CommandEntry(f"{_REG}.content:rm", "Remove tags and manifests"),
    "tags": CommandEntry(f"{_REG}.content:tags", "List the tags of a repository"),
    "update": CommandEntry(f"{_REG}.space:update", "Set the registry's replication factor"),
}

STACK_WEBHOOK = {
    "create": CommandEntry(f"{_STACK}.webhook:create", "Create a webhook, so that a push deploys immediately"),
    "rm": CommandEntry(f"{_STACK}.webhook:rm", "Remove a stack's webhook"),
    "rotate": CommandEntry(f"{_STACK}.webhook:rotate", "Replace the secret of a stack's webhook"),
    "show": CommandEntry(f"{_STACK}.webhook:show", "Show the URL and the last call of a stack's webhook"),
}

STACK = {
    "builds": CommandEntry(f"{_STACK}.history:builds", "List the builds of a followed repository", ""),
    "cancel": CommandEntry(f"{_STACK}.cancel:cancel", "Cancel the build of a followed repository's commit"),
    "config": CommandEntry(f"{_STACK}.deploy:config", "Show a compose file after merging and interpolation"),
    "deploy": CommandEntry(f"{_STACK}.deploy:deploy", "Deploy a stack from a compose file, or update it"),
    "diff": CommandEntry(f"{_STACK}.revisions:diff", "Compare two revisions of a stack"),
    "follow": CommandEntry(f"{_STACK}.follow:follow", "Continuously deploy a stack from a git repository (GitOps)"),
    "history": CommandEntry(f"{_STACK}.history:history", "List the deploys of a stack, or show a build log"),
    "logs": CommandEntry(f"{_STACK}.logs:logs", "Show the logs of all services of a stack"),
    "ls": CommandEntry(f"{_STACK}.manage:ls", "List stacks"),
    "ps": CommandEntry(f"{_STACK}.manage:ps", "List the tasks of a stack"),
    "rm": CommandEntry(f"{_STACK}.manage:rm", "Remove stacks"),
    "rollback": CommandEntry(f"{_STACK}.revisions:rollback", "Roll back a stack to an earlier revision"),
    "services": CommandEntry(f"{_STACK}.manage:services", "List the services of a stack"),
    "strict": CommandEntry(f"{_STACK}.strict:strict", "Choose whether a stack's deploys stop to prevent harm"),
    "sync": CommandEntry(f"{_STACK}.sync:sync", "Deploy the latest commit of a followed repository now"),
    "webhook": CommandEntry(_with_aliases(STACK_WEBHOOK, remove="rm"), "Manage the webhook of a followed stack"),
}

_COMPOSE = "cli.commands.compose"
COMPOSE = {
    "attach": CommandEntry(f"{_COMPOSE}.containers:attach", "Attach the terminal to a running task of a service"),
    "build": CommandEntry(f"{_COMPOSE}.images:build", "Build the images of services"),
    "commit": CommandEntry(f"{_COMPOSE}.snapshots:commit", "Create an image from a service's container"),
    "config": CommandEntry(f"{_COMPOSE}.config:config", "Show the project after merging and interpolation"),
    "cp": CommandEntry(f"{_COMPOSE}.cp:cp", "Copy files between a service and the local filesystem"),
    "create": CommandEntry(f"{_COMPOSE}.create:create", "Deploy services without starting them"),
    "down": CommandEntry(f"{_STACK}.down:down", "Stop and remove what `shoal up` deployed"),
    "events": CommandEntry(f"{_COMPOSE}.events:events", "Stream the events of the services' containers"),
    "exec": CommandEntry(f"{_COMPOSE}.containers:execute", "Run a command in a running task of a service"),
    "export": CommandEntry(f"{_COMPOSE}.snapshots:export", "Export a service's filesystem as a tar archive"),
    "images": CommandEntry(f"{_COMPOSE}.info:images", "List the images of the services' containers"),
    "kill": CommandEntry(f"{_COMPOSE}.lifecycle:kill", "Kill services, or send them a signal"),
    "logs": CommandEntry(f"{_COMPOSE}.services:logs", "Show the logs of services"),
    "ls": CommandEntry(f"{_COMPOSE}.info:ls", "List the deployed projects"),
    "pause": CommandEntry(f"{_COMPOSE}.lifecycle:pause", "Pause the containers of services"),
    "port": CommandEntry(f"{_COMPOSE}.info:port", "Print the published address of a service's port"),
    "ps": CommandEntry(f"{_COMPOSE}.ps:ps", "List the containers of services on all nodes"),
    "pull": CommandEntry(f"{_COMPOSE}.images:pull", "Download the images of services"),
    "push": CommandEntry(f"{_COMPOSE}.push:push", "Publish the built images of services"),
    "restart": CommandEntry(f"{_COMPOSE}.services:restart", "Restart services"),
    "rm": CommandEntry(f"{_COMPOSE}.lifecycle:rm", "Remove stopped services"),
    "run": CommandEntry(f"{_COMPOSE}.run:run", "Run a one-off command with a service's configuration"),
    "scale": CommandEntry(f"{_COMPOSE}.lifecycle:scale", "Set the number of replicas of services"),
    "start": CommandEntry(f"{_COMPOSE}.services:start", "Start stopped services"),
    "stats": CommandEntry(f"{_COMPOSE}.info:stats", "Show the resource usage of the services' containers"),
    "stop": CommandEntry(f"{_COMPOSE}.services:stop", "Stop services without removing them"),
    "top": CommandEntry(f"{_COMPOSE}.info:top", "Show the processes of services"),
    "unpause": CommandEntry(f"{_COMPOSE}.lifecycle:unpause", "Resume the paused containers of services"),
    "up": CommandEntry(f"{_STACK}.up:up", "Build and deploy a compose project, and follow its logs"),
    "version": CommandEntry(f"{_COMPOSE}.group:version", "Show the version of Docker Compose that Shoal reports"),
    "volumes": CommandEntry(f"{_COMPOSE}.volumes:volumes", "List the volumes of deployed services on all nodes"),
    "wait": CommandEntry(f"{_COMPOSE}.lifecycle:wait", "Wait for services to exit"),
    "watch": CommandEntry(f"{_STACK}.watch:watch", "Watch files and sync changes to running tasks"),
}

CONTEXT = {
    "create": CommandEntry(f"{_CTX}:create", "Create a context"),
    "import": CommandEntry(f"{_CTX}:import_", "Import a context from a user's context file"),
    "inspect": CommandEntry(f"{_CTX}:inspect", "Show details of contexts"),
    "ls": CommandEntry(f"{_CTX}:ls", "List contexts"),
    "rm": CommandEntry(f"{_CTX}:rm", "Remove contexts"),
    "show": CommandEntry(f"{_CTX}:show", "Print the name of the current context"),
    "update": CommandEntry(f"{_CTX}:update", "Update a context"),
    "use": CommandEntry(f"{_CTX}:use", "Set the current context"),
}

_USER = "cli.commands.user"
USER = {
    "create": CommandEntry(f"{_USER}:create", "Create a user, with a context or a token"),
    "inspect": CommandEntry(f"{_USER}:inspect", "Show details of users"),
    "ls": CommandEntry(f"{_USER}:ls", "List users"),
    "renew": CommandEntry(f"{_USER}:renew", "Issue a new context or token for a user and revoke the old one"),
    "rm": CommandEntry(f"{_USER}:rm", "Remove users"),
    "tokens": CommandEntry(f"{_USER}:tokens", "List, add and revoke a user's credentials"),
    "update": CommandEntry(f"{_USER}:update", "Change a user's role or stacks"),
}

_NOTIFY = "cli.commands.notify"
_PREVIEW = "cli.commands.preview"
PREVIEW = {
    "create": CommandEntry(f"{_PREVIEW}:create", "Create a group of previews, or change its settings"),
    "ls": CommandEntry(f"{_PREVIEW}:ls", "List previews with their URLs, commits and expiry"),
    "rm": CommandEntry(f"{_PREVIEW}:rm", "Remove previews with all their data, or an empty group"),
}
ENV = {
    "apply": CommandEntry(f"{_STACK}.env:apply", "Update the running services with the stored variables"),
    "import": CommandEntry(f"{_STACK}.env:import_file", "Store the variables of an env file"),
    "ls": CommandEntry(f"{_STACK}.env:ls", "List the stored variables of a stack"),
    "set": CommandEntry(f"{_STACK}.env:set_variables", "Store variables for a stack"),
    "unset": CommandEntry(f"{_STACK}.env:unset", "Remove stored variables"),
}
NOTIFY = {
    "add": CommandEntry(f"{_NOTIFY}:add", "Add a webhook, chat or email notification receiver"),
    "ls": CommandEntry(f"{_NOTIFY}:ls", "List notification receivers and their delivery status"),
    "rm": CommandEntry(f"{_NOTIFY}:rm", "Remove notification receivers"),
    "test": CommandEntry(f"{_NOTIFY}:test", "Send a test notification and show the server's response"),
}


WEB = {
    "ls": CommandEntry("cli.commands.web:ls", "List routes with their services and status"),
    "requests": CommandEntry("cli.commands.web_requests:requests", "List the latest slow and failed requests"),
    "hostnames": CommandEntry(
        "cli.commands.web_hostnames:hostnames", "List the hostnames from a service's hostnames_from"
    ),
    "trust": CommandEntry("cli.commands.trust:trust", "Make local browsers trust the certificates for *.localhost"),
    "renew": CommandEntry("cli.commands.web:renew", "Renew a hostname's certificate now"),
    "update": CommandEntry("cli.commands.web:update", "Configure the certificate authority and trusted proxies"),
}


def _top_level_entries(
    table: dict[str, CommandEntry], names: str, section: str = "Commands"
) -> dict[str, CommandEntry]:
    return {name: table[name].in_section(section) for name in names.split()}


ROOT = {
    "up": COMPOSE["up"].in_section(COMMON),
    "plan": CommandEntry(f"{_STACK}.up:plan", "Show what `shoal up` would change", COMMON),
    "status": CommandEntry(f"{_STACK}.status:status", "Show whether the project or the cluster works", COMMON),
    "logs": CONTAINER["logs"].in_section(COMMON),
    "rollback": STACK["rollback"].in_section(COMMON),
    "down": COMPOSE["down"].in_section(COMMON),
    "watch": COMPOSE["watch"].in_section(COMMON),
    "run": CONTAINER["run"].in_section(COMMON),
    "exec": CONTAINER["exec"].in_section(COMMON),
    "ps": CONTAINER["ls"].in_section(COMMON),
    "build": IMAGE["build"].in_section(COMMON),
    "pull": IMAGE["pull"].in_section(COMMON),
    "push": IMAGE["push"].in_section(COMMON),
    "images": IMAGE["ls"].in_section(COMMON),
    "login": CommandEntry(
        "cli.commands.login:login", "Log in to a registry, or to a cluster with single sign-on", COMMON
    ),
    "logout": CommandEntry("cli.commands.login:logout", "Log out from a registry", COMMON),
    "search": CommandEntry(f"{_I}.remote:search", "Search a registry for images"),
    "version": CommandEntry(f"{_S}.version:version", "Show client and daemon version information", COMMON),
    "info": SYSTEM["info"].in_section(COMMON),
    "doctor": CommandEntry(f"{_S}.doctor:doctor", "Diagnose and repair problems in the cluster and its nodes", COMMON),
    "dashboard": CommandEntry("cli.commands.dashboard:dashboard", "Open the web dashboard", COMMON),
    "builder": CommandEntry(BUILDER, "Manage the image builder", MANAGEMENT),
    "compose": CommandEntry(
        COMPOSE, "Manage a project with the commands of Docker Compose", MANAGEMENT, f"{_COMPOSE}.group:options"
    ),
    "container": CommandEntry(
        _with_aliases(CONTAINER, list="ls", ps="ls", remove="rm"), "Manage containers", MANAGEMENT
    ),
    "context": CommandEntry(_with_aliases(CONTEXT, list="ls", remove="rm"), "Manage contexts", MANAGEMENT),
    "image": CommandEntry(_with_aliases(IMAGE, list="ls", remove="rm"), "Manage images", MANAGEMENT),
    "network": CommandEntry(_with_aliases(NETWORK, list="ls", remove="rm"), "Manage networks", MANAGEMENT),
    "system": CommandEntry(SYSTEM, "Manage the daemon", MANAGEMENT),
    "volume": CommandEntry(_with_aliases(VOLUME, verify="check", list="ls", remove="rm"), "Manage volumes", MANAGEMENT),
    "cluster": CommandEntry(
        _with_aliases(CLUSTER, rm="remove", check="verify"), "Create, extend, back up and restore the cluster", SWARM
    ),
    "config": CommandEntry(_with_aliases(CONFIG, list="ls", remove="rm"), "Manage configs", SWARM),
    "env": CommandEntry(
        _with_aliases(ENV, list="ls", rm="unset"), "Manage the stored variables of a stack", MANAGEMENT
    ),
    "node": CommandEntry(_with_aliases(NODE, list="ls", remove="rm"), "Manage nodes", SWARM),
    "notify": CommandEntry(
        _with_aliases(NOTIFY, create="add", list="ls", remove="rm"),
        "Manage notifications about failures and recoveries",
        SWARM,
    ),
    "preview": CommandEntry(_with_aliases(PREVIEW, list="ls", remove="rm"), "Manage preview environments", SWARM),
    "registry": CommandEntry(
        _with_aliases(REGISTRY, list="ls", remove="rm"),
        "Manage the built-in registry and credentials for external registries",
        SWARM,
    ),
    "secret": CommandEntry(_with_aliases(SECRET, list="ls", remove="rm"), "Manage secrets", SWARM),
    "service": CommandEntry(_with_aliases(SERVICE, list="ls", remove="rm"), "Manage services", SWARM),
    "stack": CommandEntry(
        _with_aliases(STACK, list="ls", remove="rm", up="deploy", down="rm"),
        "Manage stacks, their history and deploys from Git",
        SWARM,
    ),
    "swarm": CommandEntry(SWARM_TABLE, "Manage the swarm", SWARM),
    "user": CommandEntry(
        _with_aliases(USER, add="create", list="ls", remove="rm"), "Manage users and remote access", SWARM
    ),
    "web": CommandEntry(_with_aliases(WEB, list="ls"), "Manage HTTP routes and certificates", SWARM),
    **_top_level_entries(CONTAINER, "attach commit cp create diff export kill pause port rename restart rm start"),
    **_top_level_entries(CONTAINER, "stats stop top unpause update wait"),
    **_top_level_entries(IMAGE, "history import load save tag"),
    "rmi": IMAGE["rm"],
    "events": SYSTEM["events"],
    "inspect": CommandEntry(f"{_S}.inspect:inspect", "Show details of any object"),
    "port-forward": CommandEntry(
        "cli.commands.port_forward:port_forward", "Forward local ports to a service or container"
    ),
    "who-uses": CommandEntry(f"{_S}.uses:who_uses", "Show what uses a secret, config, network, volume, image or port"),
    "completion": CommandEntry("cli.commands.completion:completion", "Generate a shell completion script"),
    "help": CommandEntry("cli.commands.help:show_help", "Show the help of a command, or list all commands"),
}

# The sections of `shoal --help`, in the order in which a new user needs them.
FIRST_COMMANDS = {
    "Run a compose project": ("up", "status", "logs", "exec", "env", "plan", "rollback", "down", "compose"),
    "Move it to servers": ("cluster", "context", "node"),
    "Keep it running": ("stack", "web", "volume", "doctor", "dashboard"),
}
