"""Checks that one error lists a project's conflicts with a preview's rules, and that its override file deploys."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from common.auth.caller import Caller
from common.composefile.contents import read_secrets_and_configs
from common.composefile.load import load_compose
from common.composefile.normalize import normalize_project
from common.model import Cluster, Node, Service
from common.web.service_routes import explicit_web_routes, own_traefik_labels
from manager.store.base import PutObject
from tests.harness.api_requests import STACKS, deploy_request, forwarded_headers
from tests.harness.preview_admission import (
    PREVIEW_PATH,
    TOKEN,
    change_group,
    extract_override,
    find_service,
    set_up_shop,
)
from tests.unit.manager.api.api import NODE, Api

ROUTER = "traefik.http.routers.web"
SETTINGS = """
ports: ["8080:80", "127.0.0.1:53:53/udp"]
container_name: shop
privileged: true
post_start: [{command: id, privileged: true}]
cap_add: [NET_ADMIN, CHOWN]
devices: [/dev/fuse]
gpus: all
security_opt: ["seccomp=unconfined"]
pid: host
ipc: host
uts: host
cgroup: host
userns_mode: host
runtime: runc
annotations: {a: b}
device_cgroup_rules: ["c 1:3 mr"]
cpu_rt_period: 1000, cpu_rt_runtime: 100
oom_kill_disable: true
oom_score_adj: -500
logging: {driver: syslog}
network_mode: host, ports: ["80:80"]
network_mode: "container:shop-db-1"
volumes_from: ["container:shop-db-1"]
volumes: ["/srv/data:/data"], pre_start: [{command: id}]
volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
mem_limit: 2g, memswap_limit: 2g, mem_reservation: 1g, cpus: 4
memswap_limit: -1
cpu_quota: 400000, cpu_period: 100000, cpu_shares: 4096
deploy: {resources: {limits: {memory: 1g, cpus: 2}, reservations: {memory: 1g, cpus: 2}}}
deploy: {resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: gpu, value: 1}}]}}}
deploy: {mode: global}
deploy: {mode: global-job}
deploy: {replicas: 21}
deploy: {x-autoscale: {max: 21, cpu: 50}}
x-shoal: {web: 41.preview.internal}
x-shoal: {web: [shop.internal, "*.shop.internal", api.a.internal, api.b.internal]}
x-shoal: {web: {address: shop.internal, redirect_from: [www.shop.internal], forward_auth: "http://sso.internal"}}
deploy: {labels: {shoal.web: "Shop.internal:80", shoal.web.redirect_from: www.shop.internal}}
"""
OBJECTS = [
    ("volumes: ['data:/data']", "volumes: {data: {name: shop_data}}"),
    ("volumes: ['data:/data']", "volumes: {data: {name: shop-pr-41_data}}"),
    ("volumes: ['data:/data']", "volumes: {data: {external: true}}"),
    ("volumes: ['data:/data']", "volumes: {data: {driver_opts: {type: none, o: bind, device: /srv}}}"),
    ("networks: [a], container_name: shop", "networks: {a: {name: shop_front}}"),
    ("networks: [shop_front]", "networks: {shop_front: {external: true}}"),
    ("networks: [bridge]", "networks: {bridge: {external: true}}"),
    ("networks: {a: {ipv4_address: 10.9.0.5}}", "networks: {a: {ipam: {config: [{subnet: 10.9.0.0/24}]}}}"),
    ("networks: [a]", "networks: {a: {labels: [shoal.shared=]}}"),
    ("secrets: [key]", "secrets: {key: {external: true, name: shop_key}}"),
    ("configs: [conf]", "configs: {conf: {content: conf, name: shop_conf}}"),
    ("x-shoal: {web: {address: shop.internal, certificate: key}}", "secrets: {key: {external: true}}"),
]


@pytest.fixture(autouse=True)
async def shop(manager: Api) -> None:
    await set_up_shop(manager)


def load_request(directory: Path, number: int, *texts: str) -> dict[str, Any]:
    paths = [directory / f"{index}.yaml" for index in range(len(texts))]
    for path, text in zip(paths, texts, strict=True):
        path.write_text(text)
    env = {"SHOAL_PREVIEW_HOST": f"{number}.preview.internal", "PREVIEW_SECRET_KEY": "test"}
    compose = load_compose([*map(str, paths)], env, compose_mode=True, name=f"shop-pr-{number}")
    files = read_secrets_and_configs(compose)
    contents = {f"{section}_{key}": data for section in files for key, data in files[section].items()}
    return deploy_request({**normalize_project(compose)}, **contents)


def web_project(settings: str, objects: str = "") -> str:
    return f"services: {{web: {{image: busybox, {settings}}}}}\n{objects}"


async def resolve(manager: Api, directory: Path, text: str) -> str:
    """Return the error, after deploying two previews with its override file. Admins and tokens get the same error."""
    request = load_request(directory, 42, text) | {"Images": {"web": {"Error": "not built"}}}
    status, message = await manager.expect_error("POST", PREVIEW_PATH, request, forwarded_headers(Caller("root")))
    assert status == 403, message
    planned = await manager.expect_error("POST", f"{PREVIEW_PATH}?dry-run=1", request, forwarded_headers(TOKEN))
    assert planned == (status, message)
    assert "not resolved" not in message

    for number in (42, 43):
        request = load_request(directory, number, text, extract_override(message))
        await manager.post(f"{STACKS}/shop-pr-{number}", request, forwarded_headers(TOKEN))
    return message


def list_open_routes(manager: Api) -> set[str]:
    services = manager.store.view().find(Service, "stack", "shop-pr-43")
    routes = (route for service in services for route in explicit_web_routes(service.spec))
    return {f"{route.host_path}:{route.port}" for route in routes if not route.maintenance}


@pytest.mark.parametrize(("settings", "objects"), [*((line, "") for line in SETTINGS.strip().splitlines()), *OBJECTS])
async def test_override_resolves_the_conflict(manager: Api, tmp_path: Path, settings: str, objects: str) -> None:
    await resolve(manager, tmp_path, web_project(settings, objects))


@pytest.mark.parametrize("form", ["{}", "[{}]"])
async def test_override_replaces_a_password_with_that_of_the_group(manager: Api, tmp_path: Path, form: str) -> None:
    account = "team:$2y$05$" + "a" * 53
    await manager.post("/secrets/create", {"Name": "reviewers", "Data": account.encode()})
    await change_group(manager, BasicAuthSecret="reviewers")
    escaped = account.replace("$", "$$")
    route = form.format(f"{{address: '$SHOAL_PREVIEW_HOST:80', basic_auth_users: ['{escaped}']}}")
    assert "own password" in await resolve(manager, tmp_path, web_project(f"x-shoal: {{web: {route}}}"))


async def test_tls_passthrough_is_rejected(manager: Api, tmp_path: Path) -> None:
    text = web_project("x-shoal: {web: {address: '$SHOAL_PREVIEW_HOST:443', tls: passthrough}}")
    _, message = await manager.expect_error("POST", PREVIEW_PATH, load_request(tmp_path, 42, text))
    assert "TLS passthrough" in message


async def test_one_error_covers_all_services_and_objects(manager: Api, tmp_path: Path) -> None:
    text = """
services:
  web: {image: busybox, ports: ["8080:80"], secrets: [key]}
  db: {image: busybox, ports: ["5432:5432"], container_name: postgres}
networks: {default: {name: shop_default}}
secrets: {key: {external: true}}
"""
    message = await resolve(manager, tmp_path, text)
    for conflict in ("port 8080", "port 5432", "secret key", "name postgres", "networks.default"):
        assert conflict in message
    assert message.endswith(
        "shoal env set -p shop-pr COMPOSE_FILE=compose.yaml:compose.preview.yaml PREVIEW_SECRET_KEY=VALUE"
    )
    assert list_open_routes(manager) == {"43.preview.internal:80"}
    assert "postgres" in find_service(manager, "shop-pr-43_db").spec.task_template.networks[0].aliases


@pytest.mark.parametrize(
    "labels",
    [
        ["traefik.http.routers.${COMPOSE_PROJECT_NAME}-web.rule=Host(`shop.internal`)"],
        [f"{ROUTER}.rule=PathPrefix(`/`)"],
        [f"{ROUTER}.rule=Host(`shop.internal`)", f"{ROUTER}.middlewares=office@docker"],
        [
            f"{ROUTER}.rule=Host(`shop.internal`)",
            f"{ROUTER}.middlewares=sso",
            "traefik.http.middlewares.sso.forwardauth.address=http://sso.internal",
        ],
    ],
)
async def test_override_moves_traefik_routers(manager: Api, tmp_path: Path, labels: list[str]) -> None:
    await resolve(manager, tmp_path, web_project(f"ports: ['81:8000'], labels: {labels}"))
    assert list_open_routes(manager) == {"43.preview.internal:8000"}


async def test_override_keeps_names_on_a_listed_network_within_the_preview(manager: Api, tmp_path: Path) -> None:
    await change_group(manager, Networks=["shop_front"])
    settings = "hostname: db, container_name: api, networks: {a: {aliases: [cache]}}"
    message = await resolve(manager, tmp_path, web_project(settings, "networks: {a: {name: shop_front}}"))
    assert "hostname db" in message
    [attachment] = find_service(manager).spec.task_template.networks
    assert (attachment.aliases, sorted(attachment.stack_aliases)) == ([], ["api", "cache", "db"])


async def test_user_text_stays_text_and_credentials_are_not_printed(manager: Api, tmp_path: Path) -> None:
    route = (
        """{address: shop.internal, headers: {A: "$${B}: !reset #'", C: "1e3"}, request_headers: {Token: hunter2}}"""
    )
    mounts = r'[{type: bind, source: /etc/a, target: "/a\nservices: 1"}]'
    message = await resolve(manager, tmp_path, web_project(f"x-shoal: {{web: [{route}]}}, volumes: {mounts}"))
    assert find_service(manager).spec.web[0].headers == {"A": "${B}: !reset #'", "C": "1e3"}
    assert "hunter2" not in message


async def test_conflict_without_a_fix_is_marked(manager: Api, tmp_path: Path) -> None:
    request = load_request(tmp_path, 42, "services: {web: {image: '127.0.0.1:5000/shop-web', privileged: true}}")
    _, message = await manager.expect_error("POST", PREVIEW_PATH, request)
    assert "belongs to stack shop [not resolved by the file below]" in message


@pytest.mark.parametrize("ports", ["'127.0.0.1:81:8000'", "'2222:22', '81:8000', '9229:9229'"])
async def test_override_adds_a_route_if_no_port_has_an_automatic_one(manager: Api, tmp_path: Path, ports: str) -> None:
    message = await resolve(manager, tmp_path, web_project(f"ports: [{ports}]"))
    assert list_open_routes(manager) == {"43.preview.internal:8000"}
    assert "makes its port 8000 public" in message
    assert "deploy without -f" in message  # which outranks COMPOSE_FILE


@pytest.mark.parametrize("settings", ["labels: LABELS", "deploy: {labels: LABELS}"])
@pytest.mark.parametrize("is_migrating", [False, True])
async def test_preview_is_hidden_from_the_traefik_of_production(
    manager: Api, tmp_path: Path, settings: str, is_migrating: bool
) -> None:
    if is_migrating:
        traefik = {"image": "busybox", "ports": ["80:80"]}
        await manager.post(f"{STACKS}/edge", deploy_request({"services": {"traefik": traefik}}))
    (cluster,) = manager.store.view().all(Cluster)
    await manager.store.commit([PutObject(replace(cluster, web=replace(cluster.web, traefik=is_migrating)))])
    labels = [
        "traefik.enable=true",
        f"{ROUTER}.rule=Host(`shop.internal`) && PathPrefix(`/api`)",
        "traefik.http.services.web.loadbalancer.server.port=8000",
    ]
    await resolve(manager, tmp_path, web_project(settings.replace("LABELS", str(labels))))
    assert own_traefik_labels(find_service(manager).spec)["traefik.enable"] == "false"
    assert list_open_routes(manager) == {"43.preview.internal/api:8000"}


async def test_route_of_a_preview_leaves_port_80_to_production(manager: Api, tmp_path: Path) -> None:
    await resolve(manager, tmp_path, web_project("ports: ['80:80']"))
    proxy = {"image": "busybox", "ports": ["80:80"]}
    await manager.post(f"{STACKS}/edge", deploy_request({"services": {"proxy": proxy}}))


async def test_proxy_that_only_previews_need_is_no_problem_of_the_cluster(manager: Api, tmp_path: Path) -> None:
    await resolve(manager, tmp_path, web_project("ports: ['80:80']"))
    await manager.call("DELETE", f"{STACKS}/shop")
    node = manager.store.view().get(Node, NODE)
    description = replace(node.description, proxy_error="port 80 is taken")
    await manager.store.commit(
        [PutObject(replace(node, description=description, status=replace(node.status, state="ready")))]
    )
    assert "port 80 is taken" not in str((await manager.get("/shoal/v1/cluster/status"))["Problems"])

    blog = {"image": "busybox", "x-shoal": {"web": "blog.internal:80"}}
    await manager.post(f"{STACKS}/blog", deploy_request({"services": {"web": blog}}))
    assert "port 80 is taken" in str((await manager.get("/shoal/v1/cluster/status"))["Problems"])
