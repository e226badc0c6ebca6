"""Describes API endpoints in words, such as "remove services", for permission errors."""

from __future__ import annotations

_PREFIXES = ("/shoal/v1/cluster", "/shoal/v1", "/dashboard")
_VERBS_BY_METHOD = {"GET": "view", "HEAD": "view", "DELETE": "remove", "POST": "change", "PUT": "change"}
_LABELS_BY_PREFIX = {  # for paths that do not describe themselves
    "/{cluster_path}": "use the cluster",
    "/address": "view the node address",
    "/api": "manage remote access",
    "/audit": "view the audit log",
    "/auth": "log in to registries",
    "/backup": "back up the cluster",
    "/build": "build images",
    "/checkup": "check the nodes",
    "/commit": "commit containers",
    "/dashboard": "manage the dashboard's domain",
    "/distribution": "inspect images in registries",
    "/directories": "inspect the node's files",
    "/doctor": "repair the nodes",
    "/file-stamp": "inspect the node's files",
    "/grpc": "build images",
    "/image-presence": "look up the node's images",
    "/images/create": "pull and import images",
    "/metrics": "view metrics",
    "/migrate": "migrate the cluster state",
    "/node-data": "view which data a node holds",
    "/preview-groups": "manage preview groups",
    "/project": "plan stacks",
    "/recover": "recover the cluster",
    "/imports": "import Docker Compose projects",
    "/repair": "repair the nodes",
    "/repository": "deploy from repositories",
    "/restores": "restore volumes",
    "/restore": "restore the cluster",
    "/session": "build images",
    "/stacks/{name}/builds/{id}/cancel": "cancel builds",
    "/stacks/{name}/builds/": "view build logs",
    "/stacks/{name}/files": "send project files",
    "/stacks/{name}/follow/connect": "configure stacks to follow repositories",
    "/stacks/{name}/follow/name": "configure stacks to follow repositories",
    "/stacks/{name}/follow/settings": "configure stacks to follow repositories",
    "/stacks/{name}/follow/webhook": "manage the webhooks of stacks",
    "/stacks/{name}/images": "build images",
    "/stacks/{name}/paths": "view how project paths are deployed",
    "/stacks/{name}/platforms": "build images",
    "/stacks/{name}/review": "review and approve the changes of deploy users",
    "/stacks/{name}/run": "run one-off commands",
    "/stacks/{name}/selection": "deploy, start or stop stacks",
    "/stacks/{name}/variables/values": "read the values of variables",
    "/stacks/{name}/variables": "manage variables",
    "/store": "inspect the cluster store",
    "/swarm/unlockkey": "view the unlock key",
    "/system/df": "view disk usage",
    "/undeployed-variables": "list variables",
    "/volumes/backup": "back up volumes",
    "/volumes/check-files": "compare project files with volumes",
    "/volumes/check": "check volume backups",
    "/volumes/download": "download files from backups",
    "/volumes/files": "list the files in backups",
    "/volumes/restore": "restore volumes",
    "/volumes/snapshots": "list volume backups",
    "/volumes/targets": "manage backup targets",
    "/watch": "watch cluster changes",
    "/web/check": "check web routes",
}
_LABELS_BY_SEGMENT = {  # for final segments that are not a suitable verb
    "absence": "check whether nodes can be stopped",
    "archive": "copy files to or from containers",
    "attach": "attach to containers",
    "attestations": "view image attestations",
    "checkpoints": "manage container checkpoints",
    "claim": "run one-off commands",
    "collect": "clean up the registry",
    "connect": "connect containers to networks",
    "disconnect": "disconnect containers from networks",
    "down": "remove stacks",
    "exec": "run commands in containers",
    "export": "export containers",
    "follow": "configure stacks to follow repositories",
    "get": "export images",
    "manifests": "remove images from the registry",
    "port-forward": "forward ports to containers",
    "rollback": "roll back stacks",
    "search": "search for images",
    "top": "list container processes",
    "wait": "wait for containers",
    "ws": "attach to containers",
}


def describe_endpoint(method: str, path: str) -> str:
    """Describe what an endpoint does. `path` is a route pattern such as `/services/{id}/update`."""
    if path == "/dashboard/session":  # unlike BuildKit's /session
        return "open the dashboard"
    prefix = next((each for each in _PREFIXES if path.startswith(each)), "")
    path = path.removeprefix(prefix)
    for start, description in _LABELS_BY_PREFIX.items():
        if path.startswith(start):
            return description
    kind, *rest = [word for word in path.split("/") if word and not word.startswith("{")]
    last = rest[-1] if rest else ""
    if label := _LABELS_BY_SEGMENT.get(last) or _LABELS_BY_SEGMENT.get(kind):
        return label
    if last in ("", "json"):
        return f"{_VERBS_BY_METHOD.get(method, 'use')} {_with_article(kind)}"
    return f"view {last} of {_with_article(kind)}" if method == "GET" else f"{last} {_with_article(kind)}"


def _with_article(kind: str) -> str:
    return f"the {kind}" if kind in ("swarm", "registry") else kind
