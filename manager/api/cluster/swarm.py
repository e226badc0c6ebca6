"""Swarm endpoints: inspect, init, leave, update, key rotation, and the Swarm section of `docker info`.

An implicit single-node cluster exists from the first start. `init` converts it to a regular cluster, and `leave --force` resets
it.
"""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_network
from typing import Any

from aiohttp import web
from msgspec.structs import replace

from common.api import http
from common.auth import caller
from common.auth.redaction import without_secrets
from common.errors import Conflict, NotAcceptable, Unavailable, VersionConflict
from common.identity.autolock import make_unlock_key
from common.identity.identity import cluster_key_digest, new_encryption_key
from common.identity.tls import PeerIdentity
from common.model import (
    IPAM,
    Cluster,
    ClusterSpec,
    Network,
    Node,
    NodeSpec,
    Service,
    Task,
)
from common.model.node import EncryptionConfig, JoinSecrets, ManagerStatus
from common.model.stop_reason import StopReason
from common.reasons import ErrorCode
from manager.api import serializers
from manager.api.access.remote_access import check_api_port_change
from manager.api.base import Endpoints
from manager.api.cluster.ca import certificate_response
from manager.api.services.docker_clients import check_swarm_initialized
from manager.auth.ca import removal
from manager.auth.ca.authority import initialize_ca, issue_certificate, issuing_root_ca, probe_external_ca
from manager.auth.ca.rotation import apply_cluster_spec, managers_missing_next_key
from manager.auth.ca.tokens import JOIN_ROLES, build_join_tokens, rotate_join_secrets
from manager.scheduling.allocator.services import find_ingress_network
from manager.state.bootstrap import bootstrap_changes, describe_local_node, is_predefined_network, new_manager_node
from manager.state.lookup import node_name
from manager.state.network_defaults import switch_networks, with_ipv6_relay, with_network_defaults
from manager.state.tasks.slots import remove_task
from manager.state.tasks.specs import task_spec
from manager.state.vault import Vault
from manager.store.base import KINDS, Change, DeleteObject, PutObject, StoreView
from manager.store.raft.node import NO_LEADER_MESSAGE
from manager.validation.node_policy import is_development_cluster
from manager.validation.swarm import SwarmInitRequest, check_cluster_spec, check_init_request, with_cluster_defaults

DEFAULT_MANAGER_PORT = 2377


class SwarmApi(Endpoints):
    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/swarm", self.inspect),
            web.post("/swarm/init", self.init),
            web.post("/swarm/leave", self.leave),
            web.post("/swarm/update", self.update),
            web.get("/swarm/unlockkey", self.get_unlock_key),
            web.get("/shoal/v1/swarm-info", self.info),
        ]

    async def inspect(self, request: web.Request) -> web.Response:
        cluster = _require_cluster(self._context.view)
        check_swarm_initialized(cluster, request.headers.get("User-Agent", ""))
        extra: dict[str, Any] = {"JoinTokens": serializers.to_json(build_join_tokens(cluster, self._context.vault))}
        if cluster.next_key:
            extra["KeyRotationAwaits"] = [
                *map(node_name, managers_missing_next_key(cluster, self._context.view.all(Node)))
            ]
        return http.json_response(_cluster_json(cluster) | extra)

    async def init(self, request: web.Request) -> web.Response:
        """Initialize the cluster. Respond with the node ID, or with the node's certificate if the request includes a CSR."""
        body = await http.read_json(request, SwarmInitRequest)
        check_init_request(body)
        context = self._context
        current = _require_cluster(context.view)
        if not current.implicit and not body.csr:  # the local daemon retries if it crashed before the response
            raise Unavailable(
                'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.'
            )
        requested = _apply_init_request(current, body, context.ingress_fallback_subnets)
        cluster = apply_autolock(initialize_ca(requested, context.vault), context.vault)
        peer = PeerIdentity(context.node_id, "manager", cluster.id)
        certificate = await issue_certificate(cluster, context.vault, body.csr, peer) if body.csr else ""

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            return [
                PutObject(cluster),
                *_update_local_node(view, context.node_id, body),
                *_prepare_networks(view, cluster),
            ], None

        await context.transact(build)
        if not body.csr:
            return http.json_response(context.node_id)
        return http.json_response(certificate_response(context, cluster, peer, certificate))

    async def leave(self, _: web.Request) -> web.Response:
        """Erase the cluster state and start over as an implicit single-node cluster."""
        node_id = self._context.node_id

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            return _erase_cluster(view, node_id), None

        description = describe_local_node(is_development=is_development_cluster(self._context.view))

        def bootstrap(view: StoreView) -> tuple[Sequence[Change], None]:
            pools = self._context.address_pools
            fallback = self._context.ingress_fallback_subnets
            return bootstrap_changes(view, node_id, pools, description, fallback), None

        await self._context.transact(build)
        await self._context.transact(bootstrap)
        return http.empty_response(200)

    async def update(self, request: web.Request) -> web.Response:
        spec = await http.read_json(request, ClusterSpec)
        version = http.required_query_int(request, "version")
        check_cluster_spec(spec)
        rotated = [role for role in JOIN_ROLES if http.query_bool(request, f"rotate{role.capitalize()}Token")]

        await self._context.store.barrier()  # catch up with the version that the user has seen
        cluster = _cluster_at_version(self._context.view, version)
        check_api_port_change(self._context.view, cluster, spec)
        changed = apply_cluster_spec(cluster, spec, self._context.vault)
        if rotated:
            issuing_root_ca(cluster)  # without a root CA, there is no cluster to join
            changed = replace(
                changed, join_secrets=rotate_join_secrets(changed.join_secrets, self._context.vault, *rotated)
            )
        changed = apply_autolock(
            changed, self._context.vault, rotate=http.query_bool(request, "rotateManagerUnlockKey")
        )
        if http.query_bool(request, "rotateNetworkKeys"):
            changed = replace(changed, network_keys=changed.network_keys + 1)
        if http.query_bool(request, "openApiPort"):
            changed = replace(changed, opens_api_port=True)
        if http.query_bool(request, "rotateClusterKey"):
            changed = _start_key_rotation(changed, self._context.vault, self._context.view)
        if spec.ca_config != cluster.spec.ca_config:
            await probe_external_ca(changed, self._context.vault)

        def build(view: StoreView) -> tuple[Sequence[Change], None]:
            _cluster_at_version(view, version)
            return [PutObject(changed)], None

        await self._context.transact(build)
        if http.query_bool(request, "returnTrustRoot"):  # a remote client may need the new root for its next request
            return http.json_response({"TrustRoot": changed.tls_info.trust_root})
        return http.empty_response(200)

    async def get_unlock_key(self, _: web.Request) -> web.Response:
        return http.json_response(
            {"UnlockKey": self._context.vault.get_unlock_key(_require_cluster(self._context.view)) or ""}
        )

    async def info(self, _: web.Request) -> web.Response:
        """Return the manager's part of the Swarm section of GET /info."""
        view = self._context.view
        cluster = next(iter(view.all(Cluster)), None)
        if cluster is None or view.get(Node, self._context.node_id) is None:
            return http.json_response({"LocalNodeState": "pending"})
        managers = [node for node in view.all(Node) if node.spec.role == "manager"]
        details = _cluster_json(cluster)
        has_leader = any(member.leader for member in self._context.group.members())
        return http.json_response(
            {
                "LocalNodeState": "active",
                "ControlAvailable": True,
                "Error": "" if has_leader else NO_LEADER_MESSAGE,
                "RemoteManagers": [
                    {"NodeID": n.id, "Addr": n.manager_status.addr} for n in managers if n.manager_status
                ],
                "Nodes": view.count(Node),
                "Managers": len(managers),
                "Cluster": details if caller.current_caller().role == caller.ADMIN else without_secrets(details),
            }
        )


def _require_cluster(view: StoreView) -> Cluster:
    cluster = next(iter(view.all(Cluster)), None)
    if cluster is None:
        raise NotAcceptable(
            'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
            code=ErrorCode.NOT_A_MANAGER,
        )
    return cluster


def _cluster_at_version(view: StoreView, version: int) -> Cluster:
    cluster = _require_cluster(view)
    if cluster.version.index != version:
        raise VersionConflict("update out of sequence", ("swarm", cluster.id))
    return cluster


def _cluster_json(cluster: Cluster) -> dict[str, Any]:
    redacted = replace(
        cluster,
        implicit=False,
        root_ca=None,
        root_rotation=None,
        root_changes=0,
        removed_nodes={},
        removed_at={},
        grant_salt=b"",
        key="",
        next_key="",
        join_secrets=JoinSecrets(),
        unlock_key=b"",
        network_keys=0,
        opens_api_port=False,
        ingress_fallback_subnets=[],
        volume_restores=[],
        compose_imports=[],
    )
    raw = serializers.object_json(redacted)
    raw.pop("JoinSecrets", None)
    raw["DefaultAddrPool"] = _outermost_pools(cluster.default_addr_pool)
    raw["SubnetSize"] = cluster.subnet_size
    raw["DataPathPort"] = cluster.data_path_port
    raw["KeyRotationInProgress"] = bool(cluster.next_key)
    raw["RootRotationInProgress"] = cluster.root_rotation is not None
    raw.setdefault("TLSInfo", {})
    raw["Spec"] = serializers.to_json(cluster.spec) | {"Name": cluster.spec.name}
    raw["Spec"].setdefault("Labels", {})
    for name in ("Orchestration", "Raft", "Dispatcher", "EncryptionConfig"):
        field = {"EncryptionConfig": "encryption_config"}.get(name, name.lower())
        raw["Spec"][name] = serializers.to_json(getattr(cluster.spec, field))
    config = cluster.spec.ca_config
    raw["Spec"]["CAConfig"] = {"NodeCertExpiry": config.node_cert_expiry} | serializers.to_json(config)
    raw["Spec"].setdefault("TaskDefaults", {})
    return raw


def _outermost_pools(pools: Sequence[str]) -> list[str]:
    """Drop pools nested in other pools. A nested pool only determines where allocation starts."""
    networks = {pool: ip_network(pool) for pool in pools}
    return [
        pool
        for pool, net in networks.items()
        if not any(
            other.version == net.version and other.prefixlen < net.prefixlen and other.overlaps(net)
            for other in networks.values()
        )
    ]


def _start_key_rotation(cluster: Cluster, vault: Vault, view: StoreView) -> Cluster:
    """Start rotating the cluster key. Raises Conflict, Unavailable.

    The new key exists only in this process until the manager nodes have stored it. If the process exits before then, the key is lost
    and a new rotation can be started.
    """
    issuing_root_ca(cluster)  # without a root CA, no other manager has ever had the current key
    managers = [
        node for node in view.all(Node) if removal.effective_role(node) == "manager" and node.status.state != "down"
    ]
    if cluster.next_key and any(cluster.next_key in node.description.known_keys for node in managers):
        pending = ", ".join(map(node_name, managers_missing_next_key(cluster, managers)))
        raise Conflict(
            f"a cluster key rotation is in progress{pending and f', waiting for {pending}'}: try again when it has finished"
        )
    if unsupported := [node for node in managers if not node.description.known_keys]:
        raise Conflict(
            f"these managers cannot accept a new cluster key: {', '.join(map(node_name, unsupported))}. Unlock them "
            "with `shoal swarm unlock` if they are locked"
        )
    key = new_encryption_key()
    vault.add_keys(key)
    return replace(cluster, next_key=cluster_key_digest(key))


def apply_autolock(cluster: Cluster, vault: Vault, *, rotate: bool = False) -> Cluster:
    """Return `cluster` with an unlock key if autolock is enabled, and without one otherwise. Raises NotAcceptable."""
    if not cluster.spec.encryption_config.auto_lock_managers:
        return replace(cluster, unlock_key=b"")
    if cluster.implicit:
        raise NotAcceptable("autolock requires an initialized swarm: run `shoal swarm init --autolock`")
    if cluster.unlock_key and not rotate:
        return cluster
    return replace(cluster, unlock_key=vault.seal(cluster.id, make_unlock_key().encode()))


def _apply_init_request(cluster: Cluster, body: SwarmInitRequest, ingress_fallback_subnets: Sequence[str]) -> Cluster:
    return replace(
        cluster,
        implicit=False,
        spec=_initial_spec(body),
        data_path_port=body.data_path_port or cluster.data_path_port,
        data_path_encryption=body.data_path_encryption,
        default_ipv6=body.default_ipv6,
        auto_rebalance_stateless=body.rebalance_stateless,
        default_addr_pool=body.default_addr_pool or cluster.default_addr_pool,
        ingress_fallback_subnets=[] if body.default_addr_pool else [*ingress_fallback_subnets],
        subnet_size=body.subnet_size or cluster.subnet_size,
    )


def _initial_spec(body: SwarmInitRequest) -> ClusterSpec:
    spec = with_cluster_defaults(body.spec)
    autolock = body.auto_lock_managers or spec.encryption_config.auto_lock_managers
    return replace(spec, encryption_config=EncryptionConfig(auto_lock_managers=autolock))


def _prepare_networks(view: StoreView, cluster: Cluster) -> list[Change]:
    """Apply a new cluster's settings to the existing networks. An unused ingress network is reallocated from its address pools."""
    networks = {network.id: network for network in switch_networks(view, encrypted=cluster.data_path_encryption)}
    ingress = find_ingress_network(view)
    if ingress and not view.find(Service, "network", ingress.id) and not view.find(Node, "network", ingress.id):
        spec = with_network_defaults(cluster, ingress.spec)
        networks[ingress.id] = replace(ingress, spec=spec, ipam=IPAM(), vni=0)
    elif ingress and cluster.default_ipv6:
        ingress = networks.get(ingress.id, ingress)
        networks[ingress.id] = replace(ingress, spec=with_ipv6_relay(cluster, ingress.spec))
    return [PutObject(network) for network in networks.values()]


def _update_local_node(view: StoreView, node_id: str, body: SwarmInitRequest) -> list[Change]:
    node = view.get(Node, node_id) or new_manager_node(node_id)
    status = replace(node.manager_status or ManagerStatus(), addr=_manager_address(body.advertise_addr))
    spec = replace(node.spec, availability=body.availability or "active")
    updated = replace(node, spec=spec, manager_status=status)
    return [] if updated == node else [PutObject(updated)]


def _manager_address(advertised: str) -> str:
    """Return the host:port at which other nodes reach this manager."""
    host, colon, port = advertised.rpartition(":")
    return f"{host}:{port}" if colon and port.isdecimal() else f"{advertised or '127.0.0.1'}:{DEFAULT_MANAGER_PORT}"


def _erase_cluster(view: StoreView, node_id: str) -> list[Change]:
    """Return the changes that erase all cluster state. Task records remain until their workers have stopped them."""
    with_specs = (replace(task, spec=task_spec(view, task)) for task in view.all(Task))
    tasks = [remove_task(task, StopReason.CLUSTER_ERASED) for task in with_specs]
    networks = [network for network in view.all(Network) if not is_predefined_network(network)]
    kinds = (kind for kind in KINDS if kind not in (Task, Network, Node))
    deletions = [DeleteObject(object) for kind in kinds for object in view.all(kind)]
    node = view.get(Node, node_id)
    reset = [PutObject(replace(node, spec=NodeSpec(role="manager")))] if node else []
    others = [DeleteObject(other) for other in view.all(Node) if other.id != node_id]
    return [*tasks, *deletions, *map(DeleteObject, networks), *reset, *others]
