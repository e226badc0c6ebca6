"""Converts model objects to the JSON of Docker API responses."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import Any

import msgspec
from msgspec.structs import replace

from common.auth import caller
from common.model import EPOCH, ContainerSpec, Network, Node, Service, ServiceSpec, Task, TaskSpec, UpdateStatus
from common.model.service_policy import ServicePolicy
from manager.api.rollout_configs import with_shown_configs
from manager.api.task_messages import task_status_message
from manager.scheduling.allocator.networks import VNI_OPTION
from manager.state.services.policy import service_policy
from manager.state.tasks.slots import reported_task_status
from manager.state.tasks.specs import with_spec_and_networks
from manager.state.tasks.stop_reasons import task_stop_reason
from manager.store.base import StoreView

Json = dict[str, Any]


def to_json(value: Any) -> Json:
    raw = msgspec.to_builtins(value)
    assert isinstance(raw, dict)
    return raw


def optional_time(at: datetime) -> datetime | None:
    return None if at == EPOCH else at


def object_json(object: Any) -> Json:
    """Serialize an object. `Spec` and `Spec.Labels` are included even when empty, because clients expect them."""
    raw = to_json(object)
    raw.setdefault("Spec", {}).setdefault("Labels", {})
    return raw


def service_json(service: Service, *, defaults: bool = False, wait_reason: str = "", urls: Sequence[str] = ()) -> Json:
    """Serialize a service. `wait_reason` replaces the message of its update status."""
    raw = to_json(replace(service, **_INTERNAL_SERVICE_DEFAULTS))
    if service.update_status:
        raw["UpdateStatus"] = _update_status_json(service.update_status, wait_reason)
    raw["Spec"] = service_spec_json(service.spec, service_policy(service) if defaults else None)
    if service.previous_spec is not None:
        raw["PreviousSpec"] = service_spec_json(service.previous_spec)
    raw["Endpoint"] = _endpoint_json(raw.get("Endpoint", {}), service)
    return {**raw, "URLs": urls} if urls else raw


def _update_status_json(status: UpdateStatus, wait_reason: str) -> Json:
    raw = to_json(replace(status, recorded_reason=None))
    if wait_reason:
        raw["Message"] = wait_reason
    reason = status.reason
    if reason.task_id:
        raw |= {"FailedTask": reason.task_id, "Reason": reason.code}
    return raw


_INTERNAL_SERVICE_FIELDS = (
    *(
        "spec_version",
        "highest_version",
        "past_templates",
        "past_ports",
        "past_endpoints",
        "forced_out_versions",
        "slot_hostnames",
        "request_failures",
        "hostname_list",
        "overloads",
        "update_suspicion",
        "accepted_images",
        "image_copies",
        "image_updates",
        "salvage",
        "uncopied_volumes",
        "former_services",
        "import_node",
        "platform",
        "unpublished",
        "synced_versions",
        "pins_first_slot",
        "servers_before_zero",
        "restored_ports",
        "listening_ports",
        "listening_version",
        "update_gap",
        "port_retries",
        "policy",
        "respecified_at",
        "scaled_at",
        "stop",
        "stop_cause",
        "resumes_after_restore",
        "unblocked_generation",
        "dependency_generations",
    ),
    *("credentials", "previous_credentials", "pending_delete", "updated_by", "fallback"),
)


def service_spec_json(spec: ServiceSpec, policy: ServicePolicy | None = None) -> Json:
    """Serialize a spec. With its `policy`, the defaults are filled in."""
    raw = to_json(with_shown_configs(_without_middleware_records(spec), policy))
    raw.setdefault("Labels", {})
    raw["TaskTemplate"] = task_spec_json(spec.task_template, defaults=policy is not None)
    raw.setdefault("Mode", {"Replicated": {"Replicas": 1}})
    if policy is not None:
        raw.setdefault("EndpointSpec", {}).setdefault("Mode", "vip")
    elif "EndpointSpec" in raw:
        raw["EndpointSpec"].setdefault("Mode", "vip")
    _set_port_defaults(raw.get("EndpointSpec", {}))
    return raw


def _without_middleware_records(spec: ServiceSpec) -> ServiceSpec:
    """Remove what only managers need. Deploy users also get no copies, if another stack defines any of them."""
    if spec.middleware_sources and caller.current_caller().role == caller.DEPLOY:
        spec = replace(spec, traefik_middlewares={})
    return replace(spec, middleware_sources={}, middleware_roles={})


def task_spec_json(spec: TaskSpec, *, defaults: bool = False) -> Json:
    raw = to_json(spec)
    raw.setdefault("ForceUpdate", 0)
    raw.setdefault("Runtime", "container")
    if defaults:
        container = raw.setdefault("ContainerSpec", {})
        container.setdefault("StopGracePeriod", 10 * 10**9)
        container.setdefault("DNSConfig", {})
        resources = raw.setdefault("Resources", {})
        resources.setdefault("Limits", {})
        resources.setdefault("Reservations", {})
        policy = {"Condition": "any", "Delay": 5 * 10**9, "MaxAttempts": 0}
        raw["RestartPolicy"] = policy | raw.get("RestartPolicy", {})
        raw.setdefault("Placement", {})
    elif "RestartPolicy" in raw:
        raw["RestartPolicy"].setdefault("Condition", "any")
    return raw


# for tasks of a deleted service: clients expect a ContainerSpec
_PLACEHOLDER_TASK_SPEC = TaskSpec(container_spec=ContainerSpec())


def task_json(view: StoreView, task: Task) -> Json:
    """Serialize a task with its spec and networks, as in GET /tasks/{id}."""
    full = with_spec_and_networks(view, task)
    attachments = [_attachment_json(view, attachment) for attachment in full.networks_attachments]
    raw = to_json(
        replace(
            full,
            networks_attachments=(),
            endpoint_ports=(),
            restarts=(),
            consecutive_restarts=0,
            early_completions=0,
            ordered_after=None,
            rejected_at=None,
            settled_at=None,
            replaces="",
            node_wait_reason="",
            node_wait_started_at=None,
            waited_for_node=False,
            awaits_successor=False,
            is_exclusive=False,
            lease_id="",
            stop_reason=task_stop_reason(task),
            image_wait=None,
            request_deadlines=None,
            displaced=False,
            spec=None,
        )
    )
    raw.pop("SpecVersion", None)
    raw["Spec"] = task_spec_json(full.spec or _PLACEHOLDER_TASK_SPEC)
    if task.job_iteration is not None and task.slot:
        raw["Slot"] = task.slot - 1  # clients number a job's slots from 0
    raw.setdefault("Labels", {})
    raw["DesiredState"] = task.desired_state.value
    raw["Status"] = _task_status_json(view, task)
    if attachments:
        raw["NetworksAttachments"] = attachments
    if task.assigned_generic_resources:
        raw["GenericResources"] = raw.pop("AssignedGenericResources")
    return raw


def node_json(node: Node, error: str = "") -> Json:
    """Serialize a node. `error` is appended to its status message."""
    internal = {
        "instance": "",
        "was_manager": False,
        "demoted_at": EPOCH,
        "certified_until": EPOCH,
        "respecified_at": 0,
        "overdue_leader_duties": [],
        "overloads": {},
    }
    node = replace(node, description=replace(node.description, unchecked_host_paths=None, confirmed_leases=[]))
    if caller.current_caller().role == caller.DEPLOY:  # these include other stacks' routes and paths
        description = replace(
            node.description,
            raw_config_errors={},
            route_errors={},
            suspected_routes={},
            routes_at_share=[],
            host_paths={},
        )
        node = replace(node, description=description)
    raw = to_json(replace(node, attached_containers=[], attachments=[], failed_checks=[], **internal))
    raw["Spec"] = to_json(node.spec)
    if not node.spec.name:
        raw["Spec"].pop("Name", None)
    raw["Description"] = _description_json(raw.get("Description", {}))
    raw["Status"] = {"State": node.status.state} | raw.get("Status", {})
    raw["Status"].pop("Shutdown", None)
    status = "shutting down" if node.status.is_shutting_down else node.status.message
    if message := "; ".join(filter(None, (status, error))):
        raw["Status"]["Message"] = message
    return raw


def _description_json(raw: Json) -> Json:
    raw.setdefault("Hostname", "")
    raw.setdefault("Platform", {})
    raw.setdefault("Resources", {})
    raw.setdefault("Engine", {})
    raw.pop("AnonymousVolumes", None)
    raw.pop("CurrentAnonymousVolumes", None)
    raw.pop("PreviewVolumes", None)
    raw.pop("StandbyPulls", None)
    raw.pop("DockerVolumes", None)
    raw.pop("StandbyErrors", None)
    raw.pop("StandbyVersions", None)
    for name in (
        "KnownKeys",
        "Volumes",
        "VolumeStacks",
        "VolumeMarks",
        "VolumeCopies",
        "Room",
        "FromBackup",
        "IsLeaving",
        "OverdueDuties",
        "FailedChecks",
        "LargestDiskConsumer",
        "CertificateExpiry",
    ):
        raw.pop(name, None)
    return raw


def _task_status_json(view: StoreView, task: Task) -> Json:
    status = replace(reported_task_status(task), dns_name="", volume_paths=None, network_use=None, early_ports=())
    raw = to_json(
        replace(status, err=task_status_message(view, task), healthy=True, up_since=None, stateless=False, hostname="")
    )
    raw.pop("ClosedPorts", None)
    raw.pop("HasWritableMount", None)
    raw.pop("UnopenedPorts", None)
    raw.pop("Finishing", None)
    raw.pop("WasKilled", None)
    raw.pop("RestoreError", None)
    raw.pop("ReloadError", None)
    raw.pop("LogServerError", None)
    raw.pop("MemoryKills", None)
    raw.pop("FailedForks", None)
    raw.pop("RecordedReason", None)
    raw.pop("StopReason", None)
    if status.reason:
        raw["Reason"] = status.reason
    raw.setdefault("State", status.state.value)
    raw.setdefault("Timestamp", msgspec.to_builtins(task.created_at))
    ports = raw.setdefault("PortStatus", {})
    _set_port_defaults(ports)
    return raw


def _attachment_json(view: StoreView, attachment: Any) -> Json:
    raw: Json = {"Addresses": attachment.addresses}
    if attachment.network is not None:
        raw["Network"] = swarm_network_json(attachment.network)
    if attachment.driver_opts:
        raw["DriverOpts"] = attachment.driver_opts
    return raw


def swarm_network_json(network: Network) -> Json:
    """Serialize a network in the Swarm format used inside tasks, which differs from GET /networks."""
    spec: Json = {"Name": network.spec.name, "Labels": network.spec.labels, "Scope": "swarm"}
    spec["DriverConfiguration"] = {"Name": network.spec.driver}
    for name in ("internal", "attachable", "ingress"):
        if getattr(network.spec, name):
            spec[name.capitalize()] = True
    return {
        "ID": network.id,
        "Version": {"Index": network.version.index},
        "CreatedAt": msgspec.to_builtins(network.created_at),
        "UpdatedAt": msgspec.to_builtins(network.updated_at),
        "Spec": spec,
        "DriverState": {
            "Name": network.spec.driver,
            **({"Options": {VNI_OPTION: str(network.vni)}} if network.vni else {}),
        },
        "IPAMOptions": {
            "Driver": {"Name": "default"},
            "Configs": [{"Subnet": pool.subnet, "Gateway": pool.gateway} for pool in network.ipam.config],
        },
    }


def _endpoint_json(raw: Json, service: Service) -> Json:
    spec = raw.get("Spec", {})
    spec.setdefault("Mode", "vip")
    _set_port_defaults(spec)
    _set_port_defaults(raw)
    if not service.endpoint.virtual_ips:
        raw.pop("VirtualIPs", None)
    if not service.endpoint.ports:
        raw.pop("Ports", None)
    return raw | {"Spec": spec}


def _set_port_defaults(raw: Json) -> None:
    """Fill in the default protocol and publish mode, which clients assume are present."""
    for port in raw.get("Ports", ()):
        port.setdefault("Protocol", "tcp")
        port.setdefault("PublishMode", "ingress")


EMPTY_SERVICE = Service(id="", spec=ServiceSpec())
_INTERNAL_SERVICE_DEFAULTS = {name: getattr(EMPTY_SERVICE, name) for name in _INTERNAL_SERVICE_FIELDS}
