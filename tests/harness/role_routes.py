"""States which API routes each restricted role is meant to have, independently of the route policy and the pages generated from it.

A route that matches no pattern is for admins only. Each `*` stands for one parameter of the route.
"""

import re

_CLUSTER = "/shoal/v1/cluster"
_STACK = f"{_CLUSTER}/stacks/*"

_PING = ["(GET|HEAD) /_ping"]
_METRICS = ["GET /metrics"]
_READ_STACKS = [
    "GET /(info|version|dashboard/session)",
    "GET /(services|tasks|networks|secrets|configs|nodes)(/*)?",
    "GET /networks/",
    "GET /(services|tasks)/*/logs",
    "GET /containers/(json|*/(json|logs|stats|top))",
    "POST /containers/*/wait",
    "GET /shoal/v1/(containers|web/authority)",
    f"GET {_CLUSTER}/(dashboard|logs|pins|previews|preview-groups(/*)?|references|stacks|status|undeployed-variables|volumes|watch)",
    f"GET {_CLUSTER}/(usage(/history)?|web(/check|/history|/ready|/requests)?)",
    f"GET {_CLUSTER}/services/*/hostnames",
    f"GET {_STACK}(/builds|/logs|/strict|/variables)?",
]
_READ_NODES = [
    "GET /(events|plugins|system/df|volumes(/*)?)",
    "GET /containers/*/(changes|*/json)",
    "GET /images/(json|search|*/(attestations|history|json))",
    "GET /shoal/v1/registry/(tags|usage)",
    f"GET {_CLUSTER}/(nodes/*/absence|old-builds)",
    "POST /shoal/v1/checkup",
]
_CHANGE_STACKS = [
    "POST /(services|networks|secrets|configs)/create",
    "POST /(services|secrets|configs)/*/update",
    "DELETE /(services|networks|secrets|configs)/*",
    f"POST {_CLUSTER}/services/(plan-start|start|stop|*/(approve|hostnames/refresh|maintenance|plan|run|start|stop|synced))",
    f"(GET|POST) {_CLUSTER}/services/*/upgrade",
    f"POST {_CLUSTER}/services/*/rebuild",
    f"(POST|DELETE) {_CLUSTER}/(stacks|previews)/*",
    f"DELETE {_STACK}/services",
    f"GET {_STACK}/(builds/*|images|paths|platforms|variables/values)",
    f"POST {_STACK}/(builds/*/cancel|down(/plan)?|images|rollback|run|selection|strict|sync|variables(/apply|/import)?)",
    "POST /shoal/v1/stacks/*/files/(check|combine)",
    "POST /dashboard/project",
]
_ENTER_CONTAINERS = [
    "(GET|HEAD|PUT) /containers/*/archive",
    "POST /containers/*/(archive/remove|attach|claim|exec|kill|pause|port-forward|resize|restart|start|stop|unpause)",
    "GET /(containers/*/attach/ws|dashboard/exec/*|exec/*/json)",
    "POST /exec/*/(resize|start)",
]
_BUILD_IMAGES = [
    "POST /(auth|build|images/*/(push|tag))",
    "GET /distribution/*/json",
    "POST /shoal/v1/(build/agent|content/(build|files|missing|recover))",
]
_PATTERNS_BY_ROLE = {
    "metrics": [*_PING, *_METRICS],
    "view": [*_PING, *_METRICS, *_READ_STACKS, *_READ_NODES],
    "deploy": [*_PING, *_READ_STACKS, *_CHANGE_STACKS, *_ENTER_CONTAINERS, *_BUILD_IMAGES],
}


def is_meant_for_role(route: str, role: str) -> bool:
    """`route` is a method and a path with parameters, such as `GET /services/{id}`."""
    return any(re.fullmatch(pattern.replace("*", r"{\w+}"), route) for pattern in _PATTERNS_BY_ROLE[role])
