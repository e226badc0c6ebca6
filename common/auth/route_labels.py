"""Describes API endpoints in words, such as "remove services", for permission errors."""

from __future__ import annotations

_PREFIXES = ("/shoal/v1/cluster", "/shoal/v1", "/dashboard")
_VERBS_BY_METHOD = {"GET": "see", "HEAD": "see", "DELETE": "remove", "POST": "change", "PUT": "change"}
_LABELS_BY_PREFIX = {  # for paths that do not describe themselves
    "/{cluster_path}": "use the cluster",
    "/address": "see the address",
    "/audit": "see who did what",
    "/auth": "log in to registries",
    "/backup": "back up the cluster",
    "/build": "build images",
    "/checkup": "check the nodes",
    "/commit": "make images of containers",
    "/distribution": "look images up in registries",
    "/doctor": "repair the nodes",
    "/forget": "prepare the cluster for an older version",
    "/grpc": "build images",
    "/images/create": "pull and import images",
    "/metrics": "see metrics",
    "/migrate": "move the cluster's state",
    "/project": "plan stacks",
    "/repository": "deploy from repositories",
    "/restore": "restore the cluster",
    "/session": "build images",
    "/store": "see where the cluster's state is",
    "/swarm/unlockkey": "see the unlock key",
    "/system/df": "see the disk's usage",
    "/volumes/backup": "back up volumes",
    "/volumes/check": "check backups of volumes",
    "/volumes/restore": "restore volumes",
    "/volumes/snapshots": "see backups of volumes",
    "/volumes/targets": "see and change places for backups",
    "/watch": "follow the cluster",
}
_LABELS_BY_SEGMENT = {  # for final segments that are not a suitable verb
    "absence": "see whether nodes may stop",
    "archive": "copy files of containers",
    "attach": "attach to containers",
    "attestations": "see attestations of images",
    "checkpoints": "use checkpoints of containers",
    "collect": "clean up the registry",
    "connect": "connect containers to networks",
    "disconnect": "disconnect containers from networks",
    "exec": "run commands in containers",
    "export": "export containers",
    "follow": "let stacks follow repositories",
    "get": "export images",
    "manifests": "remove images from the registry",
    "rollback": "roll back stacks",
    "search": "search for images",
    "top": "see processes of containers",
    "wait": "wait for containers",
    "ws": "attach to containers",
}


def describe_endpoint(method: str, path: str) -> str:
    """Describe what an endpoint does. `path` is a route pattern such as `/services/{id}/update`."""
    for prefix in _PREFIXES:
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
    return f"see {last} of {_with_article(kind)}" if method == "GET" else f"{last} {_with_article(kind)}"


def _with_article(kind: str) -> str:
    return f"the {kind}" if kind in ("swarm", "registry") else kind
