"""The root type of every serialized format.

The keys identify the formats in the recorded releases and must never change. The values are ordinary references, which follow
renames and moves like any other code.
"""

from typing import Any

import cli.dashboard.server
import common.auth.caller
import common.auth.value_redaction
import common.identity.certificate
import common.identity.identity
import common.identity.manager_start
import common.identity.requests
import common.identity.tls
import common.identity.token
import common.model.account
import common.model.container
import common.model.network
import common.model.node
import common.model.receiver
import common.model.registry
import common.model.secret
import common.model.service
import common.model.shared
import common.model.stack
import common.model.target
import common.model.task
import common.model.user
import common.model.volume_placement
import common.model.web
import common.net.store_api
import common.net.tunnel_api
import common.protocol.access_audit
import common.protocol.attachment_api
import common.protocol.backup_api
import common.protocol.checkup
import common.protocol.cluster_backup
import common.protocol.cluster_recovery
import common.protocol.compose_import_api
import common.protocol.doctor
import common.protocol.domain_listener
import common.protocol.editable_revision
import common.protocol.gitops_api
import common.protocol.node_data
import common.protocol.project_files_api
import common.protocol.references
import common.protocol.registry_api
import common.protocol.slot_pins
import common.protocol.tag_lookup_api
import common.protocol.task_start
import common.protocol.users_api
import common.protocol.volume_locations
import common.protocol.volume_usage
import common.protocol.wire
import common.settings
import manager.api.access.tokens
import manager.api.access.users
import manager.api.cluster.balance
import manager.api.cluster.swarm
import manager.api.data_path.encryption
import manager.api.images.image_check
import manager.api.previews
import manager.api.services.job_runs
import manager.api.services.start_stop
import manager.api.stacks.connect
import manager.api.stacks.followed_name
import manager.api.stacks.service_upgrade
import manager.api.stacks.stack_removal
import manager.api.status.summaries
import manager.api.volumes.salvage
import manager.api.volumes.volume_choice
import manager.api.volumes.volume_losses
import manager.api.volumes.volumes
import manager.api.web.dashboard_domain
import manager.auth.ca.external
import manager.auth.oidc.provider
import manager.controllers.certificates.account
import manager.controllers.certificates.endpoints
import manager.controllers.certificates.issuing
import manager.controllers.notifications.destination
import manager.controllers.notifications.endpoints
import manager.controllers.notifications.formatting
import manager.controllers.notifications.outage_peers
import manager.controllers.registry_credentials.credential_helper
import manager.controllers.registry_credentials.endpoints
import manager.dispatcher.p2p.index
import manager.dispatcher.p2p.tracker
import manager.dispatcher.remote.managers
import manager.dispatcher.usage.points
import manager.loops.base
import manager.loops.updates.rollout
import manager.loops.workqueue
import manager.recovery.backup.restoring
import manager.recovery.migration.endpoints
import manager.recovery.migration.store_location
import manager.scheduling.scheduler.usage
import manager.stacks.gitops.settings_update
import manager.stacks.plans.plan
import manager.state.access.audit
import manager.state.images.cluster_credentials
import manager.state.tasks.task_counts
import manager.store.audit_trail
import manager.store.base
import manager.store.codec
import manager.store.etcd.keys
import manager.store.etcd.loader
import manager.store.etcd.log
import manager.store.etcd.proposer
import manager.store.etcd.standby
import manager.store.etcd.wire
import manager.store.indices
import manager.store.raft.core.messages
import manager.store.raft.core.state
import manager.store.raft.core.types
import manager.store.raft.joining
import manager.store.raft.membership
import manager.store.raft.node
import manager.store.raft.peers.peers
import manager.store.raft.peers.wire
import manager.store.raft.stats
import manager.store.raft.wal
import manager.store.transaction
import manager.validation.preview_limits
import manager.validation.swarm
import shoal.data_format
import worker.agent.base
import worker.agent.tasks.actions
import worker.api.backups.backup_files
import worker.api.backups.backup_targets
import worker.api.backups.backups
import worker.api.builds.build
import worker.api.cluster.remote_access
import worker.api.cluster.swarm
import worker.api.cluster.volumes
import worker.api.containers.archive
import worker.api.containers.containers
import worker.api.containers.execs
import worker.api.dashboard
import worker.api.images.images
import worker.api.networks.networks
import worker.api.tunnel.listing
import worker.api.volumes
import worker.builder.base
import worker.builder.buildkit.attributes
import worker.builder.buildkit.exports
import worker.builder.buildkit.llb
import worker.builder.buildkit.protobuf
import worker.builder.cachemounts
import worker.builder.container
import worker.builder.dockerfile.instructions
import worker.builder.dockerfile.lines
import worker.builder.dockerfile.parse
import worker.builder.files.file_metadata
import worker.builder.files.mirror
import worker.builder.plan
import worker.builder.pruning
import worker.builder.runmounts
import worker.builder.runstep
import worker.builder.snapshot
import worker.engine.bundle.exec_spec
import worker.engine.container.log_archive
import worker.engine.container.record
import worker.engine.lifecycle.freezer
import worker.engine.lifecycle.log_sender
import worker.engine.lifecycle.update
import worker.engine.resource_usage
import worker.host.cdi
import worker.host.events
import worker.images.base
import worker.images.catalog
import worker.images.config
import worker.images.distribution.credentials
import worker.images.distribution.pull
import worker.images.layers
import worker.images.load_archive
import worker.images.registry.manifest_parser
import worker.images.rootfs
import worker.membership.address_check
import worker.membership.addresses
import worker.membership.stand_in
import worker.network.base
import worker.network.checks
import worker.network.doctor.foreign_firewalls
import worker.network.firewall.closed_forwarding
import worker.network.firewall.firewall
import worker.network.firewall.host_forwarding
import worker.network.kernel.links
import worker.network.kernel.rtnl
import worker.network.model.live
import worker.network.model.options
import worker.network.model.records
import worker.network.names.files
import worker.network.names.resolver_supervisor
import worker.network.overlay.forwarding
import worker.network.overlay.overlays
import worker.network.overlay.tunnels
import worker.network.relay.wire
import worker.network.sandbox.plumbing
import worker.network.services.balance
import worker.network.services.foreign_ports
import worker.network.services.service_ports
import worker.network.services.vips
import worker.network.wireguard.config
import worker.network.wireguard.device
import worker.network.wireguard.keys
import worker.peers.manager_moves
import worker.proxy.accesslog
import worker.proxy.history.counters
import worker.proxy.plan
import worker.proxy.proxy
import worker.proxy.sites
import worker.proxy.slots
import worker.runtime.base
import worker.runtime.layout
import worker.runtime.logdrivers.base
import worker.runtime.logdrivers.connection
import worker.storage.backups.file_entries
import worker.storage.backups.files
import worker.storage.backups.from_replica
import worker.storage.backups.latest
import worker.storage.backups.repo_store
import worker.storage.backups.repository
import worker.storage.backups.snapshots
import worker.storage.backups.timing
import worker.storage.fencing.deadline_file
import worker.storage.fencing.held_promises
import worker.storage.fencing.offer_file
import worker.storage.fencing.peer_lease_server
import worker.storage.recovery.journal
import worker.storage.replication.manifest
import worker.storage.replication.receiver
import worker.storage.replication.replica_store
import worker.storage.replication.steps
import worker.volumes.base
import worker.volumes.epoch_record
import worker.volumes.project_index
import worker.volumes.project_record
import worker.volumes.project_split
import worker.volumes.sync_journal


class _GitFetchResponse(common.protocol.gitops_api.PollRepositoryResponse, frozen=True, kw_only=True):
    """Keeps the body of a deploy frozen. Releases up to 0.2.0 recorded it only in this response, which no longer carries it."""

    deployment: common.model.Deployment | None = None


# The objects of the store.
STORED: dict[str, Any] = {
    "stored cluster": common.model.node.Cluster,
    "stored node": common.model.node.Node,
    "stored service": common.model.service.Service,
    "stored task": common.model.task.Task,
    "stored network": common.model.network.Network,
    "stored volume removal": common.model.secret.Volume,
    "stored secret": common.model.secret.Secret,
    "stored config": common.model.secret.Config,
    "stored stack": common.model.stack.Stack,
    "stored user": common.model.user.User,
    "stored notification receiver": common.model.receiver.Receiver,
    "stored listed hostname": common.model.web.ListedHostname,
    "stored web certificate": common.model.web.WebCertificate,
    "stored stack variables": common.model.StackVariables,
    "stored preview": common.model.Preview,
    "stored preview group": common.model.PreviewGroup,
    "stored slot pin": common.model.SlotPin,
    "stored volume placement": common.model.volume_placement.VolumePlacement,
    "stored backup target": common.model.target.BackupTarget,
    "stored registry account": common.model.account.ClusterCredentials,
    "stored registry tag": common.model.registry.RegistryTag,
    "stored registry manifest": common.model.registry.RegistryManifest,
    "stored registry blob": common.model.registry.RegistryBlob,
    "stored registry content": common.model.registry.RegistryContent,
}

# Parts of several formats. Naming them here records their fields only once.
SHARED: dict[str, Any] = {
    "service spec": common.model.service.ServiceSpec,
    "task spec": common.model.service.TaskSpec,
    "task status": common.model.task.TaskStatus,
    "node description": common.model.node.NodeDescription,
    "cluster spec": common.model.node.ClusterSpec,
    "container config": common.model.container.ContainerConfig,
    "host config": common.model.container.HostConfig,
    "endpoint settings": common.model.container.EndpointSettings,
    "mount": common.model.shared.Mount,
    "web route": common.model.web.WebRoute,
    "doctor finding": common.protocol.checkup.DoctorFinding,
    "node identity": common.identity.identity.NodeIdentity,
    "backup target credentials": common.model.target.Target,
    "sealed backup target": common.model.target.SealedTarget,
    "lifecycle hook": common.model.service.Hook,
}

# The replicated log, in Raft and in etcd, and cluster backups.
LOG: dict[str, Any] = {
    "log entry": manager.store.codec._Entry,
    "log snapshot": manager.store.codec._Snapshot,
    "audit record": manager.state.access.audit.AuditRecord,
    "audit record prefix": manager.store.audit_trail._RecordOrigin,
    "sealed ACME order": manager.controllers.certificates.issuing.PendingAcmeOrder,
    "sealed notification target": manager.controllers.notifications.destination.NotificationDestination,
    "sealed registry login": manager.state.images.cluster_credentials.RegistryLogin,
    "Raft WAL record": manager.store.raft.wal.WalRecord,
    "Raft entry": manager.store.raft.core.types.RaftEntry,
    "Raft snapshot": manager.store.raft.core.types.RaftSnapshot,
    "Raft configuration": manager.store.raft.core.types.RaftMemberConfig,
    "etcd snapshot pointer": manager.store.etcd.keys.EtcdSnapshotPointer,
    "etcd entry frame": manager.store.etcd.keys.EtcdLogFrame,
    "cluster backup header": common.protocol.cluster_backup.BackupHeader,
    "cluster backup body": common.protocol.cluster_backup.ClusterBackupContent,
    "cluster backup state": common.protocol.cluster_backup.StoreSnapshotOutline,
}

# Messages between nodes, and between the processes of a node.
MESSAGES: dict[str, Any] = {
    "session message from a worker": common.protocol.wire.FromWorker,
    "session message from a manager": common.protocol.wire.FromManager,
    "session message tag": common.protocol.wire._MessageTag,
    "assignments": common.protocol.wire.Assignments,
    "Raft message": manager.store.raft.core.messages.Message,
    "Raft stream hello": manager.store.raft.peers.wire.RaftStreamHello,
    "Raft stream welcome": manager.store.raft.peers.wire.RaftStreamWelcome,
    "Raft snapshot transfer header": manager.store.raft.peers.wire.SnapshotStreamHeader,
    "Raft join request": manager.store.raft.joining.RaftJoinRequest,
    "Raft join response": manager.store.raft.joining.RaftJoinResponse,
    "forwarded heartbeats": manager.dispatcher.remote.managers.NodeIdList,
    "forwarded heartbeats response": manager.dispatcher.remote.managers.LeaderHeartbeatAck,
    "outage report": manager.controllers.notifications.outage_peers.OutageReport,
    "forwarded usage request": manager.dispatcher.remote.managers.UsageRequest,
    "forwarded blob inventory": manager.dispatcher.p2p.tracker.ForwardedBlobReports,
    "forwarded blob source request": manager.dispatcher.p2p.tracker.ForwardedBlobSourceRequest,
    "caller header": common.auth.caller.Caller,
    "node join request": common.identity.requests.JoinRequest,
    "node certificate renewal request": common.identity.requests.RenewCertificateRequest,
    "node certificate response": common.identity.requests.CertificateResponse,
    "manager start message": common.identity.manager_start.ManagerStartParams,
    "cluster restore request": common.protocol.cluster_backup.PrepareRestoreRequest,
    "cluster backup save request": common.protocol.cluster_recovery.SaveBackupRequest,
    "cluster backup save response": common.protocol.cluster_recovery.SaveBackupResponse,
    "cluster backup inventory": common.protocol.cluster_recovery.BackupInventory,
    "collected doctor findings": common.protocol.checkup.ClusterCheckup,
    "network attachment request": common.protocol.attachment_api.NetworkAttachRequest,
    "network attachment response": common.protocol.attachment_api.NetworkAttachResponse,
    "network detachment request": common.protocol.attachment_api.NetworkDetachRequest,
    "network lookup request": common.protocol.attachment_api.NetworkLookupRequest,
    "network lookup response": common.protocol.attachment_api.NetworkLookupResponse,
    "node location": common.net.tunnel_api.NodeLocation,
    "container location": common.net.tunnel_api.ContainerLocation,
    "container lookup response": worker.api.tunnel.listing._ContainerRef,
    "node usage sample": worker.engine.resource_usage.UsageSample,
    "variable expressions": common.model.variables.ExpressionHistory,
    "variables update": common.model.variables.VariablesUpdate,
    "env file upload": common.model.variables.EnvFileUpload,
    "Git fetch request": common.protocol.gitops_api.PollRepositoryRequest,
    "Git fetch response": _GitFetchResponse,
    "Git poll response": common.protocol.gitops_api.PollRepositoryResponse,
    "Git deploy request": common.protocol.gitops_api.DeployCommitRequest,
    "Git deploy event": common.protocol.gitops_api.BuildEvent,
    "follow update": manager.stacks.gitops.settings_update.FollowUpdate,
    "connect request": manager.api.stacks.connect.ConnectRequest,
    "repository inspection request": manager.api.stacks.followed_name.InspectionRequest,
    "data loss warnings": common.protocol.node_data.DataLossWarnings,
    "init result": common.protocol.node_data.InitResult,
    "node data report": common.protocol.node_data.NodeDataReport,
    "reference query": common.protocol.references.ReferenceQuery,
    "task start progress": common.protocol.task_start.TaskStartProgress,
    "remote volume query": common.protocol.volume_locations.RemoteVolumeQuery,
    "remote volume": common.protocol.volume_locations.RemoteVolume,
    "node volume": common.protocol.volume_usage.NodeVolume,
    "project files check request": common.protocol.project_files_api.CheckFilesRequest,
    "project files check response": common.protocol.project_files_api.CheckFilesResponse,
    "compose env files": common.protocol.compose_import_api.ProjectEnvFiles,
    "compose import report": common.protocol.compose_import_api.ImportReport,
    "backup site request": common.protocol.backup_api.BackupSiteRequest,
    "backup site response": common.protocol.backup_api.BackupSite,
    "in-place restore request": common.protocol.backup_api.BeginRestoreRequest,
    "volume restored report": common.protocol.backup_api.RestoredVolume,
    "backup from replica request": worker.storage.backups.from_replica.ReplicaBackupRequest,
    "domain listener config": common.protocol.domain_listener.DomainListenerConfig,
    "API listener config": common.protocol.users_api.ApiListenerConfig,
    "user list update": common.protocol.users_api.UsersUpdate,
    "private values of a stack": common.auth.value_redaction.StackValues,
    "credential use report": common.protocol.users_api.CredentialUseReport,
    "dashboard token request": common.protocol.users_api.DashboardTokenRequest,
    "dashboard token response": common.protocol.users_api.DashboardToken,
    "server certificate request": common.protocol.users_api.ServerCertificateRequest,
    "manager move": worker.peers.manager_moves.ManagerMove,
    "peer lease request": worker.storage.fencing.peer_lease_server.NoFailoverPromiseRequest,
    "peer lease offer": worker.storage.fencing.held_promises.PromiseOffer,
    "peer lease release request": worker.storage.fencing.held_promises.PromiseReleaseRequest,
    "peer lease release response": worker.storage.fencing.held_promises.PromiseReleaseResponse,
    "replica state response": worker.storage.replication.receiver.ReplicaStateResponse,
    "replica commit": worker.storage.replication.replica_store.ReplicaSyncCommit,
    "replication step": worker.storage.replication.steps.AnyStep,
    "relay configuration": worker.network.relay.wire.PortRelayConfig,
    "relay response": worker.network.relay.wire.RelayBindErrors,
    "registry manifest lookup": common.protocol.registry_api.FindManifest,
    "registry manifest lookup response": common.protocol.registry_api.FoundManifest,
    "registry blob lookup": common.protocol.registry_api.FindBlob,
    "registry blob lookup response": common.protocol.registry_api.FoundBlob,
    "registry blob upload": common.protocol.registry_api.PutBlob,
    "registry blob mount": common.protocol.registry_api.MountBlob,
    "registry manifest upload": common.protocol.registry_api.PutManifest,
    "registry manifest upload response": common.protocol.registry_api.MissingDigests,
    "registry deletion": common.protocol.registry_api.RegistryDeleteRequest,
    "registry deletion response": common.protocol.registry_api.RegistryDeleteResult,
    "registry listing": common.protocol.registry_api.RegistryListRequest,
    "registry listing response": common.protocol.registry_api.RegistryNameList,
    "registry referrers lookup": common.protocol.registry_api.FindReferrers,
    "registry referrers lookup response": common.protocol.registry_api.Referrers,
    "accepted image request": common.protocol.registry_api.TaskImageRequest,
    "accepted image report": common.protocol.registry_api.PutAcceptedImage,
    "accepted image response": common.protocol.registry_api.AcceptedDigest,
    "registry held blobs report": common.protocol.registry_api.StoredBlobsReport,
    "registry cache use report": common.protocol.registry_api.CacheUseReport,
    "registry cache eviction": common.protocol.registry_api.EvictCachedImages,
    "registry cache eviction response": common.protocol.registry_api.EvictedContent,
    "registry replication check": common.protocol.registry_api.CheckBlobReplication,
    "registry replication check response": common.protocol.registry_api.BlobReplicationStatus,
    "registry sources lookup": common.protocol.registry_api.FindBlobSources,
    "registry sources lookup response": common.protocol.registry_api.BlobSources,
}

# Files on disk.
FILES: dict[str, Any] = {
    "settings": common.settings.DaemonSettings,
    "data directory stamp": shoal.data_format.DataFormatStamp,
    "sealed node keys": common.identity.identity.NodeSecretKeys,
    "stand-in certificate file": worker.membership.stand_in.StandInCertificate,
    "proxy request counters file": worker.proxy.history.counters.CounterState,
    "store location file": manager.recovery.migration.store_location.StoreRecord,
    "store certificates": common.net.store_api.StoreCertificates,
    "store check before a join": common.identity.requests.StoreCheckResponse,
    "usage history file": manager.dispatcher.usage.points.UsagePoint,
    "archived log description": worker.engine.container.log_archive.ArchivedTask,
    "container record file": worker.engine.container.record.ContainerRecord,
    "container state file": worker.engine.container.record.ContainerState,
    "container launch file": worker.runtime.base.ContainerLaunchSpec,
    "log driver position file": worker.engine.lifecycle.log_sender.LogCursor,
    "image record file": worker.images.catalog.ImageRecord,
    "layer record file": worker.images.layers.Layer,
    "root file system record file": worker.images.rootfs.RootfsRecord,
    "volume record file": worker.volumes.base.VolumeInfo,
    "project files index entry": worker.volumes.project_index.IndexedFile,
    "journal of synced files": worker.volumes.sync_journal.SyncJournal,
    "project files delivery journal": worker.volumes.project_record.DeliveryJournal,
    "project volume splits": worker.volumes.project_split.PathSplits,
    "project files delivery record": worker.volumes.project_record.StoredDeliveryRecord,
    "volume placement file": worker.volumes.epoch_record.VolumeEpochRecord,
    "replica metadata file": worker.storage.replication.replica_store.ReplicaMetadata,
    "replica file list entry": worker.storage.replication.manifest.FileManifestEntry,
    "granted leases file": worker.storage.fencing.peer_lease_server.StoredNoFailoverPromises,
    "offered promises file": worker.storage.fencing.offer_file.StoredOffers,
    "suspension marker file": worker.engine.lifecycle.freezer.Suspension,
    "fencing deadline file": worker.storage.fencing.deadline_file.FencingDeadline,
    "recovery journal file": worker.storage.recovery.journal.RecoveryJournal,
    "backup plan status file": worker.storage.backups.timing.BackupStatus,
    "latest backup file": worker.storage.backups.latest._LatestBackup,
    "network sandbox file": worker.network.model.records.SandboxRecord,
    "closed forwarding file": worker.network.firewall.closed_forwarding.ClosedForwarding,
    "forwarding record file": worker.network.firewall.host_forwarding._ForwardingRecord,
    "port hold file": worker.network.services.foreign_ports.PortHold,
    "WireGuard keyring file": worker.network.wireguard.keys.WireGuardKeyring,
    "build cache mount file": worker.builder.cachemounts.CacheMount,
    "build snapshot file": worker.builder.snapshot.BuildSnapshot,
    "build context mirror item": worker.builder.files.file_metadata.FileMetadata,
    "build context mirror state": worker.builder.files.mirror._MirrorState,
}

# Requests and responses of the API.
API: dict[str, Any] = {
    "container create request": worker.api.containers.containers.ContainerCreateRequest,
    "container update request": worker.engine.lifecycle.update.ContainerUpdateRequest,
    "container file removal request": worker.api.containers.archive._RemovePathsRequest,
    "exec create request": worker.engine.bundle.exec_spec.ExecRequest,
    "exec start request": worker.api.containers.execs._ExecStartRequest,
    "engine event": worker.host.events.EngineEvent,
    "build output option": worker.api.builds.build.BuildOutputSpec,
    "build event": worker.builder.base.BuildEvent,
    "base image policy": worker.builder.base.BasePolicy,
    "registry credentials header": worker.images.distribution.credentials.RegistryCredentials,
    "network inspect response": common.model.network.NetworkInspect,
    "image prune request": worker.api.images.images._PruneByDigestRequest,
    "network connect request": worker.api.networks.networks.NetworkConnectRequest,
    "network disconnect request": worker.api.networks.networks.NetworkDisconnectRequest,
    "network prune response": worker.api.networks.networks._PruneResponse,
    "network doctor request": common.protocol.doctor.NetworkDiagnosisRequest,
    "network doctor response": common.protocol.doctor.NetworkDiagnosis,
    "access report": common.protocol.access_audit.AccessReport,
    "doctor request": common.protocol.checkup.CheckupRequest,
    "doctor response": common.protocol.checkup.CheckupReport,
    "remote access request": worker.api.cluster.remote_access.EnableRemoteAccessRequest,
    "node absence response": common.protocol.checkup.NodeStopImpact,
    "volume create request": worker.api.volumes.VolumeCreateRequest,
    "pin listing": common.protocol.slot_pins.PinListing,
    "repin request": common.protocol.slot_pins.RepinRequest,
    "repin result": common.protocol.slot_pins.RepinResult,
    "shared paths request": common.protocol.slot_pins.SharedPathsRequest,
    "volume choice request": manager.api.volumes.volume_choice.ChooseVolumeRequest,
    "services start request": manager.api.services.start_stop.StartServicesRequest,
    "services stop request": manager.api.services.start_stop.StopServicesRequest,
    "preview group request": manager.api.previews.PreviewGroupRequest,
    "preview defaults label": manager.validation.preview_limits._AppliedDefaults,
    "stack removal request": manager.api.stacks.stack_removal.StackRemovalRequest,
    "volume move request": manager.api.volumes.volumes.MoveVolumeRequest,
    "volume salvage request": manager.api.volumes.salvage.SalvageVolumeRequest,
    "volume revert request": manager.api.volumes.volume_losses.RevertVolumeRequest,
    "volume settings request": manager.api.volumes.volumes.VolumeSettingsRequest,
    "cluster backup schedule request": common.protocol.cluster_recovery.SetBackupScheduleRequest,
    "cluster backup schedule update": common.protocol.cluster_recovery.UpdateBackupScheduleRequest,
    "cluster backup schedule": common.protocol.cluster_recovery.BackupScheduleResponse,
    "cluster recovery request": common.protocol.cluster_recovery.RecoverRequest,
    "cluster recovery summary": common.protocol.cluster_recovery.RecoverySummary,
    "volume backup request": worker.api.backups.backups.BackupRequest,
    "volume snapshots request": worker.api.backups.backups.ListBackupSnapshotsRequest,
    "volume snapshot": worker.storage.backups.snapshots.BackupSnapshot,
    "volume snapshot listing": worker.api.backups.backups.SnapshotListing,
    "unique volume request": worker.api.cluster.volumes.CreateUniqueVolumeRequest,
    "volume restore plan": worker.storage.backups.snapshots.RestorePlan,
    "volume restore request": worker.api.backups.backups.RestoreVolumeRequest,
    "backup files request": worker.api.backups.backup_files.BackupFilesRequest,
    "backup download head": worker.storage.backups.files.BackupDownload,
    "backup check request": worker.api.backups.backups.CheckBackupRepoRequest,
    "backup target update request": worker.api.backups.backup_targets.UpdateBackupTargetRequest,
    "expected backups": common.protocol.backup_api.ExpectedBackups,
    "backup credentials request": worker.api.backups.backup_targets.ParseCredentialsRequest,
    "backup credentials": worker.api.backups.backup_targets.ParsedCredentials,
    "backup target create request": worker.api.backups.backup_targets.CreateBackupTargetRequest,
    "backup target create response": worker.api.backups.backup_targets.BackupTargetCreatedResponse,
    "backup target key request": worker.api.backups.backup_targets.BackupTargetKeyRequest,
    "backup target list item": worker.api.backups.backup_targets.BackupTargetSummary,
    "swarm init request": manager.validation.swarm.SwarmInitRequest,
    "swarm join request": worker.api.cluster.swarm.SwarmJoinRequest,
    "swarm unlock request": worker.api.cluster.swarm.SwarmUnlockRequest,
    "join tokens": common.model.node.JoinTokens,
    "store migration request": manager.recovery.migration.endpoints.MigrateStoreRequest,
    "encryption request": manager.api.data_path.encryption.EncryptionRequest,
    "dashboard domain request": manager.api.web.dashboard_domain.DashboardDomainRequest,
    "image check request": manager.api.images.image_check.ImageCheckRequest,
    "service upgrade request": manager.api.stacks.service_upgrade.UpgradeRequest,
    "tag lookup": common.protocol.tag_lookup_api.TagLookup,
    "tag lookup result": common.protocol.tag_lookup_api.TagLookupResult,
    "rebalance request": manager.api.cluster.balance.RebalanceRequest,
    "job run request": manager.api.services.job_runs.RunJobRequest,
    "stack plan": manager.stacks.plans.plan.DeployPlan,
    "watched node": manager.api.status.summaries.NodeSummary,
    "watched service": manager.api.status.summaries.ServiceSummary,
    "watched task": manager.api.status.summaries.TaskSummary,
    "watched stack": manager.api.status.summaries.StackSummary,
    "user create request": manager.api.access.users.CreateUserRequest,
    "user update request": manager.api.access.users.UpdateUserRequest,
    "user credential request": manager.api.access.users.IssueCredentialRequest,
    "user credential response": manager.api.access.users.IssuedCredential,
    "token create request": manager.api.access.tokens.CreateTokenRequest,
    "OIDC provider response": common.protocol.users_api.OidcProviderInfo,
    "OIDC sign-in request": common.protocol.users_api.SignInRequest,
    "OIDC sign-in response": common.protocol.users_api.SignInResponse,
    "web settings request": manager.controllers.certificates.endpoints.WebSettingsRequest,
    "registry account request": manager.controllers.registry_credentials.endpoints.RegistryLoginRequest,
    "registry settings request": common.protocol.registry_api.RegistryConfigRequest,
    "registry garbage collection request": common.protocol.registry_api.CollectGarbage,
    "registry garbage collection response": common.protocol.registry_api.GarbageCollectionResult,
    "registry usage response": common.protocol.registry_api.RegistryUsage,
    "notification receiver request": manager.controllers.notifications.endpoints.CreateAlertReceiverRequest,
    "notification webhook body": manager.controllers.notifications.formatting.Notification,
    "deploy webhook body": manager.controllers.notifications.formatting.DeployNotification,
    "dashboard ticket request": cli.dashboard.server.DashboardLoginRequest,
    "editable revision": common.protocol.editable_revision.EditableRevision,
    "dashboard compose file request": worker.api.dashboard.ComposeTextRequest,
    "task action metric label": worker.agent.tasks.actions.TaskActionKind,
}

# Formats that other programs define. A newly read field of theirs may be required.
EXTERNAL: dict[str, Any] = {
    "Dockerfile parser directives": worker.builder.dockerfile.lines.ParserDirectives,
    "OCI image config": worker.images.config.ImageConfig,
    "OCI image manifest": worker.images.config.Manifest,
    "OCI index of a pull": worker.images.distribution.pull.ImageIndex,
    "OCI index of an archive": worker.images.load_archive._Index,
    "OCI manifest of a push": worker.images.registry.manifest_parser._Document,
    "OCI runtime config": worker.runtime.layout._OciConfig,
    "Docker archive manifest": worker.images.load_archive._DockerImage,
    "Docker credential helper response": manager.controllers.registry_credentials.credential_helper._HelperResponse,
    "CDI spec": worker.host.cdi.CdiSpecFile,
    "CFSSL response": manager.auth.ca.external._SignResponse,
    "OIDC discovery document": manager.auth.oidc.provider.DiscoveryDocument,
    "OIDC token response": manager.auth.oidc.provider._TokenResponse,
    "etcd range response": manager.store.etcd.wire.RangeResponse,
    "etcd transaction response": manager.store.etcd.wire.TxnResponse,
    "etcd lease response": manager.store.etcd.wire.EtcdLease,
    "etcd keepalive response": manager.store.etcd.wire.KeepAliveResponse,
    "etcd watch response": manager.store.etcd.wire.EtcdWatchStreamLine,
    "etcd error response": manager.store.etcd.wire.EtcdErrorResponse,
    "restic snapshot": worker.storage.backups.repository._ResticSnapshot,
    "restic snapshot for retention": worker.storage.backups.repository._ResticSnapshot,
    "restic file": worker.storage.backups.file_entries._ResticNode,
    "restic statistics": worker.storage.backups.repository._ResticStats,
    "restic REST file listing": worker.storage.backups.repo_store.BackupRepoFile,
}

ROOTS = {**STORED, **SHARED, **LOG, **MESSAGES, **FILES, **API, **EXTERNAL}

# Structs whose field names never leave the process. An entry covers its subclasses.
INTERNAL: tuple[type, ...] = (
    common.identity.certificate.Certificate,
    common.identity.tls.PeerIdentity,
    common.identity.token.JoinToken,
    manager.recovery.backup.restoring.RestoredClusterState,
    manager.controllers.certificates.account.AcmeAccount,
    manager.store.etcd.standby.IncumbentLeader,
    manager.store.etcd.loader.CommittedLogFrame,
    manager.store.etcd.loader.LoadedEtcdLog,
    manager.store.etcd.log.EtcdLogOptions,
    manager.store.etcd.log._Components,
    manager.store.etcd.proposer.EtcdLogProposal,
    manager.loops.base.Requeue,
    manager.loops.updates.rollout.SlotUpdateProgress,
    manager.loops.workqueue.ReconcileBatch,
    manager.store.raft.core.state.RaftCoreSettings,
    manager.store.raft.core.state.ReadIndexResult,
    manager.store.raft.core.state.RaftReady,
    manager.store.raft.core.state.PendingReadIndex,
    manager.store.raft.core.types.PersistedRaftState,
    manager.store.raft.membership.ConsensusMember,
    manager.store.raft.node.RaftOptions,
    manager.store.raft.stats.RaftStats,
    manager.store.raft.peers.peers.RaftTransportResources,
    manager.store.raft.peers.peers.RaftTransportStats,
    manager.scheduling.scheduler.usage.NodeLoad,
    manager.dispatcher.p2p.index.BlobSourceChoice,
    manager.state.tasks.task_counts.TaskCounts,
    manager.store.base.PutObject,
    manager.store.base.DeleteObject,
    manager.store.base.ObjectChange,
    manager.store.base.CommitEvent,
    manager.store.indices.StoreIndex,
    manager.store.transaction.TransactionEdit,
    manager.store.transaction.Transaction,
    worker.builder.base.BuildContext,
    worker.builder.base.BuildRequest,
    worker.builder.container.RunStepCommand,
    worker.builder.dockerfile.instructions.Instruction,
    worker.builder.dockerfile.instructions.Command,
    worker.builder.dockerfile.instructions.RunMount,
    worker.builder.dockerfile.lines.Heredoc,
    worker.builder.dockerfile.lines.DockerfileLine,
    worker.builder.dockerfile.parse.Dockerfile,
    worker.builder.plan.BuildStage,
    worker.builder.plan.BuildPlan,
    worker.builder.pruning.BuildCacheRecord,
    worker.builder.runmounts.PreparedRunMounts,
    worker.builder.runstep._Script,
    worker.builder.snapshot.LayerStack,
    worker.builder.buildkit.attributes.BuildKitFrontendOptions,
    worker.builder.buildkit.llb.RemoteBuildSource,
    worker.builder.buildkit.exports.BuildExport,
    worker.builder.buildkit.protobuf.ProtobufMessage,  # encoded by field number
    worker.images.base.Image,
    worker.images.base.FileChange,
    worker.runtime.logdrivers.base.LogSourceContainer,
    worker.runtime.logdrivers.connection.LogServerAddress,
    worker.membership.addresses.NodeAddresses,
    worker.membership.address_check.AddressCheckResult,
    worker.network.base.NetworkSandbox,
    worker.network.base.LocalNodeInfo,
    worker.network.base.NetworkRef,
    worker.network.checks.NftTable,
    worker.network.checks.NetworkDriftCheck,
    worker.network.checks.CheckedNetworkResource,
    worker.network.doctor.foreign_firewalls.BlockingFirewallChain,
    worker.network.firewall.firewall.PortForward,
    worker.network.kernel.links.BridgeSpec,
    worker.network.kernel.rtnl.NetworkLink,
    worker.network.kernel.rtnl.NextHop,
    worker.network.model.live.BridgeFirewallRules,
    worker.network.model.options.BridgeOptions,
    worker.network.names.resolver_supervisor.SandboxDnsConfig,
    worker.network.names.resolver_supervisor.DnsResolverCallbacks,
    worker.network.names.files.ResolvConf,
    worker.network.overlay.forwarding.VxlanForwardingEntries,
    worker.network.overlay.overlays.OverlayTunnelState,
    worker.network.overlay.tunnels.VxlanSpec,
    worker.network.sandbox.plumbing.SandboxInterfaceSpec,
    worker.network.sandbox.plumbing.DefaultRoute,
    worker.network.services.balance.LoadBalancerFrontend,
    worker.network.services.balance.IngressMesh,
    worker.network.services.service_ports.ProxyProtocolPort,
    worker.network.services.service_ports.HealthPortStatus,
    worker.network.services.service_ports.PublishedPorts,
    worker.network.services.vips._SandboxVips,
    worker.network.wireguard.config.WireGuardPeer,
    worker.network.wireguard.config.WireGuardConfig,
    worker.network.wireguard.config.WireGuardChanges,
    worker.network.wireguard.device.WireGuardDeviceSpec,
    worker.network.wireguard.device.AppliedWireGuardDevice,
    worker.network.wireguard.device.ObservedWireGuardDevice,
    worker.host.cdi.CdiDevices,
    worker.images.registry.manifest_parser.ManifestInfo,
    worker.runtime.base.ExitStatus,
    worker.runtime.base.ExecSpec,
    worker.runtime.base.LogLine,
    worker.agent.tasks.actions.TaskAction,
    worker.agent.tasks.actions.TaskActionResult,
    worker.agent.base.ObservedContainer,
    worker.proxy.accesslog.AccessLogNameMap,
    worker.proxy.plan.ProxyInputs,
    worker.proxy.plan.ProxyConfigPlan,
    worker.proxy.proxy.DesiredProxyState,
    worker.proxy.sites.ServiceBackendPool,
    worker.proxy.sites.ProxySite,
    worker.proxy.slots.HAProxyServerSlot,
)
