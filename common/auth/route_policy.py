"""Lists every Engine API endpoint with the roles that may call it and its routing flags.

Admins can call everything, and unlisted endpoints are admin-only. Access to individual objects is checked separately for the
deploy role, by managers (manager/validation/confinement.py) and nodes (worker/api/access/deploy_access.py and deploy_images.py).
docs/internals/endpoints.md is generated from this table. The flags are:

    tunnel    manager nodes forward it to other nodes, for task containers and service volumes (worker/api/tunnel)
    enters    it gives the caller all of the container's privileges
    duplex    both sides stream concurrently until both have closed
    lists     the response lists containers, which are filtered for the deploy role
    managers  nodes forward it unchanged, like every path with the same first segment (their route /{cluster_path})
"""

from __future__ import annotations

from collections.abc import Mapping

from common.auth.caller import ADMIN, DEPLOY, METRICS, VIEW, Caller
from common.auth.route_labels import describe_endpoint
from common.errors import Forbidden

TUNNEL, ENTERS, DUPLEX, LISTS, MANAGERS = ROUTE_FLAGS = ("tunnel", "enters", "duplex", "lists", "managers")
RESTRICTED_ROLES = (DEPLOY, VIEW, METRICS)
_TABLE = """
GET    /_ping                                        deploy view metrics
HEAD   /_ping                                        deploy view metrics
POST   /auth                                         deploy
GET    /distribution/{name}/json                     deploy
GET    /events                                              view
GET    /info                                         deploy view
GET    /metrics                                             view metrics
GET    /system/df                                           view
GET    /version                                      deploy view
*      /{cluster_path}                               deploy view

POST   /commit
POST   /containers/create
GET    /containers/json                              deploy view         tunnel lists
POST   /containers/prune
DELETE /containers/{id}
GET    /containers/{id}/archive                      deploy              tunnel enters
HEAD   /containers/{id}/archive                      deploy              tunnel enters
PUT    /containers/{id}/archive                      deploy              tunnel enters
POST   /containers/{id}/archive/remove               deploy              tunnel enters
POST   /containers/{id}/attach                       deploy              tunnel enters duplex
GET    /containers/{id}/attach/ws                    deploy              tunnel enters duplex
GET    /containers/{id}/changes                             view
GET    /containers/{id}/checkpoints
POST   /containers/{id}/checkpoints
DELETE /containers/{id}/checkpoints/{name}
POST   /containers/{id}/claim                        deploy              tunnel enters
POST   /containers/{id}/exec                         deploy              tunnel enters
GET    /containers/{id}/export
GET    /containers/{id}/json                         deploy view         tunnel
POST   /containers/{id}/kill                         deploy              tunnel
GET    /containers/{id}/logs                         deploy view         tunnel
POST   /containers/{id}/pause                        deploy              tunnel
POST   /containers/{id}/port-forward                 deploy              tunnel enters duplex
POST   /containers/{id}/rename
POST   /containers/{id}/resize                       deploy              tunnel
POST   /containers/{id}/restart                      deploy              tunnel
POST   /containers/{id}/start                        deploy              tunnel
GET    /containers/{id}/stats                        deploy view         tunnel
POST   /containers/{id}/stop                         deploy              tunnel
GET    /containers/{id}/top                          deploy view         tunnel
POST   /containers/{id}/unpause                      deploy              tunnel
POST   /containers/{id}/update
POST   /containers/{id}/wait                         deploy view         tunnel
DELETE /containers/{id}/{alias}
GET    /containers/{id}/{alias}/json                        view

GET    /exec/{id}/json                               deploy              tunnel
POST   /exec/{id}/resize                             deploy              tunnel
POST   /exec/{id}/start                              deploy              tunnel enters duplex

POST   /images/create
GET    /images/get
GET    /images/json                                         view
POST   /images/load
POST   /images/prune
GET    /images/search                                       view
DELETE /images/{name}
GET    /images/{name}/attestations                          view
GET    /images/{name}/get
GET    /images/{name}/history                               view
GET    /images/{name}/json                                  view
POST   /images/{name}/push                           deploy
POST   /images/{name}/tag                            deploy

POST   /build                                        deploy
POST   /build/cancel
POST   /build/prune
POST   /grpc
POST   /session

GET    /networks                                     deploy view
GET    /networks/                                    deploy view
POST   /networks/create                              deploy
POST   /networks/prune
DELETE /networks/{id}                                deploy
GET    /networks/{id}                                deploy view
POST   /networks/{id}/connect
POST   /networks/{id}/disconnect

GET    /volumes                                             view
POST   /volumes/create
POST   /volumes/prune
DELETE /volumes/{name}
GET    /volumes/{name}                                      view
PUT    /volumes/{name}

GET    /plugins                                             view
POST   /plugins/create
GET    /plugins/privileges
POST   /plugins/pull
DELETE /plugins/{name}
POST   /plugins/{name}/disable
POST   /plugins/{name}/enable
GET    /plugins/{name}/json
POST   /plugins/{name}/push
POST   /plugins/{name}/set
POST   /plugins/{name}/upgrade

GET    /swarm                                                            managers
GET    /shoal/v1/store-certificates
POST   /shoal/v1/store-certificates
POST   /swarm/init
POST   /swarm/join
POST   /swarm/leave
POST   /swarm/unlock
GET    /swarm/unlockkey                                                  managers
POST   /swarm/update                                                     managers

GET    /nodes                                        deploy view         managers
DELETE /nodes/{id}                                                       managers
GET    /nodes/{id}                                   deploy view         managers
POST   /nodes/{id}/update                                                managers

GET    /services                                     deploy view         managers
POST   /services/create                              deploy              managers
DELETE /services/{id}                                deploy              managers
GET    /services/{id}                                deploy view         managers
GET    /services/{id}/logs                           deploy view         managers
POST   /services/{id}/update                         deploy              managers

GET    /tasks                                        deploy view         managers
GET    /tasks/{id}                                   deploy view         managers
GET    /tasks/{id}/logs                              deploy view         managers

GET    /secrets                                      deploy view         managers
POST   /secrets/create                               deploy              managers
DELETE /secrets/{id}                                 deploy              managers
GET    /secrets/{id}                                 deploy view         managers
POST   /secrets/{id}/update                          deploy              managers

GET    /configs                                      deploy view         managers
POST   /configs/create                               deploy              managers
DELETE /configs/{id}                                 deploy              managers
GET    /configs/{id}                                 deploy view         managers
POST   /configs/{id}/update                          deploy              managers

GET    /shoal/v1/cluster/accounts                                        managers
POST   /shoal/v1/cluster/accounts                                        managers
DELETE /shoal/v1/cluster/accounts/{name}                                 managers
GET    /shoal/v1/cluster/audit                                           managers
DELETE /shoal/v1/cluster/dashboard                                       managers
GET    /shoal/v1/cluster/dashboard                   deploy view         managers
POST   /shoal/v1/cluster/dashboard                                       managers
POST   /shoal/v1/cluster/dashboard/replace-key                           managers
GET    /shoal/v1/cluster/encryption                                      managers
POST   /shoal/v1/cluster/encryption                                      managers
GET    /shoal/v1/cluster/image-check                                     managers
POST   /shoal/v1/cluster/image-check                                     managers
GET    /shoal/v1/cluster/balance                                         managers
POST   /shoal/v1/cluster/balance                                         managers
GET    /shoal/v1/cluster/backup                                          managers
DELETE /shoal/v1/cluster/backup/schedule                                 managers
GET    /shoal/v1/cluster/backup/schedule                                 managers
POST   /shoal/v1/cluster/backup/schedule                                 managers
POST   /shoal/v1/cluster/backup/schedule/run                             managers
POST   /shoal/v1/cluster/backup/schedule/update                          managers
POST   /shoal/v1/cluster/backup/save
DELETE /shoal/v1/cluster/imports/{name}                                  managers
GET    /shoal/v1/cluster/imports/{name}                                  managers
POST   /shoal/v1/cluster/migrate                                         managers
GET    /shoal/v1/cluster/references                  deploy view         managers
POST   /shoal/v1/cluster/recover
POST   /shoal/v1/cluster/restore
DELETE /shoal/v1/cluster/restores/{id}                                   managers
GET    /shoal/v1/cluster/restores/{id}                                   managers
GET    /shoal/v1/cluster/node-data/{id}                                  managers
GET    /shoal/v1/cluster/nodes/{id}/absence                 view
DELETE /shoal/v1/cluster/old-builds                                      managers
GET    /shoal/v1/cluster/old-builds                         view         managers
GET    /shoal/v1/cluster/pins                        deploy view         managers
POST   /shoal/v1/cluster/pins                                            managers
POST   /shoal/v1/cluster/pins/{name}                                     managers
GET    /shoal/v1/cluster/preview-groups              deploy view         managers
DELETE /shoal/v1/cluster/preview-groups/{name}                           managers
GET    /shoal/v1/cluster/preview-groups/{name}       deploy view         managers
POST   /shoal/v1/cluster/preview-groups/{name}                           managers
GET    /shoal/v1/cluster/previews                    deploy view         managers
DELETE /shoal/v1/cluster/previews/{name}             deploy              managers
POST   /shoal/v1/cluster/previews/{name}             deploy              managers
GET    /shoal/v1/cluster/receivers                                       managers
POST   /shoal/v1/cluster/receivers                                       managers
DELETE /shoal/v1/cluster/receivers/{name}                                managers
GET    /shoal/v1/cluster/receivers/{name}                                managers
POST   /shoal/v1/cluster/receivers/{name}/test                           managers
POST   /shoal/v1/cluster/services/plan-start         deploy              managers
POST   /shoal/v1/cluster/services/start              deploy              managers
POST   /shoal/v1/cluster/services/stop               deploy              managers
POST   /shoal/v1/cluster/services/{id}/approve       deploy              managers
GET    /shoal/v1/cluster/services/{id}/hostnames     deploy view         managers
POST   /shoal/v1/cluster/services/{id}/hostnames/refresh deploy          managers
POST   /shoal/v1/cluster/services/{id}/maintenance   deploy              managers
POST   /shoal/v1/cluster/services/{id}/synced        deploy              managers
POST   /shoal/v1/cluster/services/{id}/rebuild       deploy              managers
GET    /shoal/v1/cluster/services/{id}/upgrade       deploy              managers
POST   /shoal/v1/cluster/services/{id}/upgrade       deploy              managers
POST   /shoal/v1/cluster/services/{id}/run           deploy              managers
POST   /shoal/v1/cluster/services/{id}/start         deploy              managers
POST   /shoal/v1/cluster/services/{id}/stop          deploy              managers
POST   /shoal/v1/cluster/services/{id}/plan          deploy              managers
GET    /shoal/v1/cluster/stacks                      deploy view         managers
DELETE /shoal/v1/cluster/stacks/{name}               deploy              managers
GET    /shoal/v1/cluster/stacks/{name}               deploy view         managers
POST   /shoal/v1/cluster/stacks/{name}               deploy
GET    /shoal/v1/cluster/stacks/{name}/builds        deploy view         managers
GET    /shoal/v1/cluster/stacks/{name}/builds/{id}   deploy              managers
POST   /shoal/v1/cluster/stacks/{name}/builds/{id}/cancel deploy          managers
GET    /shoal/v1/cluster/stacks/{name}/review                            managers
POST   /shoal/v1/cluster/stacks/{name}/review/approve                    managers
POST   /shoal/v1/cluster/stacks/{name}/selection     deploy              managers
POST   /shoal/v1/cluster/stacks/{name}/sync          deploy              managers
POST   /shoal/v1/cluster/stacks/{name}/down          deploy              managers
POST   /shoal/v1/cluster/stacks/{name}/down/plan     deploy              managers
DELETE /shoal/v1/cluster/stacks/{name}/follow                            managers
POST   /shoal/v1/cluster/stacks/{name}/follow                            managers
POST   /shoal/v1/cluster/stacks/{name}/follow/name                       managers
POST   /shoal/v1/cluster/stacks/{name}/follow/connect                    managers
POST   /shoal/v1/cluster/stacks/{name}/follow/settings                   managers
DELETE /shoal/v1/cluster/stacks/{name}/follow/webhook                    managers
GET    /shoal/v1/cluster/stacks/{name}/follow/webhook                    managers
POST   /shoal/v1/cluster/stacks/{name}/follow/webhook                    managers
POST   /shoal/v1/cluster/stacks/{name}/follow/webhook/rotate             managers
GET    /shoal/v1/cluster/stacks/{name}/images        deploy              managers
POST   /shoal/v1/cluster/stacks/{name}/images        deploy              managers
GET    /shoal/v1/cluster/stacks/{name}/logs          deploy view         managers
GET    /shoal/v1/cluster/logs                        deploy view         managers
GET    /shoal/v1/cluster/stacks/{name}/paths         deploy              managers
GET    /shoal/v1/cluster/stacks/{name}/platforms     deploy              managers
POST   /shoal/v1/cluster/stacks/{name}/rollback      deploy              managers
POST   /shoal/v1/cluster/stacks/{name}/run           deploy
DELETE /shoal/v1/cluster/stacks/{name}/services      deploy              managers
GET    /shoal/v1/cluster/stacks/{name}/strict        deploy view         managers
POST   /shoal/v1/cluster/stacks/{name}/strict        deploy              managers
GET    /shoal/v1/cluster/stacks/{name}/variables     deploy view         managers
POST   /shoal/v1/cluster/stacks/{name}/variables     deploy              managers
POST   /shoal/v1/cluster/stacks/{name}/variables/apply  deploy           managers
POST   /shoal/v1/cluster/stacks/{name}/variables/import deploy           managers
GET    /shoal/v1/cluster/stacks/{name}/variables/values deploy           managers
GET    /shoal/v1/cluster/store                                           managers
GET    /shoal/v1/cluster/undeployed-variables        deploy view         managers
GET    /shoal/v1/cluster/usage                       deploy view
GET    /shoal/v1/cluster/usage/history               deploy view         managers
GET    /shoal/v1/cluster/web                         deploy view         managers
GET    /shoal/v1/cluster/web/check                   deploy view         managers
GET    /shoal/v1/cluster/web/history                 deploy view         managers
GET    /shoal/v1/cluster/web/ready                   deploy view         managers
GET    /shoal/v1/cluster/web/requests                deploy view         managers
POST   /shoal/v1/cluster/web/renew                                       managers
GET    /shoal/v1/cluster/web/settings                                    managers
POST   /shoal/v1/cluster/web/settings                                    managers
GET    /shoal/v1/cluster/users                                           managers
POST   /shoal/v1/cluster/users                                           managers
DELETE /shoal/v1/cluster/users/{name}                                    managers
GET    /shoal/v1/cluster/users/{name}                                    managers
POST   /shoal/v1/cluster/users/{name}/renew                              managers
GET    /shoal/v1/cluster/users/{name}/tokens                             managers
POST   /shoal/v1/cluster/users/{name}/tokens                             managers
DELETE /shoal/v1/cluster/users/{name}/tokens/{id}                        managers
POST   /shoal/v1/cluster/users/{name}/update                             managers
GET    /shoal/v1/cluster/volumes                     deploy view
POST   /shoal/v1/cluster/volumes                                         managers
POST   /shoal/v1/cluster/volumes/create
DELETE /shoal/v1/cluster/volumes/{name}
POST   /shoal/v1/cluster/volumes/{name}/ack                              managers
POST   /shoal/v1/cluster/volumes/{name}/choose                           managers
POST   /shoal/v1/cluster/volumes/{name}/move                             managers
POST   /shoal/v1/cluster/volumes/{name}/revert                           managers
POST   /shoal/v1/cluster/volumes/{name}/salvage                          managers
GET    /shoal/v1/cluster/status                      deploy view         managers
GET    /shoal/v1/cluster/watch                       deploy view         managers

GET    /shoal/v1/address                                                 tunnel
GET    /shoal/v1/cluster/api
POST   /shoal/v1/cluster/api
POST   /shoal/v1/build/agent                         deploy
POST   /shoal/v1/content/build                       deploy
POST   /shoal/v1/content/files                       deploy
POST   /shoal/v1/content/missing                     deploy
POST   /shoal/v1/content/recover                     deploy
POST   /shoal/v1/checkup                                    view
GET    /shoal/v1/containers                          deploy view         lists
POST   /shoal/v1/doctor
GET    /shoal/v1/directories                                             tunnel
GET    /shoal/v1/directories/nodes
GET    /shoal/v1/file-stamp
GET    /shoal/v1/image-presence                                          tunnel
POST   /shoal/v1/images/prune
POST   /shoal/v1/imports/advance
POST   /shoal/v1/imports/advance-local                                   tunnel
GET    /shoal/v1/imports/env-files
GET    /shoal/v1/imports/env-files-local                                 tunnel
GET    /shoal/v1/imports/project                                         tunnel
GET    /shoal/v1/imports/projects                                        tunnel
GET    /shoal/v1/node-data
POST   /shoal/v1/registry/collect
POST   /shoal/v1/registry/configure
DELETE /shoal/v1/registry/manifests
GET    /shoal/v1/registry/tags                              view
GET    /shoal/v1/registry/usage                             view
POST   /shoal/v1/repair
POST   /shoal/v1/repository
POST   /shoal/v1/repository/deploy
POST   /shoal/v1/stacks/{name}/files/check           deploy
POST   /shoal/v1/stacks/{name}/files/combine         deploy
POST   /shoal/v1/tag-lookup
GET    /shoal/v1/usage                                                   tunnel
GET    /shoal/v1/usage/volumes                                           tunnel
POST   /shoal/v1/volumes/backup                                          tunnel
POST   /shoal/v1/volumes/check                                           tunnel
POST   /shoal/v1/volumes/check-files                                     tunnel
GET    /shoal/v1/volumes/download
POST   /shoal/v1/volumes/download                                        tunnel
POST   /shoal/v1/volumes/files                                           tunnel
POST   /shoal/v1/volumes/restore                                         tunnel
POST   /shoal/v1/volumes/restore/in-place
POST   /shoal/v1/volumes/restore/plan                                    tunnel
POST   /shoal/v1/volumes/snapshots                                       tunnel
GET    /shoal/v1/volumes/targets
POST   /shoal/v1/volumes/targets
POST   /shoal/v1/volumes/targets/credentials
POST   /shoal/v1/volumes/targets/key
POST   /shoal/v1/volumes/targets/update
DELETE /shoal/v1/volumes/targets/{name}
GET    /shoal/v1/web/authority                       deploy view

GET    /dashboard/exec/{id}                          deploy              tunnel enters duplex
POST   /dashboard/project                            deploy
GET    /dashboard/session                            deploy view
"""
ROUTE_POLICY: Mapping[str, frozenset[str]] = {
    f"{method} {path}": frozenset(words)
    for method, path, *words in (line.split() for line in _TABLE.splitlines() if line)
}


def allowed_api_routes(role: str) -> list[str]:
    """Return the endpoints that a role may call, or ["*"] for all. The dashboard offers only these."""
    return ["*"] if role == ADMIN else [route for route, policy in ROUTE_POLICY.items() if role in policy]


def has_route_flag(route: str, flag: str) -> bool:
    return flag in ROUTE_POLICY.get(route, ())


def check_route_access(caller: Caller, method: str, path: str) -> None:
    """Raise Forbidden if the caller's role may not call the endpoint. `path` is the route pattern without the API version."""
    if caller.role == ADMIN:
        return
    candidates = (f"{verb} {path}" for verb in (method, "GET" if method == "HEAD" else method, "*"))
    policy = next((ROUTE_POLICY[route] for route in candidates if route in ROUTE_POLICY), frozenset())
    if caller.role not in policy:
        roles = [role for role in RESTRICTED_ROLES if role in policy]
        raise Forbidden(
            f"user {caller.name} (role {caller.role}) is not allowed to {describe_endpoint(method, path)}: requires "
            f"the {' or '.join([*roles, ADMIN])} role"
        )
