"""Injects each kind of fault into a manager's store, by writing what nodes and controllers would record about it."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any, TypeVar

from msgspec.structs import replace

from common import model
from common.compose.names import COMPOSE_MODE_LABEL
from common.model import SECOND, Node, Service, Stack, Task, TaskState, VolumePlacement, VolumeState, WebRoute
from common.model.cluster_backups import ClusterBackupPlan
from common.model.dashboard_domain import DashboardDomain
from common.model.duty import OverdueDuty
from common.model.node import ManagerStatus
from common.model.service import FORBID, CanaryState, JobRun, JobStatus, Schedule
from common.model.shared import Mount
from common.model.stack import FAILED, ROLLED_BACK
from common.model.task import UNHEALTHY_ERROR, ClosedPorts, LogServerError
from common.model.volume_placement import BackupSchedule, FailoverWait, VolumeLoss
from common.model.web import RequestFailure
from manager.findings.finding import Kind
from manager.store.base import StoredObject, StoreView

T = TypeVar("T", bound=StoredObject)
HOST = "shop.internal"
PUBLIC_HOST = "shop.example.com"
SECOND_NODE = "second"
LOG_SERVER_ERROR = LogServerError(server="tcp://logs.internal:514", reason="connection refused")


def changed(original: Any, **fields: Any) -> Any:
    """Return a copy with other fields. `spec__name` refers to `spec.name`."""
    for path, value in fields.items():
        name, _, rest = path.partition("__")
        new = changed(getattr(original, name), **{rest: value}) if rest else value
        original = replace(original, **{name: new})
    return original


class Shop:
    """Builds changed objects for a healthy cluster with two nodes, in which stack `shop` has a service, a route and a volume."""

    def __init__(self, view: StoreView) -> None:
        self.view = view
        self.now = view.now

    def only(self, kind: type[T], **fields: Any) -> Any:
        (original,) = self.view.all(kind)
        return changed(original, **fields)

    def node(self, **fields: Any) -> Any:
        return changed(self.view.get(Node, SECOND_NODE), **fields)

    def route(self, **fields: Any) -> Any:
        return self.only(Service, spec__web=[WebRoute(port=80, **fields)])

    def primary_state(self, state: VolumeState, **fields: Any) -> Any:
        return self.only(VolumePlacement, states={self.only(VolumePlacement).primary: state}, **fields)


def _await_approval(shop: Shop) -> list[StoredObject]:
    canary = CanaryState(previous_spec_version=0, since=shop.now, approval_requested_at=shop.now)
    return [shop.only(Service, canary_state=canary, update_status=model.UpdateStatus(state="paused"))]


def _await_choice_of_outdated_replica(shop: Shop) -> list[StoredObject]:
    placement = shop.only(VolumePlacement)
    wait = FailoverWait(blocker="the replica lacks writes", outdated_replicas={placement.spec.name: placement.primary})
    return [shop.only(VolumePlacement, failover_wait=wait)]


def _fail_reload(shop: Shop) -> list[StoredObject]:
    service = shop.only(Service, spec__task_template__container_spec__on_change="SIGHUP")
    return [service, shop.only(Task, status__reload_error="no space left on device")]


def _block_schedule(shop: Shop) -> list[StoredObject]:
    runs = [JobRun(iteration=1, state="running", started_at=shop.now - timedelta(days=2)), JobRun(state="skipped")]
    return [
        shop.only(Service, spec__schedule=Schedule(cron="@hourly", overlap=FORBID), job_status=JobStatus(runs=runs))
    ]


def _fail_requests(shop: Shop) -> list[StoredObject]:
    return [shop.only(Service, request_failures={HOST: RequestFailure(since=shop.now, failed=50, total=50)})]


def _fail_certificate(shop: Shop) -> list[StoredObject]:
    spec = model.WebCertificateSpec(name=PUBLIC_HOST, names=[PUBLIC_HOST])
    return [shop.route(host=PUBLIC_HOST), model.WebCertificate(id="c", spec=spec, error="validation failed")]


def _split_socket_group(shop: Shop) -> list[StoredObject]:
    web = shop.only(Service, spec__labels=shop.only(Service).spec.labels | {COMPOSE_MODE_LABEL: "true"})
    socket = Mount(type="bind", source="/var/run/docker.sock", target="/var/run/docker.sock")
    spec = changed(web.spec, name="shop_watcher", web=[], task_template__container_spec__mounts=[socket])
    task = shop.only(
        Task, id="t", version=model.Version(), service_id="watcher", node_id=SECOND_NODE, networks_attachments=[]
    )
    return [web, Service(id="watcher", spec=spec, spec_version=web.spec_version), task]


def _roll_back_deploy(shop: Shop) -> list[StoredObject]:
    revision = shop.only(Stack).current_revision
    progress = {key: replace(each, state=ROLLED_BACK, error="exit 1") for key, each in revision.progress.items()}
    return [shop.only(Stack, revisions=[replace(revision, status=FAILED, progress=progress)])]


def _duplicate_volume(shop: Shop) -> list[StoredObject]:
    mount = Mount(type="volume", source="shop_twice", target="/data")
    labels = shop.only(Service).spec.labels | {COMPOSE_MODE_LABEL: "true"}
    nodes = [changed(node, description__volumes=[mount.source]) for node in shop.view.all(Node)]
    return [shop.only(Service, spec__labels=labels, spec__task_template__container_spec__mounts=[mount]), *nodes]


def _expire_token(shop: Shop) -> list[StoredObject]:
    token = model.Token(digest=b"a", kind="token", created_at=shop.now - timedelta(days=30), expires_at=shop.now)
    return [model.User(id="u", spec=model.UserSpec(name="ci"), tokens=[token])]


def _fail_cluster_backup(shop: Shop) -> list[StoredObject]:
    plan = ClusterBackupPlan(schedule=_HOURLY, since=shop.now)
    return [shop.only(model.Cluster, backup_plan=plan, backup_status__failures=1, backup_status__error="denied")]


_HOURLY = BackupSchedule(to="s3", every=3600 * SECOND)
INJECTIONS: dict[Kind, Callable[[Shop], list[StoredObject]]] = {
    Kind.TASKS: lambda shop: [shop.only(Task, status__healthy=False, status__err=UNHEALTHY_ERROR)],
    Kind.UPDATE: _await_approval,
    Kind.PORT: lambda shop: [shop.only(Task, status__closed_ports=ClosedPorts(ports=[80]))],
    Kind.ROUTE: lambda shop: [shop.node(description__route_errors={HOST: "invalid header"})],
    Kind.REQUESTS: _fail_requests,
    Kind.PROXY: lambda shop: [changed(node, description__proxy_error="crashed") for node in shop.view.all(Node)],
    Kind.DNS: lambda shop: [shop.route(host=PUBLIC_HOST, tls="off")],
    Kind.CERTIFICATE: _fail_certificate,
    Kind.CERTIFICATE_SECRET: lambda shop: [shop.route(host=HOST, certificate="missing")],
    Kind.DATA_LOCATION: lambda shop: [shop.node(description__standby_errors={shop.only(Service).id: "not found"})],
    Kind.SOCKET_GROUP: _split_socket_group,
    Kind.FILES: lambda shop: [shop.only(Task, status__restore_error="/data: no space left on device")],
    Kind.RELOAD: _fail_reload,
    Kind.LOG_SERVER: lambda shop: [shop.only(Task, status__log_server_error=LOG_SERVER_ERROR)],
    Kind.BLOCKED_SCHEDULE: _block_schedule,
    Kind.STARTING: lambda shop: [shop.only(Task, status__state=TaskState.PREPARING)],
    Kind.CERTIFICATE_PENDING: lambda shop: [shop.route(host=PUBLIC_HOST)],
    Kind.DEPLOY: _roll_back_deploy,
    Kind.DATA_LOSS: lambda shop: [shop.only(VolumePlacement, losses=[VolumeLoss(at=shop.now, cause="a node failed")])],
    Kind.REPLICAS: lambda shop: [shop.only(VolumePlacement, spec__copies=2)],
    Kind.SEPARATE_SYNCS: lambda shop: [
        shop.primary_state(VolumeState(epoch=1, separate_sync_reason="pause"), spec__copies=1)
    ],
    Kind.SLOW_SYNC: lambda shop: [shop.primary_state(VolumeState(epoch=1, sync_seconds=47), spec__copies=1)],
    Kind.OUTDATED_REPLICA: _await_choice_of_outdated_replica,
    Kind.VOLUME_CONFLICT: _duplicate_volume,
    Kind.VOLUME_BACKUP: lambda shop: [shop.primary_state(VolumeState(error="backup: denied"), spec__backup=_HOURLY)],
    Kind.NODE_DOWN: lambda shop: [shop.node(status__state="down")],
    Kind.DISK_PRESSURE: lambda shop: [shop.node(description__disk_pressure=True)],
    Kind.NODE_PROXY: lambda shop: [shop.node(description__proxy_error="port 443 is in use by nginx")],
    Kind.FIREWALL: lambda shop: [shop.node(description__blocking_firewall_chain="FORWARD")],
    Kind.PORT_CONFLICT: lambda shop: [shop.node(description__taken_ports=["22/tcp"])],
    Kind.ADDRESSES: lambda shop: [shop.node(description__subnets=["10.0.0.0/8"])],
    Kind.OVERDUE_DUTY: lambda shop: [
        shop.node(description__overdue_duties=[OverdueDuty(duty="image cleanup", cause="read-only file system")])
    ],
    Kind.MANAGERS: lambda shop: [shop.node(manager_status=ManagerStatus(reachability="unreachable"))],
    Kind.EXPIRY: _expire_token,
    Kind.REGISTRY_CREDENTIALS: lambda _: [
        model.ClusterCredentials(id="c", spec=model.ClusterCredentialsSpec(name="registry.example"), error="denied")
    ],
    Kind.RECEIVER: lambda _: [model.Receiver(id="r", spec=model.ReceiverSpec(name="chat"), error="timed out")],
    Kind.DASHBOARD_DOMAIN: lambda shop: [
        shop.only(model.Cluster, dashboard_domain=DashboardDomain(hostname=PUBLIC_HOST, id="d"))
    ],
    Kind.CLUSTER_BACKUP: _fail_cluster_backup,
    Kind.BACKUP_TARGET: lambda _: [
        model.BackupTarget(id="b", spec=model.BackupTargetSpec(name="spare", repository="nodes:removed"))
    ],
}
