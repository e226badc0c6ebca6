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
    "web route": common.model.web.WebAddress,
    "doctor finding": common.checkup.Finding,
    "node identity": common.identity.identity.Identity,
    "backup target credentials": common.model.target.Target,
    "lifecycle hook": common.model.service.Hook,
}

# The replicated log, in Raft and in etcd, and cluster backups.
LOG: dict[str, Any] = {
    "log entry": manager.store.codec._Entry,
    "log snapshot": manager.store.codec._Snapshot,
    "audit record": manager.state.audit.Record,
    "audit record prefix": manager.store.trail._Asker,
    "sealed ACME order": manager.certificates.issuing.Order,
    "sealed notification target": manager.notices.target.Target,
    "sealed registry login": manager.state.logins.Login,
    "Raft WAL record": manager.raft.wal.Record,
    "Raft entry": manager.raft.core.types.Entry,
    "Raft snapshot": manager.raft.core.types.Snapshot,
    "Raft configuration": manager.raft.core.types.Config,
    "etcd snapshot pointer": manager.etcd.keys.Pointer,
    "etcd entry frame": manager.etcd.keys.Frame,
    "cluster backup header": common.backup.Head,
    "cluster backup body": common.backup.Content,
    "cluster backup state": common.backup.Outline,
}

# Messages between nodes, and between the processes of a node.
MESSAGES: dict[str, Any] = {
    "session message from a worker": common.wire.FromWorker,
    "session message from a manager": common.wire.FromManager,
    "session message tag": common.wire._Kind,
    "assignments": common.wire.Assignments,
    "Raft message": manager.raft.core.messages.Message,
    "Raft stream hello": manager.raft.peers.wire.Hello,
    "Raft stream welcome": manager.raft.peers.wire.Welcome,
    "Raft snapshot transfer header": manager.raft.peers.wire.SnapshotHead,
    "Raft join request": manager.raft.joining.Request,
    "Raft join response": manager.raft.joining.Answer,
    "forwarded heartbeats": manager.remote.managers.Heard,
    "forwarded heartbeats response": manager.remote.managers.Hearing,
    "forwarded usage request": manager.remote.managers.UsageRequest,
    "forwarded blob inventory": manager.sharing.sharing.Told,
    "forwarded blob source request": manager.sharing.sharing.Asked,
    "caller header": common.caller.Caller,
    "node join request": common.identity.requests.JoinRequest,
    "node certificate renewal request": common.identity.requests.RenewRequest,
    "node certificate response": common.identity.requests.Certified,
    "manager start message": common.identity.start.ManagerStart,
    "manager idle status": manager.api.swarm.LegacyIdleStatus,
    "cluster restore request": common.backup.Order,
    "collected doctor findings": common.checkup.Collected,
    "network attachment request": common.places.PlaceRequest,
    "network attachment response": common.places.GuestPlace,
    "network detachment request": common.places.Departure,
    "network lookup request": common.places.LookRequest,
    "network lookup response": common.places.Found,
    "node location": common.reach.NodePlace,
    "container location": common.reach.ContainerPlace,
    "container lookup response": worker.tunnel.listing._Container,
    "node usage sample": worker.engine.counted.Sample,
    "Git fetch request": common.repository.Wanted,
    "Git fetch response": common.repository.Found,
    "volume reference query": common.volume_references.ReferenceQuery,
    "backup site request": common.saving.Work,
    "backup site response": common.saving.Site,
    "volume restored report": common.saving.Restored,
    "backup from replica request": worker.backups.elsewhere.Asked,
    "user list update": common.users.Told,
    "credential use report": common.users.Used,
    "dashboard token request": common.users.PageRequest,
    "dashboard token response": common.users.PageToken,
    "server certificate request": common.users.ServerRequest,
    "peer lease request": worker.lease.promises.Wish,
    "replica state response": worker.copies.receiving.State,
    "replica commit": worker.copies.shelf.Commit,
    "replication step": worker.copies.steps.AnyStep,
    "relay configuration": worker.relay.wire.Config,
    "relay response": worker.relay.wire.Answer,
    "registry manifest lookup": common.registry.FindManifest,
    "registry manifest lookup response": common.registry.FoundManifest,
    "registry blob lookup": common.registry.FindBlob,
    "registry blob lookup response": common.registry.FoundBlob,
    "registry blob upload": common.registry.PutBlob,
    "registry blob mount": common.registry.Mount,
    "registry manifest upload": common.registry.PutManifest,
    "registry manifest upload response": common.registry.Missing,
    "registry deletion": common.registry.Delete,
    "registry deletion response": common.registry.Deleted,
    "registry listing": common.registry.Page,
    "registry listing response": common.registry.Names,
    "registry referrers lookup": common.registry.FindReferrers,
    "registry referrers lookup response": common.registry.Referrers,
    "registry held blobs report": common.registry.Held,
    "registry replication check": common.registry.Copies,
    "registry replication check response": common.registry.Spread,
    "registry sources lookup": common.registry.FindSources,
    "registry sources lookup response": common.registry.Sources,
}

# Files on disk.
FILES: dict[str, Any] = {
    "settings": common.settings.Settings,
    "data directory stamp": shoal.stored.Stamp,
    "sealed node keys": common.identity.identity.Keys,
    "stand-in certificate file": worker.membership.stand_in.StandIn,
    "store location file": manager.migration.places.StorePlace,
    "usage history file": manager.usage.points.Point,
    "container record file": worker.engine.container.record.Record,
    "container state file": worker.engine.container.record.State,
    "container launch file": worker.runtime.base.Launch,
    "log driver position file": worker.engine.lifecycle.logsending.Position,
    "image record file": worker.images.catalog.Record,
    "layer record file": worker.images.layers.Layer,
    "root file system record file": worker.images.rootfs.RootRecord,
    "volume record file": worker.volumes.base.VolumeInfo,
    "volume placement file": worker.volumes.notes.Note,
    "replica metadata file": worker.copies.shelf.Kept,
    "replica file list entry": worker.copies.entries.Entry,
    "granted leases file": worker.lease.promises.Kept,
    "fencing deadline file": worker.lease.terms.Term,
    "backup plan status file": worker.backups.timing.Saved,
    "network sandbox file": worker.network.model.records.SandboxRecord,
    "WireGuard keyring file": worker.network.wireguard.keys.Keyring,
    "build cache mount file": worker.build.cachemounts.CacheMount,
    "build snapshot file": worker.build.snapshot.Snapshot,
    "build context mirror item": worker.build.files.items.Item,
    "build context mirror state": worker.build.files.mirror._State,
}

# Requests and responses of the API.
API: dict[str, Any] = {
    "container create request": worker.api.containers.CreateRequest,
    "container update request": worker.engine.lifecycle.update.UpdateRequest,
    "container file removal request": worker.api.archive._Removal,
    "exec create request": worker.engine.bundle.execspec.ExecWish,
    "exec start request": worker.api.execs._Start,
    "engine event": worker.node.events.EngineEvent,
    "build output option": worker.api.build.Output,
    "build event": worker.build.base.Event,
    "registry credentials header": worker.distribution.credentials.Credentials,
    "network inspect response": common.model.network.NetworkInspect,
    "network connect request": worker.api.networks.ConnectRequest,
    "network disconnect request": worker.api.networks.DisconnectRequest,
    "network prune response": worker.api.networks._Pruned,
    "network doctor request": common.doctor.Wish,
    "network doctor response": common.doctor.Diagnosis,
    "doctor request": common.checkup.Wish,
    "doctor response": common.checkup.Checkup,
    "node absence response": common.checkup.Absence,
    "volume create request": worker.api.volumes.CreateRequest,
    "volume move request": manager.api.volumes.Move,
    "volume settings request": manager.api.volumes.Settings,
    "volume backup request": worker.api.backups.BackupRequest,
    "volume snapshots request": worker.api.backups.SnapshotsRequest,
    "volume snapshot": worker.backups.backups.Snapshot,
    "volume restore request": worker.api.backups.RestoreRequest,
    "backup check request": worker.api.backups.CheckRequest,
    "backup target create request": worker.api.targets.TargetRequest,
    "backup target create response": worker.api.targets.Made,
    "backup target list item": worker.api.targets.ShownTarget,
    "swarm init request": manager.validation.swarm.InitRequest,
    "swarm join request": worker.api.swarm.JoinRequest,
    "swarm unlock request": worker.api.swarm.UnlockRequest,
    "join tokens": common.model.node.JoinTokens,
    "store migration request": manager.migration.endpoints.Wish,
    "rebalance request": manager.api.balance.Wish,
    "job run request": manager.api.runs.RunRequest,
    "stack plan": manager.stacks.plan.Plan,
    "watched node": manager.api.glance.SmallNode,
    "watched service": manager.api.glance.SmallService,
    "watched task": manager.api.glance.SmallTask,
    "watched stack": manager.api.glance.SmallStack,
    "user create request": manager.api.users.NewUser,
    "user update request": manager.api.users.UserChange,
    "user credential request": manager.api.users.Wish,
    "user credential response": manager.api.users.Issued,
    "token create request": manager.api.tokens.NewToken,
    "OIDC provider response": common.users.Provider,
    "OIDC sign-in request": common.users.SignIn,
    "OIDC sign-in response": common.users.SignedIn,
    "web settings request": manager.certificates.endpoints.WebChange,
    "registry account request": manager.logins.endpoints.NewAccount,
    "registry settings request": common.registry.Configure,
    "registry garbage collection request": common.registry.Collect,
    "registry garbage collection response": common.registry.Collected,
    "registry usage response": common.registry.Usage,
    "notification receiver request": manager.notices.endpoints.NewReceiver,
    "notification webhook body": manager.notices.message.Message,
    "dashboard ticket request": cli.dashboard.server.Visit,
    "dashboard compose file request": worker.api.dashboard.File,
    "task action metric label": worker.session.actions.Kind,
}

# Formats that other programs define. A newly read field of theirs may be required.
EXTERNAL: dict[str, Any] = {
    "Dockerfile parser directives": worker.build.dockerfile.lines.Directives,
    "OCI image config": worker.images.config.ImageConfig,
    "OCI image manifest": worker.images.config.Manifest,
    "OCI index of a pull": worker.distribution.pull.Index,
    "OCI index of an archive": worker.images.loading._Index,
    "OCI manifest of a push": worker.registry.manifest._Document,
    "OCI runtime config": worker.runtime.layout._Config,
    "Docker archive manifest": worker.images.loading._DockerImage,
    "Docker credential helper response": manager.logins.helper._Account,
    "CDI spec": worker.node.cdi.CdiFile,
    "CFSSL response": manager.ca.external._Answer,
    "OIDC discovery document": manager.signin.provider.Description,
    "OIDC token response": manager.signin.provider._Tokens,
    "etcd range response": manager.etcd.wire.Range,
    "etcd transaction response": manager.etcd.wire.Txn,
    "etcd lease response": manager.etcd.wire.Lease,
    "etcd keepalive response": manager.etcd.wire.KeptAlive,
    "etcd watch response": manager.etcd.wire.WatchLine,
    "etcd error response": manager.etcd.wire.Failure,
    "restic snapshot": worker.backups.backups._Found,
    "restic snapshot for retention": worker.backups.retention._Snapshot,
    "restic forget result": worker.backups.retention._Group,
    "restic REST file listing": worker.backups.depot.Stored,
}

ROOTS = {**STORED, **SHARED, **LOG, **MESSAGES, **FILES, **API, **EXTERNAL}

# Structs whose field names never leave the process. An entry covers its subclasses.
INTERNAL: tuple[type, ...] = (
    common.identity.certificate.Certificate,
    common.identity.tls.Peer,
    common.identity.token.Token,
    manager.backup.restoring.Restored,
    manager.certificates.account.Account,
    manager.etcd.heir.Incumbent,
    manager.etcd.loader.Entries,
    manager.etcd.loader.Loaded,
    manager.etcd.log.Options,
    manager.etcd.log._Parts,
    manager.etcd.proposer.Proposal,
    manager.loops.base.Wake,
    manager.loops.rollout.Slot,
    manager.loops.workqueue.Batch,
    manager.raft.core.state.Settings,
    manager.raft.core.state.ReadState,
    manager.raft.core.state.Ready,
    manager.raft.core.state.PendingRead,
    manager.raft.core.types.Durable,
    manager.raft.membership.Member,
    manager.raft.node.Options,
    manager.raft.numbers.Numbers,
    manager.raft.peers.peers.Life,
    manager.raft.peers.peers.Counts,
    manager.scheduler.usage.Load,
    manager.sharing.index.Choice,
    manager.state.tally.Tally,
    manager.store.base.Put,
    manager.store.base.Delete,
    manager.store.base.Changed,
    manager.store.base.Event,
    manager.store.indices.Index,
    manager.store.transaction.Edit,
    manager.store.transaction.Transaction,
    worker.build.base.BuildContext,
    worker.build.base.BuildRequest,
    worker.build.container.Command,
    worker.build.dockerfile.instructions.Instruction,
    worker.build.dockerfile.instructions.Command,
    worker.build.dockerfile.instructions.RunMount,
    worker.build.dockerfile.lines.Heredoc,
    worker.build.dockerfile.lines.Line,
    worker.build.dockerfile.parse.Dockerfile,
    worker.build.plan.Stage,
    worker.build.plan.Plan,
    worker.build.pruning.Row,
    worker.build.runmounts.Ready,
    worker.build.runstep._Script,
    worker.build.snapshot.Stack,
    worker.buildkit.attributes.Wishes,
    worker.buildkit.definitions.Place,
    worker.buildkit.exports.Export,
    worker.buildkit.protobuf.Message,  # encoded by field number
    worker.images.base.Image,
    worker.images.base.FileChange,
    worker.logdrivers.base.Origin,
    worker.logdrivers.connection.Address,
    worker.membership.addresses.NodeAddresses,
    worker.membership.whereabouts.Finding,
    worker.network.base.Sandbox,
    worker.network.base.Here,
    worker.network.base.Named,
    worker.network.checks.Table,
    worker.network.checks.Check,
    worker.network.checks.Thing,
    worker.network.doctor.obstacles.Obstacle,
    worker.network.firewall.firewall.Publication,
    worker.network.kernel.links.Bridge,
    worker.network.kernel.rtnl.Link,
    worker.network.model.live.BridgeRules,
    worker.network.model.options.BridgeOptions,
    worker.network.names.dns_link.Served,
    worker.network.names.dns_link.Callbacks,
    worker.network.names.files.Resolver,
    worker.network.overlay.forwarding.Forwarding,
    worker.network.overlay.overlays.Shown,
    worker.network.overlay.tunnels.Tunnel,
    worker.network.sandbox.plumbing.Wire,
    worker.network.sandbox.plumbing.Route,
    worker.network.services.balance.Front,
    worker.network.services.balance.Mesh,
    worker.network.services.service_ports.Relayed,
    worker.network.services.service_ports.Health,
    worker.network.services.service_ports.Published,
    worker.network.services.vips._Client,
    worker.network.wireguard.config.Remote,
    worker.network.wireguard.config.Config,
    worker.network.wireguard.config.Changes,
    worker.network.wireguard.device.Wanted,
    worker.network.wireguard.device.Shown,
    worker.network.wireguard.device.Found,
    worker.node.cdi.Discovered,
    worker.registry.manifest.Named,
    worker.runtime.base.Exit,
    worker.runtime.base.ExecSpec,
    worker.runtime.base.LogLine,
    worker.session.actions.Action,
    worker.session.actions.Done,
    worker.session.base.Seen,
    worker.web.accesslog.Known,
    worker.web.plan.Needs,
    worker.web.plan.Plan,
    worker.web.proxy.Wanted,
    worker.web.sites.Pool,
    worker.web.sites.Site,
    worker.web.slots.Server,
)
