"""Defines each role's access to each kind of object. docs/reference/roles.md shows this table, and tests verify it.

Admins can change everything. The columns are the deploy role for its own stacks, the deploy role for other stacks, the view role
and the metrics role. They are followed by the path prefixes for that kind (/v2 is the cluster's registry). The access levels are:

    change  read, create, update and remove
    use     read as part of services, and reference in them
    build   build, tag and push
    see     read, with potentially secret values redacted
    shared  read and use if an admin has shared it with all stacks, otherwise no access
    -       no access; the API responds as if the object did not exist
"""

from __future__ import annotations

from typing import NamedTuple

CHANGE, USE, BUILD, SEE, SHARED, NO_ACCESS = ACCESS_LEVELS = ("change", "use", "build", "see", "shared", "-")
_TABLE = """
services                      change  -       see  -    /services /shoal/v1/cluster/services /shoal/v1/cluster/usage
tasks                         see     -       see  -    /tasks
containers of tasks           change  -       see  -    /containers /shoal/v1/containers
commands in containers        change  -       -    -    /exec /dashboard/exec
networks                      change  shared  see  -    /networks
secrets                       change  shared  see  -    /secrets
configs                       change  shared  see  -    /configs
volumes                       use     -       see  -    /volumes
backups of volumes            -       -       -    -    /shoal/v1/volumes /shoal/v1/cluster/restores
imports from Docker Compose   -       -       -    -    /shoal/v1/imports /shoal/v1/cluster/imports
placement of volumes          see     -       see  -    /shoal/v1/cluster/volumes
pins of tasks                 see     -       see  -    /shoal/v1/cluster/pins
stacks and their revisions    change  -       see  -    /shoal/v1/cluster/stacks /shoal/v1/stacks /shoal/v1/cluster/logs /dashboard/project
variables of stacks           change  -       see  -    /shoal/v1/cluster/stacks/{name}/variables /shoal/v1/cluster/undeployed-variables
previews                      change  -       see  -    /shoal/v1/cluster/previews
preview groups                see     -       see  -    /shoal/v1/cluster/preview-groups
references to resources       see     -       see  -    /shoal/v1/cluster/references
cluster changes and status    see     -       see  -    /shoal/v1/cluster/watch /shoal/v1/cluster/status
registry repositories         change  -       see  -    /v2 /distribution /shoal/v1/registry /shoal/v1/cluster/old-builds
web routes, certificates      see     -       see  -    /shoal/v1/cluster/web /shoal/v1/web
nodes                         see     see     see  -    /nodes /info
session and versions          see     see     see  see  /_ping /version /auth /dashboard/session
metrics                       -       -       see  see  /metrics
events and state of a node    -       -       see  -    /events /system /shoal/v1/checkup /shoal/v1/cluster/nodes
images on nodes, and builds   build   -       see  -    /images /build /shoal/v1/build /shoal/v1/content /shoal/v1/images
BuildKit, commits, Git sync   -       -       -    -    /commit /grpc /session /shoal/v1/repository
plugins                       -       -       see  -    /plugins
the swarm                     -       -       -    -    /swarm /shoal/v1/store-certificates
audit log and cluster backup  -       -       -    -    /shoal/v1/cluster/audit /shoal/v1/cluster/backup
cluster state                 -       -       -    -    /shoal/v1/cluster/migrate /shoal/v1/cluster/restore /shoal/v1/cluster/store
disaster recovery             -       -       -    -    /shoal/v1/cluster/recover
node administration           -       -       -    -    /shoal/v1/address /shoal/v1/file-stamp /shoal/v1/usage
repairs of nodes              -       -       -    -    /shoal/v1/doctor /shoal/v1/repair
directory lookups on nodes    -       -       -    -    /shoal/v1/directories
image lookups between nodes   -       -       -    -    /shoal/v1/image-presence
data held by a node           -       -       -    -    /shoal/v1/cluster/node-data /shoal/v1/node-data
users                         -       -       -    -    /shoal/v1/cluster/users
remote access                 -       -       -    -    /shoal/v1/cluster/api
the dashboard's domain        see     see     see  -    /shoal/v1/cluster/dashboard
data path encryption          -       -       -    -    /shoal/v1/cluster/encryption
task rebalancing              -       -       -    -    /shoal/v1/cluster/balance
checks for outdated images    -       -       -    -    /shoal/v1/cluster/image-check /shoal/v1/tag-lookup
registry credentials          -       -       -    -    /shoal/v1/cluster/accounts
notification receivers        -       -       -    -    /shoal/v1/cluster/receivers
"""


class KindPermissions(NamedTuple):
    name: str
    own: str
    others: str
    view: str
    metrics: str
    paths: tuple[str, ...]


def _parse_row(line: str) -> KindPermissions:
    columns, _, paths = line.partition(" /")
    *name, own, others, view, metrics = columns.split()
    return KindPermissions(" ".join(name), own, others, view, metrics, tuple(f"/{paths}".split()))


KIND_PERMISSIONS = tuple(_parse_row(line) for line in _TABLE.splitlines() if line)
