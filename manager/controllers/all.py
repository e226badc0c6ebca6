"""Lists the controllers that a leader runs."""

from __future__ import annotations

from manager.commit_builds import CommitBuilds
from manager.context import Context
from manager.controllers.autoscale.autoscaler import Autoscaler
from manager.controllers.certificates.controller import (
    AcmeContactUpdater,
    CertificateIssuer,
    CertificatePlanner,
    PreviewCertificateIssuer,
)
from manager.controllers.certificates.listed_orders import create_listed_issuers
from manager.controllers.certificates.listed_probes import ListedHostnameProber
from manager.controllers.certificates.reachability import FailingHostnameProber
from manager.controllers.cluster_backups import CaptureBackup, ClusterBackupController
from manager.controllers.compose_imports import ComposeImportController
from manager.controllers.gitops import GitOpsController
from manager.controllers.hostname_lists import HostnameListPoller
from manager.controllers.image_check import ImageCheckController
from manager.controllers.load.controller import LoadController
from manager.controllers.members import ManagerMembershipController
from manager.controllers.notifications.announcer import DeployAnnouncer
from manager.controllers.notifications.delivery import send_heartbeat, send_notification
from manager.controllers.notifications.heartbeats import HeartbeatSender
from manager.controllers.notifications.notifier import AlertNotifier, AlertRecorder
from manager.controllers.registry_credentials.refresher import RegistryCredentialRefresher
from manager.controllers.requests.controller import RequestFailureController
from manager.controllers.requests.releases import ReleaseCountController
from manager.controllers.requests.updates import UpdateResponseController
from manager.controllers.runner import Controller
from manager.controllers.stack_builds import StackBuildController
from manager.controllers.stop_timeouts import StopTimeoutController
from manager.controllers.volume_restores import VolumeRestoreController
from manager.local_daemon import LocalDaemonClient
from manager.state.backups.rehearsal import is_rehearsal


def all_controllers(
    context: Context,
    daemon: LocalDaemonClient,
    builds: CommitBuilds,
    capture: CaptureBackup,
    replace_managers_after: float,
) -> list[Controller]:
    essential: list[Controller] = [
        ManagerMembershipController(context.store, context.group, replace_managers_after),
        RegistryCredentialRefresher(context, daemon.log_in),
        Autoscaler(context.store, context.dispatcher.query_loads),
        RequestFailureController(context.store, context.dispatcher.query_loads),
        LoadController(context.store, context.dispatcher.query_usage),
        ReleaseCountController(context.store, context.dispatcher.query_loads),
        UpdateResponseController(context.store, context.dispatcher.query_loads),
        StopTimeoutController(context.store, daemon.kill_container),
        VolumeRestoreController(context.store, context.vault, daemon.restore_volume),
        ComposeImportController(context.store, daemon.advance_import),
    ]
    if is_rehearsal(context.store.view()):
        return essential  # the others deploy, or act on accounts and receivers that the real cluster uses
    probe = context.hostname_checker.probe_reachability
    return [
        *essential,
        GitOpsController(context.store, context.vault, daemon.poll_repository),
        StackBuildController(context.store, context.vault, builds.deploy_commit),
        ClusterBackupController(context.store, context.vault, capture, daemon.save_cluster_backup),
        ImageCheckController(context.store, context.vault, daemon.look_up_tag),
        AlertRecorder(context),
        AlertNotifier(context, send_notification),
        DeployAnnouncer(context, send_notification),
        HeartbeatSender(context, send_heartbeat),
        CertificatePlanner(context.store),
        CertificateIssuer(context.store, context.vault, probe),
        PreviewCertificateIssuer(context.store, context.vault, probe),
        FailingHostnameProber(context.store, probe),
        HostnameListPoller(context.store, context.dispatcher.query_loads),
        ListedHostnameProber(context.store, probe),
        *create_listed_issuers(context.store, context.vault, probe),
        AcmeContactUpdater(context.store, context.vault),
    ]
