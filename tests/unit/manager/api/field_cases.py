"""Generates one valid service spec for each field of a service, route and volume, from the fields' declarations.

A field gets a generic value for its type. If validation rejects that value, add one to `VALUES`, and add the settings that the
field depends on to `CONTEXTS`.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

import msgspec
from msgspec import inspect

from common.compose.names import STACK_LABEL
from common.model import ServiceSpec, VolumePlacementSpec, WebRoute
from common.model.policy import DeclaredField, Mask, Rule, Setter, declared_fields
from common.specs.volume_labels import PLACEMENT_LABELS

Json = dict[str, Any]
FieldPath = tuple[DeclaredField, ...]
SECRET = "hunter2"  # part of every masked value
SECOND, MIB = 10**9, 1 << 20
HOST = "web.shop.internal"
BASE_SPEC = {
    "Name": "shop_web",
    "Labels": {STACK_LABEL: "shop"},
    "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": "shop_net"}]},
}


def container(**fields: Any) -> Json:
    return {"TaskTemplate": {"ContainerSpec": fields}}


def mount(**fields: Any) -> Json:
    return container(Mounts=[{"Type": "volume", "Source": "shop_data", "Target": "/data", **fields}])


def port(**fields: Any) -> Json:
    return {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080, **fields}]}}


def generic_resource(**fields: Any) -> Json:
    return {"TaskTemplate": {"Resources": {"Reservations": {"GenericResources": [fields]}}}}


# The keys of both tables match any run of consecutive field names in a path. Secrets and configs have their name as ID.
CONTEXTS: dict[str, Json] = {
    "secrets": container(Secrets=[{"SecretID": "shop_key", "SecretName": "shop_key", "File": {"Name": "key"}}]),
    "configs": container(Configs=[{"ConfigID": "shop_page", "ConfigName": "shop_page", "File": {"Name": "page"}}]),
    "mounts": mount(),
    "bind_options": mount(Type="bind", Source="/srv", ReadOnly=True),
    "tmpfs_options": mount(Type="tmpfs", Source=""),
    "image_options": mount(Type="image", Source="busybox"),
    "ulimits": container(Ulimits=[{"Name": "nofile", "Hard": 10}]),
    "post_start": container(PostStart=[{"Command": ["true"]}]),
    "pre_stop": container(PreStop=[{"Command": ["true"]}]),
    "blkio_weight_device": container(BlkioWeightDevice=[{"Path": "/dev/a", "Weight": 10}]),
    "blkio_device_read_bps": container(BlkioDeviceReadBps=[{"Path": "/dev/a"}]),
    "blkio_device_write_bps": container(BlkioDeviceWriteBps=[{"Path": "/dev/a"}]),
    "blkio_device_read_iops": container(BlkioDeviceReadIOps=[{"Path": "/dev/a"}]),
    "blkio_device_write_iops": container(BlkioDeviceWriteIOps=[{"Path": "/dev/a"}]),
    "swap_bytes": {"TaskTemplate": {"Resources": {"Limits": {"MemoryBytes": 8 * MIB}}}},
    "named": generic_resource(NamedResourceSpec={"Kind": "gpu"}),
    "discrete": generic_resource(DiscreteResourceSpec={"Kind": "gpu", "Value": 1}),
    "pinned": {"TaskTemplate": {"Placement": {"Pinned": {"NodeID": "node0"}}}},
    "log_driver": {"TaskTemplate": {"LogDriver": {"Name": "json-file"}}},
    "global_": {"Mode": {"Global": {}}},
    "global_job": {"Mode": {"GlobalJob": {}}},
    "replicated_job": {"Mode": {"ReplicatedJob": {}}},
    "ports": port(),
    "host_ip": port(PublishMode="host"),
    "health_port": port(Policy="local"),
    "depends_on": {"DependsOn": [{"Service": "db"}]},
    "web": {"Web": [{"Host": HOST, "Path": "/app"}]},
    "web.user_header": {"Web": [{"Accounts": "shop_key"}]},
    "canary": {"Canary": {"Tasks": 1}},
    "autoscale": {"Autoscale": {"Max": 5, "URL": "http://localhost/queue", "PerTask": 1}},
    "autoscale.min": {"Mode": {"Replicated": {"Replicas": 2}}},
    "autoscale.memory": {"TaskTemplate": {"Resources": {"Limits": {"MemoryBytes": 8 * MIB}}}},
    "schedule": {"Mode": {"ReplicatedJob": {}}, "Schedule": {"Cron": "0 3 1 1 *"}},
}
VALUES: dict[str, Any] = {
    "spec.name": "shop_web",
    "container_name": "shop_main",
    "secret_id": "shop_key",
    "secret_name": "shop_key",
    "config_id": "shop_page",
    "config_name": "shop_page",
    "uid": "2",
    "gid": "2",
    "dir": "/app",
    "working_dir": "/app",
    "seccomp.mode": "unconfined",
    "app_armor.mode": "disabled",
    "selinux_context": {"Disable": True},
    "mounts.type": "volume",
    "mounts.source": "shop_other",
    "mounts.target": "/other",
    "consistency": "cached",
    "propagation": "rslave",
    "tmpfs_options.options": [["noexec"]],
    "stop_signal": "SIGINT",
    "on_change": "SIGHUP",
    "on_unhealthy": "continue",
    "healthcheck": SECOND,
    "healthcheck.test": ["CMD", "true"],
    "hosts": ["10.0.0.1 db"],
    "nameservers": ["10.0.0.1"],
    "isolation": "default",
    "sysctls": {"net.core.somaxconn": "2"},
    "capability_add": ["CAP_CHOWN"],
    "capability_drop": ["CAP_CHOWN"],
    "ulimits.name": "nproc",
    "devices": [{"PathOnHost": "/dev/a", "PathInContainer": "/dev/a"}],
    "device_cgroup_rules": ["c 1:3 r"],
    "device_requests": [{"Count": 1, "Capabilities": [["gpu"]]}],
    "security_opt": ["seccomp=unconfined"],
    **dict.fromkeys(("ipc_mode", "pid_mode", "userns_mode", "uts_mode", "cgroupns_mode"), "host"),
    **dict.fromkeys(("cpu_period", "cpu_quota"), 50_000),
    **dict.fromkeys(("blkio_weight", "blkio_weight_device.weight"), 100),
    "cpuset_cpus": "0",
    "path": "/other",
    "pull_policy": "always",
    "nano_cpus": SECOND,
    "memory_bytes": 8 * MIB,
    "restart_policy.condition": "on-failure",
    "constraints": ["node.role==manager"],
    "networks.target": "shop_other",
    "ipv4_address": "10.9.0.9",
    "ipv6_address": "fd00:9::9",
    "mac_address": "02:00:00:00:00:09",
    "log_driver.name": "local",
    "log_driver.options": {"tag": SECRET},
    "failure_action": "continue",
    "order": "start-first",
    "max_failure_ratio": 0.5,
    "endpoint_spec.mode": "dnsrr",
    "ports.protocol": "udp",
    "publish_mode": "host",
    "host_ip": "127.0.0.1",
    "ports.policy": "local",
    "proxy_protocol": "v2",
    "depends_on.condition": "healthy",
    "web.host": "other.shop.internal",
    "web.tls": "both",
    "web.protocol": "h2c",
    "web.timeout": SECOND,
    "certificate": "shop_key",
    "basic_auth_secret": "shop_key",
    "errors": {"503": "shop_page"},
    "redirect": "https://shop.example/",
    "redirect_from": ["www.shop.internal"],
    "users": [f"ann:{{SHA}}{SECRET}"],
    "allow": ["10.0.0.0/8"],
    "deny": ["10.0.0.0/8"],
    "client_ca": "shop_key",
    "cors_origins": ["https://app.example"],
    "web.rate": "2/s",
    "cron": "0 4 1 1 *",
    "timezone": "UTC",
    "overlap": "forbid",
}
MASKED_VALUES: dict[Mask, Any] = {
    Mask.URL_QUERY: f"http://localhost/check?token={SECRET}",
    Mask.LABELS: {"api_token": SECRET, "traefik.http.middlewares.auth.basicauth.users": f"ann:{SECRET}"},
}
ROUTE_LABELS = {  # field → (label, value), for one field with each kind of policy
    "host": ("shoal.web", "other.shop.internal"),
    "port": ("shoal.web.port", "2"),
    "redirect_from": ("shoal.web.redirect_from", "www.shop.internal"),
    "compress": ("shoal.web.compress", "true"),
    "request_headers": ("shoal.web.request-headers.Authorization", SECRET),
    "users": ("shoal.web.basic_auth_users", VALUES["users"][0]),
    "login": ("shoal.web.forward_auth", MASKED_VALUES[Mask.URL_QUERY]),
}
VOLUME_LABEL_VALUES = {"copies": "1", "every": "9s", "failover_after": "90s", "pause": "off", "reprovision": "on"}
# Fields that validation rejects for every role: a change that sets the field, and part of the error in lowercase.
UNSUPPORTED_CASES: dict[str, tuple[Json, str]] = {
    "task_template.runtime": ({"TaskTemplate": {"Runtime": "other"}}, "unknown runtime"),
    "credential_spec": (container(Privileges={"CredentialSpec": {"File": "spec"}}), "credential"),
    "plugin_spec": ({"TaskTemplate": {"PluginSpec": {"Name": "plugin"}}}, "plugin"),
    "network_attachment_spec": ({"TaskTemplate": {"NetworkAttachmentSpec": {"ContainerID": "id"}}}, "attachment"),
    "local_networks": (container(LocalNetworks=[{"Target": "shared"}]), "development node"),
    "network_mode": (container(NetworkMode="container:db"), "development node"),
    "volumes_from": (container(VolumesFrom=["service:shop_db"]), "development node"),
    "cluster_options": (mount(ClusterOptions={}), "cluster"),
    "configs.runtime": (
        container(Configs=[{"ConfigID": "shop_page", "ConfigName": "shop_page", "Runtime": {}}]),
        "runtime",
    ),
}
# Fields that managers derive: a deploy user's attempt to set the field, and the value that is stored instead.
DERIVED_CASES: dict[str, tuple[Json, Any]] = {
    "networks": ({"Networks": [{"Target": "host"}]}, []),
    "confined": ({"Confined": False}, True),
    "from_commit": ({"FromCommit": True}, False),
    "hostname_scope": ({"TaskTemplate": {"Networks": [{"Target": "shop_net", "HostnameScope": "network"}]}}, ""),
    "traefik": ({"Traefik": True}, False),
    "traefik_middlewares": ({"TraefikMiddlewares": {"traefik.http.middlewares.zip.compress": "true"}}, {}),
    "middleware_sources": ({"MiddlewareSources": {"zip": ["blog"]}}, {}),
    "middleware_roles": ({"MiddlewareRoles": {"zip": "admin"}}, {}),
}


class FieldCase(NamedTuple):
    """Holds two specs that differ in the last field of `path`."""

    name: str
    path: FieldPath
    before: Json
    after: Json


def leaf_paths(kind: type[msgspec.Struct], parents: FieldPath = ()) -> Iterator[FieldPath]:
    for field in declared_fields(kind):
        if field.struct and field.struct.__struct_fields__ and field.policy.setter is Setter.DEPLOY:
            yield from leaf_paths(field.struct, (*parents, field))
        else:
            yield (*parents, field)


def merge(base: Any, patch: Any) -> Any:
    """Merge maps by key, and lists of maps by their first item."""
    match base, patch:
        case dict(), dict():
            return base | {key: merge(base.get(key), value) for key, value in patch.items()}
        case [dict(first), *rest], [dict(change)]:
            return [merge(first, change), *rest]
    return patch


def _lookup(table: dict[str, Any], name: str) -> list[Any]:
    """Return the entries that match the path `name`, ordered by where the match ends and then by its length."""
    path = f".spec.{name}."
    keys = sorted((key for key in table if f".{key}." in path), key=lambda k: (path.rfind(f".{k}.") + len(k), len(k)))
    return [table[key] for key in keys]


def _generic_value(info: inspect.Type, default: Any, text: str) -> Any:
    match info:
        case inspect.UnionType():
            return _generic_value(info.types[0], default, text)
        case inspect.BoolType():
            return not default
        case inspect.IntType() | inspect.FloatType():
            return 2
        case inspect.ListType():
            return [_generic_value(info.item_type, None, text)]
        case inspect.DictType():
            return {"key": text}
        case inspect.StructType():
            return {}
    return text


def _sample_value(name: str, path: FieldPath) -> Any:
    field, owner = path[-1], path[-2].struct if len(path) > 1 else ServiceSpec
    if values := _lookup(VALUES, name):
        return values[-1]
    if field.policy.mask in MASKED_VALUES:
        return MASKED_VALUES[field.policy.mask]
    hint = next(info.type for info in msgspec.structs.fields(owner) if info.name == field.name)
    text = "text" if not field.policy.mask else f"KEY={SECRET}"
    return _generic_value(inspect.type_info(hint), field.default, text)


def with_value(spec: Json, path: FieldPath, value: Any) -> Json:
    for depth, field in enumerate(reversed(path)):
        value = {field.key: [value] if depth and isinstance(field.default, list) else value}
    return merge(spec, value)


def _spec_cases() -> Iterator[FieldCase]:
    for path in leaf_paths(ServiceSpec):
        name = ".".join(field.name for field in path)
        if path[-1].policy.setter is not Setter.MANAGER and not name.endswith((*UNSUPPORTED_CASES,)):
            before = BASE_SPEC
            for context in _lookup(CONTEXTS, name):
                before = merge(before, context)
            yield FieldCase(name, path, before, with_value(before, path, _sample_value(name, path)))


def _label_cases() -> Iterator[FieldCase]:
    paths = {path[-1].name: path for path in leaf_paths(ServiceSpec) if path[0].struct is WebRoute}
    before = merge(BASE_SPEC, {"Labels": {"shoal.web": HOST}})
    for name, (label, value) in ROUTE_LABELS.items():
        yield FieldCase(f"route label {name}", paths[name], before, merge(before, {"Labels": {label: value}}))
    template = next(field for field in declared_fields(ServiceSpec) if field.name == "task_template")
    fields = {field.name: field for field in declared_fields(VolumePlacementSpec)}
    before = merge(BASE_SPEC, mount())
    for label, name in PLACEMENT_LABELS.items():
        after = merge(before, mount(VolumeOptions={"Labels": {label: VOLUME_LABEL_VALUES.get(name, "text")}}))
        yield FieldCase(f"volume label {name}", (template, fields[name]), before, after)


FIELD_CASES = [*_spec_cases(), *_label_cases()]

# For each rule, a change that an admin can make and that the rule rejects.
RULE_VIOLATIONS: dict[Rule, list[Json]] = {
    Rule.REFERENCE: [
        container(Secrets=[{"SecretID": "blog_key", "SecretName": "blog_key", "File": {"Name": "key"}}]),
        container(Configs=[{"ConfigID": "blog_page", "ConfigName": "blog_page", "File": {"Name": "page"}}]),
        {"TaskTemplate": {"Networks": [{"Target": "host"}]}},
        {"Web": [{"Host": HOST, "Certificate": "blog_key"}]},
        {"Web": [{"Host": HOST, "Accounts": "blog_key"}]},
        {"Web": [{"Host": HOST, "Errors": {"503": "blog_page"}}]},
    ],
    Rule.HOSTNAME: [
        {"Web": [{"Host": "web.blog.internal"}]},
        {"Web": [{"Host": HOST, "Also": ["web.blog.internal"]}]},
        {"Labels": {"shoal.web": "web.blog.internal"}},
    ],
    Rule.HOSTNAME_LIST: [{"Web": [{"Host": HOST, "HostnamesFrom": "http://localhost/domains"}]}],
    Rule.NAMESPACE_OWNER: [container(PidMode="host"), container(IpcMode="host")],
    Rule.IMAGE: [container(Image="localhost:5000/blog/web")],
    Rule.CONTAINER_NAME: [container(ContainerName="blog_main")],
    Rule.MOUNT: [mount(Source="blog_data"), mount(Type="image", Source="localhost:5000/blog/web")],
    Rule.ATTACHMENT: [{"TaskTemplate": {"Networks": [{"Target": "shared", "Aliases": ["blog_web"]}]}}],
    Rule.LOG_DRIVER: [{"TaskTemplate": {"LogDriver": {"Name": "syslog"}}}],
    Rule.CAPABILITY: [container(CapabilityAdd=["CAP_SYS_ADMIN"])],
    Rule.NOT_NEGATIVE: [container(OomScoreAdj=-1)],
}
