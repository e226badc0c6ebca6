"""Tests translating a task spec to the engine's container configuration."""

import base64

import msgspec
import pytest

from common.errors import ShoalError
from common.model import SECOND, NetworkAttachment, NodeDescription, PortConfig, Task
from common.model.container import DeviceMapping, DeviceRequest, PortBinding
from common.model.salvage import SalvagePlan
from common.model.service import (
    AppArmorOptions,
    CredentialSpec,
    DNSConfig,
    Limit,
    Privileges,
    Reservation,
    ResourceRequirements,
    SeccompOptions,
    SELinuxContext,
)
from common.model.shared import (
    BindOptions,
    DiscreteGenericResource,
    Driver,
    GenericResource,
    Mount,
    NamedGenericResource,
    VolumeOptions,
)
from tests.harness.tasks import network, task
from worker.agent.containers import translate
from worker.agent.containers.templates import TaskTemplateContext, build_template_context
from worker.engine.container.container import TASK_LABEL
from worker.network.names.files import parse_extra_host

NODE = NodeDescription(hostname="host1")
replace = msgspec.structs.replace


def template_context(web_task: Task) -> TaskTemplateContext:
    return build_template_context(web_task, NODE)


def test_command_replaces_the_entrypoint_and_args_the_command() -> None:
    web_task = task(command=["/bin/app"], args=["-v"], stop_grace_period=int(1.5 * SECOND), stop_signal="SIGINT")
    config = translate.container_config(web_task, template_context(web_task))
    assert (config.entrypoint, config.cmd) == (["/bin/app"], ["-v"])
    assert (config.stop_timeout, config.stop_signal) == (2, "SIGINT")
    plain = translate.container_config(task(), template_context(task()))
    assert (plain.entrypoint, plain.cmd, plain.stop_timeout) == (None, None, None)


def test_swarm_labels_identify_the_task_and_override_user_labels() -> None:
    web_task = task(labels={"mine": "1", TASK_LABEL: "forged"})
    labels = translate.container_config(web_task, template_context(web_task)).labels
    assert labels["mine"] == "1"
    assert labels["com.docker.swarm.task.id"] == "t1"
    assert labels["com.docker.swarm.service.name"] == "web"
    assert labels["com.docker.swarm.task.name"] == "web.1.t1"


def test_templates_in_hostname_environment_and_mounts() -> None:
    options = VolumeOptions(
        labels={"slot": "{{.Task.Slot}}"},
        driver_config=Driver(name="local", options={"o": "{{.Task.ID}}"}),
        subpath="db/{{.Task.Slot}}",
    )
    mount = Mount(type="volume", source="data-{{.Task.Slot}}", target="/{{.Service.Name}}", volume_options=options)
    web_task = task(hostname="{{.Node.Hostname}}-{{.Task.Slot}}", env=["WHO={{.Task.Name}}"], mounts=[mount])
    config = translate.container_config(web_task, template_context(web_task))
    assert (config.hostname, config.env) == ("host1-1", ["WHO=web.1.t1"])
    [expanded] = translate.host_config(web_task, template_context(web_task)).mounts
    assert (expanded.source, expanded.target) == ("data-1", "/web")
    assert expanded.volume_options is not None
    assert expanded.volume_options.labels == {"slot": "1"}
    assert expanded.volume_options.subpath == "db/1"
    assert expanded.volume_options.driver_config == Driver(name="local", options={"o": "t1"})


def test_mount_options_pass_unchanged() -> None:
    mount = Mount(
        type="bind", source="/a", target="/b", bind_options=BindOptions(propagation="rshared"), read_only=True
    )
    web_task = task(mounts=[mount])
    assert translate.host_config(web_task, template_context(web_task)).mounts == [mount]


def test_named_volumes_are_labeled_with_their_stack() -> None:
    options = VolumeOptions(labels={"a": "b", "com.docker.stack.namespace": "other"})
    mounts = [
        Mount(type="volume", source="shop_x", target="/x", volume_options=options),
        Mount(type="volume", target="/y"),
    ]
    web_task = msgspec.structs.replace(task(mounts=mounts), service_annotations={"com.docker.stack.namespace": "shop"})
    named, anonymous = translate.host_config(web_task, template_context(web_task)).mounts
    assert named.volume_options is not None
    assert named.volume_options.labels == {"a": "b", "com.docker.stack.namespace": "shop"}
    assert anonymous.volume_options is None


def test_relative_anonymous_volume_target_is_made_absolute() -> None:
    web_task = task(mounts=[Mount(type="volume", target="volume1")])
    assert translate.host_config(web_task, template_context(web_task)).mounts == [
        Mount(type="volume", target="/volume1")
    ]


def test_privilege_device_and_namespace_extensions_are_passed_through() -> None:
    device = DeviceMapping(path_on_host="/dev/ttyUSB0", path_in_container="/dev/modem")
    web_task = task(
        privileged=True, devices=[device], shm_size=5, ipc_mode="host", pid_mode="host", userns_mode="host",
        domainname="example.org", privileges=Privileges(no_new_privileges=True), security_opt=["label=disable"],
    )  # fmt: skip
    host = translate.host_config(web_task, template_context(web_task))
    assert (host.privileged, host.devices, host.shm_size) == (True, [device], 5)
    assert (host.ipc_mode, host.pid_mode, host.userns_mode) == ("host", "host", "host")
    assert host.security_opt == ["no-new-privileges", "label=disable"]
    assert translate.container_config(web_task, template_context(web_task)).domainname == "example.org"


def test_runtime_and_cgroup_extensions_are_passed_through() -> None:
    gpu = DeviceRequest(count=-1, capabilities=[["gpu"]])
    web_task = task(
        uts_mode="host", cgroupns_mode="host", runtime="runc", annotations={"a": "b"}, device_cgroup_rules=["c 1:3 mr"],
        device_requests=[gpu], cpu_shares=512, cpuset_cpus="0", blkio_weight=300, oom_kill_disable=True,
        container_name="my-db",
    )  # fmt: skip
    host = translate.host_config(web_task, template_context(web_task))
    assert (host.uts_mode, host.cgroupns_mode, host.runtime, host.cpu_shares) == ("host", "host", "runc", 512)
    assert (host.device_cgroup_rules, host.device_requests) == (["c 1:3 mr"], [gpu])
    assert (host.cpuset_cpus, host.blkio_weight, host.oom_kill_disable) == ("0", 300, True)
    assert host.annotations == {"a": "b", "shoal.container-name": "my-db"}


def test_links_are_set_on_every_task_network() -> None:
    web_task = task(networks=("front", "back"), links=["db:database"])
    endpoints = translate.networking_config(web_task).endpoints_config
    assert [settings.links for settings in endpoints.values() if settings] == [["db:database"]] * 2


def test_limits_apply_to_the_container_but_reservations_do_not() -> None:
    web_task = task()
    requirements = ResourceRequirements(
        limits=Limit(nano_cpus=5 * 10**8, memory_bytes=100, pids=7),
        reservations=Reservation(memory_bytes=50),
        swap_bytes=20,
    )
    assert web_task.spec is not None
    web_task = replace(web_task, spec=replace(web_task.spec, resources=requirements))
    config = translate.host_config(web_task, template_context(web_task))
    assert (config.nano_cpus, config.memory, config.memory_reservation, config.memory_swap, config.pids_limit) == (
        5 * 10**8, 100, 0, 120, 7,
    )  # fmt: skip
    bare = translate.host_config(task(), template_context(task()))
    assert (bare.memory, bare.memory_swap, bare.pids_limit) == (0, 0, None)


def test_dns_and_hosts() -> None:
    web_task = task(
        hosts=["10.0.0.1 one uno", "10.0.0.2 two"],
        dns_config=DNSConfig(nameservers=["1.1.1.1"], search=["lan"], options=["ndots:1"]),
    )
    config = translate.host_config(web_task, template_context(web_task))
    assert config.extra_hosts == ["one:10.0.0.1", "uno:10.0.0.1", "two:10.0.0.2"]
    assert (config.dns, config.dns_search, config.dns_options) == (["1.1.1.1"], ["lan"], ["ndots:1"])


@pytest.mark.parametrize("hostname", ["db", "localhost:8080"])
def test_salvage_resolves_its_hostname_without_a_network(hostname: str) -> None:
    salvage = replace(task(hostname=hostname), salvage=SalvagePlan())
    (entry,) = translate.host_config(salvage, template_context(salvage)).extra_hosts or []
    assert parse_extra_host(entry) == (hostname, "127.0.0.1")


def test_privileges() -> None:
    profile = base64.b64encode(b'{"defaultAction": "SCMP_ACT_ALLOW"}').decode()
    privileges = Privileges(
        no_new_privileges=True,
        seccomp=SeccompOptions(mode="custom", profile=profile),
        app_armor=AppArmorOptions(mode="disabled"),
        selinux_context=SELinuxContext(type="web_t", level="s0:c1,c2"),
    )
    assert translate.security_options(privileges) == [
        "no-new-privileges",
        "label=type:web_t",
        "label=level:s0:c1,c2",
        'seccomp={"defaultAction": "SCMP_ACT_ALLOW"}',
        "apparmor=unconfined",
    ]
    assert translate.security_options(Privileges(seccomp=SeccompOptions(mode="unconfined"))) == ["seccomp=unconfined"]


@pytest.mark.parametrize(
    "privileges",
    [
        Privileges(credential_spec=CredentialSpec(config="x")),
        Privileges(seccomp=SeccompOptions(mode="custom", profile="%")),
    ],
)
def test_unsupported_or_invalid_privileges_are_rejected(privileges: Privileges) -> None:
    with pytest.raises(ShoalError):
        translate.security_options(privileges)


def test_a_task_on_no_network_is_on_the_nodes_bridge() -> None:
    assert translate.network_mode(task()) == "default"
    assert translate.networking_config(task()).endpoints_config == {}


def test_networks_carry_the_addresses_of_the_control_plane() -> None:
    attachment = NetworkAttachment(
        network_id="n", network=network("n"), addresses=["10.0.1.5/24", "fd00::5/64"], aliases=["db"]
    )
    web_task = replace(task(), networks_attachments=(attachment,))
    assert translate.network_mode(web_task) == "n"
    endpoint = translate.networking_config(web_task).endpoints_config["n"]
    assert endpoint is not None
    assert endpoint.ipam_config is not None
    assert (endpoint.ipam_config.ipv4_address, endpoint.ipam_config.ipv6_address) == ("10.0.1.5", "fd00::5")
    assert endpoint.aliases is None


@pytest.mark.parametrize(("driver", "mode"), [("host", "host"), ("null", "none")])
def test_predefined_networks(driver: str, mode: str) -> None:
    attachment = NetworkAttachment(network_id="n", network=network("n", driver))
    assert translate.network_mode(replace(task(), networks_attachments=(attachment,))) == mode


def test_host_mode_ports() -> None:
    ports = (
        PortConfig(target_port=80, published_port=8080, publish_mode="host"),
        PortConfig(target_port=80, published_port=8081, publish_mode="host", host_ip="127.0.0.1"),
        PortConfig(target_port=53, protocol="udp"),
    )
    web_task = replace(task(), endpoint_ports=ports)
    assert translate.host_config(web_task, template_context(web_task)).port_bindings == {
        "80/tcp": [PortBinding(host_port="8080"), PortBinding(host_ip="127.0.0.1", host_port="8081")],
        "53/udp": [PortBinding()],
    }
    assert translate.container_config(web_task, template_context(web_task)).exposed_ports == {
        "80/tcp": {},
        "53/udp": {},
    }


def test_generic_resources_reach_the_environment() -> None:
    resources = [
        GenericResource(named=NamedGenericResource(kind="gpu", value="a")),
        GenericResource(named=NamedGenericResource(kind="gpu", value="b")),
        GenericResource(discrete=DiscreteGenericResource(kind="ssd", value=2)),
    ]
    assert translate.generic_resource_env(resources) == ["DOCKER_RESOURCE_GPU=a,b", "DOCKER_RESOURCE_SSD=2"]
