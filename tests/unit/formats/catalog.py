"""The root type of every serialized format.

The keys identify the formats in the recorded releases and must never change. The values are ordinary references, which follow
renames and moves like any other code.
"""

from typing import Any

import cli.dashboard.server
import common.backup
import common.caller
import common.checkup
import common.doctor
import common.identity.certificate
import common.identity.identity
import common.identity.requests
import common.identity.start
import common.identity.tls
import common.identity.token
import common.model.account
import common.model.container
import common.model.home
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
import common.model.web
import common.places
import common.reach
import common.registry
import common.repository
import common.saving
import common.settings
import common.users
import common.volume_references
import common.wire
import manager.api.balance
import manager.api.glance
import manager.api.runs
import manager.api.swarm
import manager.api.tokens
import manager.api.users
import manager.api.volumes
import manager.backup.restoring
import manager.ca.external
import manager.certificates.account
import manager.certificates.endpoints
import manager.certificates.issuing
import manager.etcd.heir
import manager.etcd.keys
import manager.etcd.loader
import manager.etcd.log
import manager.etcd.proposer
import manager.etcd.wire
import manager.logins.endpoints
import manager.logins.helper
import manager.loops.base
import manager.loops.rollout
import manager.loops.workqueue
import manager.migration.endpoints
import manager.migration.places
import manager.notices.endpoints
import manager.notices.message
import manager.notices.target
import manager.raft.core.messages
import manager.raft.core.state
import manager.raft.core.types
import manager.raft.joining
import manager.raft.membership
import manager.raft.node
import manager.raft.numbers
import manager.raft.peers.peers
import manager.raft.peers.wire
import manager.raft.wal
import manager.remote.managers
import manager.scheduler.usage
import manager.sharing.index
import manager.sharing.sharing
import manager.signin.provider
import manager.stacks.plan
import manager.state.audit
import manager.state.logins
import manager.state.tally
import manager.store.base
import manager.store.codec
import manager.store.indices
import manager.store.trail
import manager.store.transaction
import manager.usage.points
import manager.validation.swarm
import shoal.stored
import worker.api.archive
import worker.api.backups
import worker.api.build
import worker.api.containers
import worker.api.dashboard
import worker.api.execs
import worker.api.networks
import worker.api.swarm
import worker.api.targets
import worker.api.volumes
import worker.backups.backups
import worker.backups.depot
import worker.backups.elsewhere
import worker.backups.retention
import worker.backups.timing
import worker.build.base
import worker.build.cachemounts
import worker.build.container
import worker.build.dockerfile.instructions
import worker.build.dockerfile.lines
import worker.build.dockerfile.parse
import worker.build.files.items
import worker.build.files.mirror
import worker.build.plan
import worker.build.pruning
import worker.build.runmounts
import worker.build.runstep
import worker.build.snapshot
import worker.buildkit.attributes
import worker.buildkit.definitions
import worker.buildkit.exports
import worker.buildkit.protobuf
import worker.copies.entries
import worker.copies.receiving
import worker.copies.shelf
import worker.copies.steps
import worker.distribution.credentials
import worker.distribution.pull
import worker.engine.bundle.execspec
import worker.engine.container.record
import worker.engine.counted
import worker.engine.lifecycle.logsending
import worker.engine.lifecycle.update
import worker.images.base
import worker.images.catalog
import worker.images.config
import worker.images.layers
import worker.images.loading
import worker.images.rootfs
import worker.lease.promises
import worker.lease.terms
import worker.logdrivers.base
import worker.logdrivers.connection
import worker.membership.addresses
import worker.membership.stand_in
import worker.membership.whereabouts
import worker.network.base
import worker.network.checks
import worker.network.doctor.obstacles
import worker.network.firewall.firewall
import worker.network.kernel.links
import worker.network.kernel.rtnl
import worker.network.model.live
import worker.network.model.options
import worker.network.model.records
import worker.network.names.dns_link
import worker.network.names.files
import worker.network.overlay.forwarding
import worker.network.overlay.overlays
import worker.network.overlay.tunnels
import worker.network.sandbox.plumbing
import worker.network.services.balance
import worker.network.services.service_ports
import worker.network.services.vips
import worker.network.wireguard.config
import worker.network.wireguard.device
import worker.network.wireguard.keys
import worker.node.cdi
import worker.node.events
import worker.registry.manifest
import worker.relay.wire
import worker.runtime.base
import worker.runtime.layout
import worker.session.actions
import worker.session.base
import worker.tunnel.listing
import worker.volumes.base
import worker.volumes.notes
import worker.web.accesslog
import worker.web.plan
import worker.web.proxy
import worker.web.sites
import worker.web.slots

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
    "stored web certificate": common.model.web.WebCertificate,
    "stored volume placement": common.model.home.VolumeHome,
    "stored backup target": common.model.target.BackupTarget,
    "stored registry account": common.model.account.RegistryAccount,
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
    "doctor finding": common.checkup.Finding,
    "node identity": common.identity.identity.Identity,
    "backup target credentials": common.model.target.Target,
    "lifecycle hook": common.model.service.Hook,
}

# The replicated log, in Raft and in etcd, and cluster backups.
LOG: dict[str, Any] = {
    "log entry": manager.store.codec._Entry,
    "log snapshot": manager.store.codec._Snapshot,
    "audit record": manager.state.audit.AuditRecord,
    "audit record prefix": manager.store.trail._CallerKey,
    "sealed ACME order": manager.certificates.issuing.PendingOrder,
    "sealed notification target": manager.notices.target.Destination,
    "sealed registry login": manager.state.logins.RegistryLogin,
    "Raft WAL record": manager.raft.wal.Record,
    "Raft entry": manager.raft.core.types.Entry,
    "Raft snapshot": manager.raft.core.types.Snapshot,
    "Raft configuration": manager.raft.core.types.Config,
    "etcd snapshot pointer": manager.etcd.keys.SnapshotPointer,
    "etcd entry frame": manager.etcd.keys.Frame,
    "cluster backup header": common.backup.BackupHeader,
    "cluster backup body": common.backup.BackupContent,
    "cluster backup state": common.backup.SnapshotOutline,
}

# Messages between nodes, and between the processes of a node.
MESSAGES: dict[str, Any] = {
    "session message from a worker": common.wire.FromWorker,
    "session message from a manager": common.wire.FromManager,
    "session message tag": common.wire._MessageTag,
    "assignments": common.wire.Assignments,
    "Raft message": manager.raft.core.messages.Message,
    "Raft stream hello": manager.raft.peers.wire.Hello,
    "Raft stream welcome": manager.raft.peers.wire.Welcome,
    "Raft snapshot transfer header": manager.raft.peers.wire.SnapshotHead,
    "Raft join request": manager.raft.joining.RaftJoinRequest,
    "Raft join response": manager.raft.joining.RaftJoinResponse,
    "forwarded heartbeats": manager.remote.managers.NodeIdList,
    "forwarded heartbeats response": manager.remote.managers.LeaderHeartbeatAck,
    "forwarded usage request": manager.remote.managers.UsageRequest,
    "forwarded blob inventory": manager.sharing.sharing.ForwardedReports,
    "forwarded blob source request": manager.sharing.sharing.ForwardedSourceRequest,
    "caller header": common.caller.Caller,
    "node join request": common.identity.requests.JoinRequest,
    "node certificate renewal request": common.identity.requests.RenewRequest,
    "node certificate response": common.identity.requests.CertificateResponse,
    "manager start message": common.identity.start.ManagerStart,
    "manager idle status": manager.api.swarm.LegacyIdleStatus,
    "cluster restore request": common.backup.PrepareRestoreRequest,
    "collected doctor findings": common.checkup.ClusterCheckup,
    "network attachment request": common.places.AttachRequest,
    "network attachment response": common.places.AttachResponse,
    "network detachment request": common.places.DetachRequest,
    "network lookup request": common.places.NetworkLookupRequest,
    "network lookup response": common.places.NetworkLookupResponse,
    "node location": common.reach.NodeLocation,
    "container location": common.reach.ContainerLocation,
    "container lookup response": worker.tunnel.listing._ContainerRef,
    "node usage sample": worker.engine.counted.UsageSample,
    "Git fetch request": common.repository.FetchProjectRequest,
    "Git fetch response": common.repository.FetchProjectResponse,
    "volume reference query": common.volume_references.ReferenceQuery,
    "backup site request": common.saving.BackupSiteRequest,
    "backup site response": common.saving.BackupSite,
    "volume restored report": common.saving.RestoredVolume,
    "backup from replica request": worker.backups.elsewhere.ReplicaBackupRequest,
    "user list update": common.users.UsersUpdate,
    "credential use report": common.users.CredentialUseReport,
    "dashboard token request": common.users.DashboardTokenRequest,
    "dashboard token response": common.users.DashboardToken,
    "server certificate request": common.users.ServerCertificateRequest,
    "peer lease request": worker.lease.promises.PromiseRequest,
    "replica state response": worker.copies.receiving.ReplicaStateResponse,
    "replica commit": worker.copies.shelf.SyncCommit,
    "replication step": worker.copies.steps.AnyStep,
    "relay configuration": worker.relay.wire.RelayConfig,
    "relay response": worker.relay.wire.RelayResponse,
    "registry manifest lookup": common.registry.FindManifest,
    "registry manifest lookup response": common.registry.FoundManifest,
    "registry blob lookup": common.registry.FindBlob,
    "registry blob lookup response": common.registry.FoundBlob,
    "registry blob upload": common.registry.PutBlob,
    "registry blob mount": common.registry.MountBlob,
    "registry manifest upload": common.registry.PutManifest,
    "registry manifest upload response": common.registry.MissingDigests,
    "registry deletion": common.registry.DeleteRequest,
    "registry deletion response": common.registry.DeleteResult,
    "registry listing": common.registry.ListRequest,
    "registry listing response": common.registry.NameList,
    "registry referrers lookup": common.registry.FindReferrers,
    "registry referrers lookup response": common.registry.Referrers,
    "registry held blobs report": common.registry.HeldContent,
    "registry replication check": common.registry.CheckReplication,
    "registry replication check response": common.registry.ReplicationStatus,
    "registry sources lookup": common.registry.FindSources,
    "registry sources lookup response": common.registry.Sources,
}

# Files on disk.
FILES: dict[str, Any] = {
    "settings": common.settings.Settings,
    "data directory stamp": shoal.stored.FormatStamp,
    "sealed node keys": common.identity.identity.Keys,
    "stand-in certificate file": worker.membership.stand_in.StandInCertificate,
    "store location file": manager.migration.places.StoreLocation,
    "usage history file": manager.usage.points.UsagePoint,
    "container record file": worker.engine.container.record.ContainerRecord,
    "container state file": worker.engine.container.record.ContainerState,
    "container launch file": worker.runtime.base.LaunchSpec,
    "log driver position file": worker.engine.lifecycle.logsending.LogCursor,
    "image record file": worker.images.catalog.ImageRecord,
    "layer record file": worker.images.layers.Layer,
    "root file system record file": worker.images.rootfs.RootfsRecord,
    "volume record file": worker.volumes.base.VolumeInfo,
    "volume placement file": worker.volumes.notes.EpochRecord,
    "replica metadata file": worker.copies.shelf.ReplicaMetadata,
    "replica file list entry": worker.copies.entries.ManifestEntry,
    "granted leases file": worker.lease.promises.StoredPromises,
    "fencing deadline file": worker.lease.terms.FencingDeadline,
    "backup plan status file": worker.backups.timing.BackupStatus,
    "network sandbox file": worker.network.model.records.SandboxRecord,
    "WireGuard keyring file": worker.network.wireguard.keys.Keyring,
    "build cache mount file": worker.build.cachemounts.CacheMount,
    "build snapshot file": worker.build.snapshot.Snapshot,
    "build context mirror item": worker.build.files.items.FileMetadata,
    "build context mirror state": worker.build.files.mirror._MirrorState,
}

# Requests and responses of the API.
API: dict[str, Any] = {
    "container create request": worker.api.containers.ContainerCreateRequest,
    "container update request": worker.engine.lifecycle.update.UpdateRequest,
    "container file removal request": worker.api.archive._RemovePathsRequest,
    "exec create request": worker.engine.bundle.execspec.ExecRequest,
    "exec start request": worker.api.execs._ExecStartRequest,
    "engine event": worker.node.events.EngineEvent,
    "build output option": worker.api.build.BuildOutputSpec,
    "build event": worker.build.base.BuildEvent,
    "registry credentials header": worker.distribution.credentials.Credentials,
    "network inspect response": common.model.network.NetworkInspect,
    "network connect request": worker.api.networks.ConnectRequest,
    "network disconnect request": worker.api.networks.DisconnectRequest,
    "network prune response": worker.api.networks._PruneResponse,
    "network doctor request": common.doctor.DiagnosisRequest,
    "network doctor response": common.doctor.Diagnosis,
    "doctor request": common.checkup.CheckupRequest,
    "doctor response": common.checkup.Checkup,
    "node absence response": common.checkup.StopImpact,
    "volume create request": worker.api.volumes.VolumeCreateRequest,
    "volume move request": manager.api.volumes.MoveVolumeRequest,
    "volume settings request": manager.api.volumes.VolumeSettingsRequest,
    "volume backup request": worker.api.backups.BackupRequest,
    "volume snapshots request": worker.api.backups.SnapshotsRequest,
    "volume snapshot": worker.backups.backups.BackupSnapshot,
    "volume restore request": worker.api.backups.RestoreRequest,
    "backup check request": worker.api.backups.CheckRequest,
    "backup target create request": worker.api.targets.TargetRequest,
    "backup target create response": worker.api.targets.TargetCreatedResponse,
    "backup target list item": worker.api.targets.TargetSummary,
    "swarm init request": manager.validation.swarm.InitRequest,
    "swarm join request": worker.api.swarm.JoinRequest,
    "swarm unlock request": worker.api.swarm.UnlockRequest,
    "join tokens": common.model.node.JoinTokens,
    "store migration request": manager.migration.endpoints.MigrateRequest,
    "rebalance request": manager.api.balance.RebalanceRequest,
    "job run request": manager.api.runs.RunRequest,
    "stack plan": manager.stacks.plan.Plan,
    "watched node": manager.api.glance.NodeSummary,
    "watched service": manager.api.glance.ServiceSummary,
    "watched task": manager.api.glance.TaskSummary,
    "watched stack": manager.api.glance.StackSummary,
    "user create request": manager.api.users.CreateUserRequest,
    "user update request": manager.api.users.UpdateUserRequest,
    "user credential request": manager.api.users.IssueCredentialRequest,
    "user credential response": manager.api.users.IssuedCredential,
    "token create request": manager.api.tokens.CreateTokenRequest,
    "OIDC provider response": common.users.ProviderInfo,
    "OIDC sign-in request": common.users.SignInRequest,
    "OIDC sign-in response": common.users.SignInResponse,
    "web settings request": manager.certificates.endpoints.WebSettingsRequest,
    "registry account request": manager.logins.endpoints.RegistryLoginRequest,
    "registry settings request": common.registry.ConfigureRequest,
    "registry garbage collection request": common.registry.CollectGarbage,
    "registry garbage collection response": common.registry.CollectionResult,
    "registry usage response": common.registry.RegistryUsage,
    "notification receiver request": manager.notices.endpoints.CreateReceiverRequest,
    "notification webhook body": manager.notices.message.Notification,
    "dashboard ticket request": cli.dashboard.server.LoginRequest,
    "dashboard compose file request": worker.api.dashboard.ComposeTextRequest,
    "task action metric label": worker.session.actions.ActionKind,
}

# Formats that other programs define. A newly read field of theirs may be required.
EXTERNAL: dict[str, Any] = {
    "Dockerfile parser directives": worker.build.dockerfile.lines.Directives,
    "OCI image config": worker.images.config.ImageConfig,
    "OCI image manifest": worker.images.config.Manifest,
    "OCI index of a pull": worker.distribution.pull.ImageIndex,
    "OCI index of an archive": worker.images.loading._Index,
    "OCI manifest of a push": worker.registry.manifest._Document,
    "OCI runtime config": worker.runtime.layout._OciConfig,
    "Docker archive manifest": worker.images.loading._DockerImage,
    "Docker credential helper response": manager.logins.helper._HelperResponse,
    "CDI spec": worker.node.cdi.CdiFile,
    "CFSSL response": manager.ca.external._SignResponse,
    "OIDC discovery document": manager.signin.provider.DiscoveryDocument,
    "OIDC token response": manager.signin.provider._TokenResponse,
    "etcd range response": manager.etcd.wire.RangeResponse,
    "etcd transaction response": manager.etcd.wire.TxnResponse,
    "etcd lease response": manager.etcd.wire.Lease,
    "etcd keepalive response": manager.etcd.wire.KeepAliveResponse,
    "etcd watch response": manager.etcd.wire.WatchLine,
    "etcd error response": manager.etcd.wire.ErrorResponse,
    "restic snapshot": worker.backups.backups._ResticSnapshot,
    "restic snapshot for retention": worker.backups.retention._Snapshot,
    "restic forget result": worker.backups.retention._ForgetGroup,
    "restic REST file listing": worker.backups.depot.RepoFile,
}

ROOTS = {**STORED, **SHARED, **LOG, **MESSAGES, **FILES, **API, **EXTERNAL}

# Structs whose field names never leave the process. An entry covers its subclasses.
INTERNAL: tuple[type, ...] = (
    common.identity.certificate.Certificate,
    common.identity.tls.Peer,
    common.identity.token.JoinToken,
    manager.backup.restoring.RestoredState,
    manager.certificates.account.AcmeAccount,
    manager.etcd.heir.Incumbent,
    manager.etcd.loader.CommittedFrame,
    manager.etcd.loader.LoadedLog,
    manager.etcd.log.EtcdLogOptions,
    manager.etcd.log._Components,
    manager.etcd.proposer.Proposal,
    manager.loops.base.Requeue,
    manager.loops.rollout.SlotProgress,
    manager.loops.workqueue.Batch,
    manager.raft.core.state.Settings,
    manager.raft.core.state.ReadState,
    manager.raft.core.state.Ready,
    manager.raft.core.state.PendingRead,
    manager.raft.core.types.PersistedState,
    manager.raft.membership.Member,
    manager.raft.node.RaftOptions,
    manager.raft.numbers.RaftStats,
    manager.raft.peers.peers.TransportRuntime,
    manager.raft.peers.peers.TransportStats,
    manager.scheduler.usage.NodeLoad,
    manager.sharing.index.SourceChoice,
    manager.state.tally.TaskCounts,
    manager.store.base.Put,
    manager.store.base.Delete,
    manager.store.base.ObjectChange,
    manager.store.base.Event,
    manager.store.indices.Index,
    manager.store.transaction.Edit,
    manager.store.transaction.Transaction,
    worker.build.base.BuildContext,
    worker.build.base.BuildRequest,
    worker.build.container.RunCommand,
    worker.build.dockerfile.instructions.Instruction,
    worker.build.dockerfile.instructions.Command,
    worker.build.dockerfile.instructions.RunMount,
    worker.build.dockerfile.lines.Heredoc,
    worker.build.dockerfile.lines.LogicalLine,
    worker.build.dockerfile.parse.Dockerfile,
    worker.build.plan.Stage,
    worker.build.plan.BuildPlan,
    worker.build.pruning.CacheRecord,
    worker.build.runmounts.PreparedMounts,
    worker.build.runstep._Script,
    worker.build.snapshot.LayerStack,
    worker.buildkit.attributes.FrontendOptions,
    worker.buildkit.definitions.RemoteSource,
    worker.buildkit.exports.Export,
    worker.buildkit.protobuf.Message,  # encoded by field number
    worker.images.base.Image,
    worker.images.base.FileChange,
    worker.logdrivers.base.LogSource,
    worker.logdrivers.connection.LogServerAddress,
    worker.membership.addresses.NodeAddresses,
    worker.membership.whereabouts.AddressCheckResult,
    worker.network.base.Sandbox,
    worker.network.base.LocalNodeInfo,
    worker.network.base.NetworkRef,
    worker.network.checks.NftTable,
    worker.network.checks.Check,
    worker.network.checks.Resource,
    worker.network.doctor.obstacles.BlockingChain,
    worker.network.firewall.firewall.PortForward,
    worker.network.kernel.links.BridgeSpec,
    worker.network.kernel.rtnl.Link,
    worker.network.model.live.BridgeRules,
    worker.network.model.options.BridgeOptions,
    worker.network.names.dns_link.SandboxDnsConfig,
    worker.network.names.dns_link.ResolverCallbacks,
    worker.network.names.files.ResolvConf,
    worker.network.overlay.forwarding.ForwardingEntries,
    worker.network.overlay.overlays.OverlayState,
    worker.network.overlay.tunnels.VxlanSpec,
    worker.network.sandbox.plumbing.InterfaceSpec,
    worker.network.sandbox.plumbing.DefaultRoute,
    worker.network.services.balance.Frontend,
    worker.network.services.balance.IngressMesh,
    worker.network.services.service_ports.RelayedPort,
    worker.network.services.service_ports.HealthPortStatus,
    worker.network.services.service_ports.PublishedPorts,
    worker.network.services.vips._SandboxVips,
    worker.network.wireguard.config.WireGuardPeer,
    worker.network.wireguard.config.WireGuardConfig,
    worker.network.wireguard.config.WireGuardChanges,
    worker.network.wireguard.device.DeviceSpec,
    worker.network.wireguard.device.AppliedDevice,
    worker.network.wireguard.device.ObservedDevice,
    worker.node.cdi.CdiDevices,
    worker.registry.manifest.ManifestInfo,
    worker.runtime.base.ExitStatus,
    worker.runtime.base.ExecSpec,
    worker.runtime.base.LogLine,
    worker.session.actions.TaskAction,
    worker.session.actions.ActionResult,
    worker.session.base.ObservedContainer,
    worker.web.accesslog.LogNames,
    worker.web.plan.ProxyInputs,
    worker.web.plan.ProxyPlan,
    worker.web.proxy.DesiredProxyState,
    worker.web.sites.ServicePool,
    worker.web.sites.Site,
    worker.web.slots.ServerSlot,
)
