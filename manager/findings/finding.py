"""Defines a finding, its kinds, and the names under which each kind is reported."""

from __future__ import annotations

from collections.abc import Hashable
from enum import Enum, StrEnum, auto, unique
from typing import NamedTuple

from common.protocol.checkup import DoctorFinding
from manager.state.images.outdated_images import Upgrade
from manager.state.status.causes import Cause

# The topics of notifications. A leader cannot resolve a stored alert with a topic that its release lacks.
SERVICES, NODES, QUORUM, CERTIFICATES, DISK, WEB, BACKUPS, UPDATES, ACCOUNTS, LOSSES, REPLICATION, DEPLOYS = (
    _FAULT_TOPICS
) = (
    "services",
    "nodes",
    "quorum",
    "certificates",
    "disk",
    "web",
    "backups",
    "updates",
    "accounts",
    "losses",
    "replication",
    "deploys",
)
LOAD, IMAGES = NOTICE_TOPICS = ("load", "images")  # since 0.9.0
TOPICS = (*_FAULT_TOPICS, *NOTICE_TOPICS)


class Category(Enum):
    """Determines where a finding is reported."""

    FAULT = auto()  # everywhere
    PROGRESS = auto()  # part of every deploy, so it causes no notification
    PROBE = auto()  # everywhere, but `status` has the nodes' last reports, whereas `doctor` queries the nodes
    OUTAGE = auto()  # everywhere, but its alert cannot come from the leader (notifications/outage.py)
    NOTICE = auto()  # everywhere, but it affects no level or exit code
    ADVICE = auto()  # nothing has failed, so `doctor` reports it, and `status` at most as a notice


class SubjectType(StrEnum):
    SERVICE = "service"
    STACK = "stack"
    VOLUME = "volume"
    NODE = "node"
    CLUSTER = "cluster"


class KindSpec(NamedTuple):
    """Holds the released names of a kind: its `check` in `status`, and its topics in `doctor` and in notifications.

    Findings with the same alert topic and subject share one alert. An `alert_label` gives the kind a separate one, so that a
    lasting warning does not hide the next outage of its subject.
    """

    subject_type: SubjectType
    check: str
    doctor_topic: str
    alert_topic: str = ""
    alert_label: str = ""
    category: Category = Category.FAULT


@unique
class Kind(Enum):
    TASKS = KindSpec(SubjectType.SERVICE, "tasks", "services", SERVICES)
    UPDATE = KindSpec(SubjectType.SERVICE, "update", "updates", UPDATES)
    PORT = KindSpec(SubjectType.SERVICE, "port", "services", SERVICES)
    ROUTE = KindSpec(SubjectType.SERVICE, "route", "services", SERVICES)
    REQUESTS = KindSpec(SubjectType.SERVICE, "requests", "services", SERVICES)
    PROXY = KindSpec(SubjectType.SERVICE, "proxy", "services", SERVICES)
    DNS = KindSpec(SubjectType.SERVICE, "dns", "web", SERVICES)
    CERTIFICATE = KindSpec(SubjectType.SERVICE, "certificate", "web", WEB)
    CERTIFICATE_SECRET = KindSpec(SubjectType.SERVICE, "certificate", "certificates", CERTIFICATES)
    DATA_LOCATION = KindSpec(SubjectType.SERVICE, "volumes", "volumes", REPLICATION, "data location")
    SOCKET_GROUP = KindSpec(SubjectType.SERVICE, "services", "services", SERVICES, "Docker socket")
    FILES = KindSpec(SubjectType.SERVICE, "files", "services", SERVICES, "synced files")
    RELOAD = KindSpec(SubjectType.SERVICE, "reload", "services", SERVICES, "reload")
    BLOCKED_SCHEDULE = KindSpec(SubjectType.SERVICE, "schedule", "services", SERVICES, "schedule")
    STARTING = KindSpec(SubjectType.SERVICE, "tasks", "services", category=Category.PROGRESS)
    CERTIFICATE_PENDING = KindSpec(SubjectType.SERVICE, "certificate", "web", category=Category.PROGRESS)

    DEPLOY = KindSpec(SubjectType.STACK, "deploy", "deploys", DEPLOYS)

    DATA_LOSS = KindSpec(SubjectType.VOLUME, "volumes", "volumes", LOSSES)
    REPLICAS = KindSpec(SubjectType.VOLUME, "volumes", "volumes", REPLICATION)
    SLOW_SYNC = KindSpec(SubjectType.VOLUME, "volumes", "volumes", REPLICATION, "sync interval")
    SEPARATE_SYNCS = KindSpec(SubjectType.VOLUME, "volumes", "volumes", REPLICATION, "separate syncs")
    OUTDATED_REPLICA = KindSpec(SubjectType.VOLUME, "volumes", "volumes", REPLICATION, "failover")
    VOLUME_CONFLICT = KindSpec(SubjectType.VOLUME, "volumes", "volumes", REPLICATION, "conflict")
    VOLUME_BACKUP = KindSpec(SubjectType.VOLUME, "backups", "backups", BACKUPS)

    NODE_DOWN = KindSpec(SubjectType.NODE, "nodes", "nodes", NODES)
    DISK_PRESSURE = KindSpec(SubjectType.NODE, "disk", "disk", DISK)
    NODE_PROXY = KindSpec(SubjectType.NODE, "proxy", "web", WEB)
    FIREWALL = KindSpec(SubjectType.NODE, "firewall", "firewall", NODES, "firewall")
    PORT_CONFLICT = KindSpec(SubjectType.NODE, "ports", "ports", NODES, "ports")
    ADDRESSES = KindSpec(SubjectType.NODE, "addresses", "addresses", NODES, "addresses")
    OVERDUE_DUTY = KindSpec(SubjectType.NODE, "duties", "duties", NODES, "overdue")
    PROBED_DISK = KindSpec(SubjectType.NODE, "disk", "disk", DISK, category=Category.PROBE)
    PROBED_BACKUPS = KindSpec(SubjectType.NODE, "backups", "backups", BACKUPS, category=Category.PROBE)
    PROBED_EXPIRY = KindSpec(SubjectType.NODE, "certificates", "certificates", CERTIFICATES, category=Category.PROBE)

    STORE = KindSpec(SubjectType.CLUSTER, "store", "quorum", category=Category.OUTAGE)
    MANAGERS = KindSpec(SubjectType.CLUSTER, "quorum", "quorum", QUORUM)
    EXPIRY = KindSpec(SubjectType.CLUSTER, "certificates", "certificates", CERTIFICATES)
    REGISTRY_CREDENTIALS = KindSpec(SubjectType.CLUSTER, "accounts", "accounts", ACCOUNTS)
    RECEIVER = KindSpec(SubjectType.CLUSTER, "messages", "messages", ACCOUNTS, "receiver")
    CLUSTER_BACKUP = KindSpec(SubjectType.CLUSTER, "backups", "backups", BACKUPS)
    BACKUP_TARGET = KindSpec(SubjectType.CLUSTER, "backups", "backups", BACKUPS, "target")
    LOG_SERVER = KindSpec(SubjectType.CLUSTER, "logs", "services", SERVICES, "log server")
    DASHBOARD_DOMAIN = KindSpec(SubjectType.CLUSTER, "dashboard", "web", WEB, "dashboard")

    NODE_CPU = KindSpec(SubjectType.NODE, "load", "load", LOAD, "CPU", Category.NOTICE)
    NODE_MEMORY = KindSpec(SubjectType.NODE, "load", "load", LOAD, "memory", Category.NOTICE)
    PROXY_CONNECTIONS = KindSpec(SubjectType.NODE, "load", "load", LOAD, "proxy connections", Category.NOTICE)
    MEMORY_LIMIT = KindSpec(SubjectType.SERVICE, "load", "load", LOAD, "memory limit", Category.NOTICE)
    MEMORY_KILLS = KindSpec(SubjectType.SERVICE, "load", "load", LOAD, "killed processes", Category.NOTICE)
    PROCESS_LIMIT = KindSpec(SubjectType.SERVICE, "load", "load", LOAD, "process limit", Category.NOTICE)
    SERVER_ERRORS = KindSpec(SubjectType.SERVICE, "load", "load", LOAD, "5xx", Category.NOTICE)
    OUTDATED_IMAGE = KindSpec(SubjectType.SERVICE, "images", "images", IMAGES, "image", Category.NOTICE)

    MANAGER_COUNT = KindSpec(SubjectType.CLUSTER, "", "quorum", category=Category.ADVICE)
    VERSIONS = KindSpec(SubjectType.CLUSTER, "", "versions", category=Category.ADVICE)
    REGISTRY = KindSpec(SubjectType.CLUSTER, "", "registry", category=Category.ADVICE)
    USER_CERTIFICATE = KindSpec(SubjectType.CLUSTER, "", "certificates", category=Category.ADVICE)
    REHEARSAL = KindSpec(SubjectType.CLUSTER, "", "backups", category=Category.ADVICE)
    DATA_PATH = KindSpec(SubjectType.CLUSTER, "", "data path", category=Category.ADVICE)
    ADDRESS_SHORTAGE = KindSpec(SubjectType.CLUSTER, "", "addresses", category=Category.ADVICE)
    HAPROXY = KindSpec(SubjectType.NODE, "", "haproxy", category=Category.ADVICE)
    SOLE_MANAGER = KindSpec(SubjectType.NODE, "", "volumes", category=Category.ADVICE)
    STRANDED_VOLUME = KindSpec(SubjectType.SERVICE, "", "volumes", category=Category.ADVICE)
    UNCOPIED_VOLUME = KindSpec(SubjectType.VOLUME, "", "volumes", category=Category.ADVICE)
    UNPROTECTED_SECRETS = KindSpec(SubjectType.CLUSTER, "secrets", "backups", category=Category.ADVICE)
    SHARED_HOSTNAME = KindSpec(SubjectType.SERVICE, "", "web", category=Category.ADVICE)
    PUBLISHED_DATABASE = KindSpec(SubjectType.SERVICE, "", "ports", category=Category.ADVICE)


class DeployProblemKind(StrEnum):
    POLL_FAILED = "poll_failed"
    BUILD_FAILED = "build_failed"
    COMMIT_BLOCKED = "commit_blocked"
    ROLLED_BACK = "rolled_back"
    UPDATE_PAUSED = "update_paused"


class DeployProblem(NamedTuple):
    """Identifies a followed stack's problem for which a form of `stack sync` is the remedy, so that the dashboard can offer it.

    `restricting_user` is the deploy user whose changes await approval, if any. `warnings` are those of the checks that
    block the commit, without their remedies. `admin_command` is set if the commit needs the admin role.
    """

    kind: DeployProblemKind
    build: int = 0
    commit: str = ""
    restricting_user: str = ""
    warnings: str = ""
    admin_command: str = ""


class Finding(NamedTuple):
    """Describes one problem. `level` is ERROR or WARNING, and `subject` is the name of the affected object, if there is one.

    `alert_subject` replaces `subject` in the key of the finding's alert. Keys are stored, so a changed one is notified again.
    """

    kind: Kind
    level: str
    subject: str
    text: str
    remedy: str = ""
    stack: str = ""
    alert_subject: str | None = None
    deploy_problem: DeployProblem | None = None
    cause: Cause | None = None
    upgrade: Upgrade | None = None

    @classmethod
    def from_doctor_finding(cls, kind: Kind, subject: str, finding: DoctorFinding) -> Finding:
        return cls(kind, finding.level, subject, finding.text, finding.next)

    @property
    def node(self) -> str:
        """The name of the node that the text calls "this node", or ""."""
        return self.subject if self.kind.value.subject_type is SubjectType.NODE else ""

    @property
    def labeled_alert_subject(self) -> str:
        """The subject of the finding's alert, which identifies it within its topic."""
        subject = self.subject if self.alert_subject is None else self.alert_subject
        label = self.kind.value.alert_label
        return f"{subject} ({label})" if label else subject

    @property
    def identity(self) -> Hashable:
        """What duplicates have in common. Several stacks can report one log server, each with the error that its node got."""
        return self.labeled_alert_subject if self.kind is Kind.LOG_SERVER else self

    def to_doctor_finding(self) -> DoctorFinding:
        topic = self.kind.value.doctor_topic
        return DoctorFinding(level=self.level, topic=topic, text=self.text, next=self.remedy, node=self.node)
