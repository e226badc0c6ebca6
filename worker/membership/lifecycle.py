"""Implements the swarm operations of a node: init, join, restore, leave and unlock. Each ends by switching the node's identity.

A failed operation leaves the node unchanged. After a crash, an interrupted operation either completes or can be repeated.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from ipaddress import ip_network
from typing import Any

import msgspec
from msgspec.structs import replace

from common.development import describe_cluster_refusal
from common.errors import Conflict, InvalidArgument, NotAcceptable, ShoalError, Unavailable
from common.identity import NodeIdentity, NodeSecretKeys
from common.identity.csr import generate_key_and_csr
from common.identity.identity import new_encryption_key, standalone_identity
from common.identity.requests import CertificateResponse, JoinRequest, StoreCheckRequired
from common.model.node_features import FEATURES_FOR_0_8_MANAGERS
from common.net.local_addresses import routed_host_subnets
from common.net.store_api import MIGRATE_PATH, STORE_LOCATION_PATH, StoreLocation
from common.protocol import cluster_backup
from common.protocol.node_data import LEAVE_WARNINGS_PATH, NO_MANAGER_WARNING, DataLossWarnings, InitResult
from common.settings import DaemonSettings
from common.specs.subnet_warnings import describe_overlap
from common.text.addresses import join_host_port
from common.version import VERSION
from worker.host import host
from worker.membership import addresses, certificates, encryption
from worker.membership.address_check import list_host_addresses, with_advertise_address
from worker.membership.addresses import NodeAddresses
from worker.membership.manager_api import LocalManagerClient
from worker.membership.membership import NodeMembership
from worker.membership.store_access import find_store_access_error

JOIN_TIMEOUT = 20.0  # seconds; the join then continues in the background, as in Docker
MANAGER_START_TIMEOUT = 30.0  # seconds
POLL_INTERVAL = 0.05  # seconds
LEAVE_WARNINGS_TIMEOUT = 3.0  # seconds
LEAVE_TIMEOUT = 5.0  # seconds for the other managers to remove this one

DEFAULT_LISTEN_ADDRESS = (
    f"0.0.0.0:{addresses.DEFAULT_MANAGER_PORT}"  # sent by `docker swarm init` if the user gave no --listen-addr
)

ALREADY_IN_SWARM = (
    'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.'
)


class SwarmLifecycle:
    """Runs one membership operation at a time, under the membership's transition lock."""

    def __init__(
        self,
        settings: DaemonSettings,
        membership: NodeMembership,
        manager: LocalManagerClient,
        announce_leave: Callable[[], AbstractAsyncContextManager[None]],
    ) -> None:
        self._announce_leave = announce_leave
        self._settings = settings
        self._membership = membership
        self._manager = manager

    # -- init

    async def init_cluster(self, options: dict[str, Any]) -> InitResult:
        """Create a cluster. `options` is the body of Docker's /swarm/init request."""
        async with self._membership.transition_lock:
            if options.get("ForceNewCluster") and not self._membership.is_standalone:
                return await self._force_new_cluster(options)
            if not self._membership.is_standalone:
                raise Unavailable(ALREADY_IN_SWARM)
            return InitResult(node_id=await self._init_cluster(options))

    async def _init_cluster(self, options: Mapping[str, Any]) -> str:
        addrs = await self._resolve_addresses(
            *(str(options.get(name) or "") for name in ("ListenAddr", "AdvertiseAddr", "DataPathAddr"))
        )
        await self._require_port_free(addrs)
        if await asyncio.to_thread(encryption.should_turn_encryption_on, self._settings, addrs, options):
            options = {**options, encryption.ENCRYPTION_FIELD: True}
        await self._wait_for_standalone_cluster()
        await self._claim_configured_store()
        key, csr = await asyncio.to_thread(generate_key_and_csr)
        body = {**options, "ListenAddr": addrs.listen, "AdvertiseAddr": addrs.advertise, "CSR": csr}
        response = msgspec.json.decode(await self._manager.call("POST", "/swarm/init", body), type=CertificateResponse)
        current = self._membership.identity
        updated = replace(certificates.with_addresses(current, addrs), managers=[addrs.advertise], is_only_node=True)
        await self._membership.switch_identity(
            certificates.with_certificate(updated, response, key), unlock_key=response.unlock_key
        )
        await self._wait_for_manager()
        return current.node_id

    async def _wait_for_standalone_cluster(self) -> None:
        """Wait until a newly started node has initialized its standalone cluster."""
        with suppress(TimeoutError):
            async with asyncio.timeout(MANAGER_START_TIMEOUT):
                while True:
                    try:
                        await self._manager.call("GET", "/swarm")
                        return
                    except NotAcceptable:
                        await asyncio.sleep(POLL_INTERVAL)

    async def _claim_configured_store(self) -> None:
        """Move the state to the etcd prefix in the settings, unless a migration has chosen its store. Raises Conflict if it is in use."""
        configured = StoreLocation(self._settings.store, self._settings.store_prefix)
        if not configured.is_etcd:
            return
        current = await self._fetch_store_location()
        if current.number or current == configured:
            return

        await self._manager.call("POST", MIGRATE_PATH, {"store": configured.store, "prefix": configured.prefix})
        try:
            async with asyncio.timeout(MANAGER_START_TIMEOUT):
                while await self._fetch_store_location() == current:  # noqa: ASYNC110 (there is no event to wait for)
                    await asyncio.sleep(POLL_INTERVAL)
        except TimeoutError:
            raise Unavailable(f"the state is still moving to {configured}: check etcd, and try again") from None

    async def _fetch_store_location(self) -> StoreLocation:
        return msgspec.json.decode(await self._manager.call("GET", STORE_LOCATION_PATH), type=StoreLocation)

    async def _force_new_cluster(self, options: Mapping[str, Any]) -> InitResult:
        """Recover from a loss of quorum by continuing as the only manager, with this manager's state."""
        identity = self._membership.identity
        if identity.role != "manager":
            raise Unavailable(self._membership.no_manager_reason())
        listen, advertise = (str(options.get(name) or "") for name in ("ListenAddr", "AdvertiseAddr"))
        listen = identity.listen if listen in ("", DEFAULT_LISTEN_ADDRESS) else listen
        addrs = await self._resolve_addresses(
            listen, advertise or addresses.with_listen_port(identity.advertise, listen), identity.data_path
        )
        identity = certificates.with_addresses(identity, addrs)
        await self._membership.switch_identity(replace(identity, managers=[identity.advertise]), force_new=True)
        await self._wait_for_manager()
        response = await self._manager.call("POST", "/shoal/v1/members/forced")
        losses = msgspec.json.decode(response, type=DataLossWarnings)
        return InitResult(node_id=identity.node_id, warnings=losses.warnings)

    # -- join

    async def join(
        self,
        remotes: Sequence[str],
        token: str,
        *,
        listen: str,
        advertise: str,
        data_path: str,
        availability: str,
        tests_links: bool = True,
    ) -> list[str]:
        """Join a cluster, and return a warning for each of this host's routes that overlaps an overlay network."""
        if self._settings.dev:
            raise Conflict(describe_cluster_refusal("this node"))
        if remotes and not token and not self._membership.is_standalone:
            await self._reconnect(remotes, listen, advertise, data_path)
            return []
        async with self._membership.transition_lock:
            if not self._membership.is_standalone:
                raise Unavailable(ALREADY_IN_SWARM)
            await self._require_no_user_objects()
            if not remotes:
                raise InvalidArgument("at least 1 remote address is required to join: specify a manager's HOST:PORT")
            remotes = [join_host_port(*addresses.split_host_port(remote)) for remote in remotes]
            source = "" if advertise else await self._source_address_for(remotes[0])
            addrs = await self._resolve_addresses(listen, advertise, data_path, source)
            conflict = await asyncio.to_thread(addresses.describe_port_conflict, addrs.listen)
            joined, response = await self._request_identity(remotes, token, availability, addrs)
            await self._membership.switch_identity(joined, keep_state=False, unlock_key=response.unlock_key)
        if conflict and self._membership.runs_manager:
            raise Unavailable(f"this node joined as a manager, but the manager cannot start yet: {conflict}")
        await self._wait_for_join()
        if response.is_encrypted and tests_links:
            await encryption.check_encrypted_links(self._manager, joined.node_id)
        return await asyncio.to_thread(_find_route_overlaps, response.overlay_subnets)

    async def _reconnect(self, remotes: Sequence[str], listen: str, advertise: str, data_path: str) -> None:
        """Give a member the address of a manager, and optionally new addresses of its own. It keeps its identity."""
        async with self._membership.transition_lock:
            if self._membership.identity.role == "manager":
                self._manager.require_local_manager()  # it is neither locked nor a clone
            identity = await self._change_addresses(self._membership.identity, listen, advertise, data_path)

            remotes = [join_host_port(*addresses.split_host_port(remote)) for remote in remotes]
            if identity.role != "manager" or remotes != [identity.advertise]:
                # A renewal proves that the remote manages this cluster, and that this node is still a member.
                await certificates.renew_identity(identity, remotes)
            managers = [*dict.fromkeys([*remotes, *identity.managers])]
            await self._membership.reconnect(replace(identity, managers=managers))
        await self._wait_for_manager()

    async def _change_addresses(
        self, identity: NodeIdentity, listen: str, advertise: str, data_path: str
    ) -> NodeIdentity:
        """Return `identity` with the addresses that are specified, keeping the others. Raises InvalidArgument."""
        interfaces = await asyncio.to_thread(list_host_addresses, self._settings.bridge_name)
        if listen not in ("", DEFAULT_LISTEN_ADDRESS):
            identity = replace(identity, listen=addresses.listen_address(listen, interfaces))
        if data_path:
            identity = replace(identity, data_path=addresses.host_address(data_path, interfaces, "--data-path-addr"))
        if not advertise:
            return identity

        identity = with_advertise_address(identity, addresses.advertise_address(advertise, identity.listen, interfaces))
        addrs = await self._resolve_addresses(identity.listen, identity.advertise, identity.data_path)
        return certificates.with_addresses(identity, addrs)

    async def _require_no_user_objects(self, operation: str = "joining") -> None:
        """Raise Conflict if the standalone cluster has user objects, which the operation would silently discard."""
        counts = {kind: await self._count_objects(kind) for kind in ("services", "networks", "configs", "secrets")}
        if summary := " and ".join(f"{count} {kind}" for kind, count in counts.items() if count):
            raise Conflict(
                f"this node has {summary} of its own, which {operation} would delete: use another machine, or save "
                'them with "shoal cluster backup" before you reset this node with "docker swarm leave --force", '
                "which erases all of its cluster state, including backup keys"
            )

    async def _count_objects(self, kind: str) -> int:
        objects = msgspec.json.decode(await self._manager.call("GET", f"/{kind}"))
        return sum(not item.get("Ingress") for item in objects)  # every cluster has an ingress network

    async def _source_address_for(self, remote: str) -> str:
        """Return this host's source address for reaching a manager, which is the default advertise address."""
        ip, port = addresses.split_host_port(remote)
        return await asyncio.to_thread(addresses.source_address_for, ip, port)

    async def _request_identity(
        self, remotes: Sequence[str], token: str, availability: str, addrs: NodeAddresses
    ) -> tuple[NodeIdentity, CertificateResponse]:
        key, csr = await asyncio.to_thread(generate_key_and_csr)
        request = JoinRequest(
            token=token,
            csr=csr,
            hostname=host.hostname(),
            availability=availability,
            features=FEATURES_FOR_0_8_MANAGERS,
            version=VERSION,
            encryption_error=await asyncio.to_thread(encryption.find_encryption_error, self._settings),
        )
        try:
            return await certificates.join_cluster(remotes, token, replace(request, wants_store_check=True), key, addrs)
        except StoreCheckRequired as required:
            if error := await find_store_access_error(self._settings, required.location):
                raise Conflict(f"this node cannot join as a manager: {error}") from None
        return await certificates.join_cluster(remotes, token, request, key, addrs)

    async def _wait_for_join(self) -> None:
        try:
            async with asyncio.timeout(JOIN_TIMEOUT):
                await self._membership.wait_until_accepted()
                if self._membership.runs_manager:
                    await self._wait_for_manager()
        except TimeoutError:
            raise Unavailable(
                "Timeout was reached before node joined. The attempt to join the swarm will continue in the background. "
                'Use the "docker info" command to see the current swarm status of your node.'
            ) from None

    # -- restore

    async def restore(
        self,
        data: bytes,
        listen: str,
        advertise: str,
        data_path: str,
        *,
        recovered: cluster_backup.RecoveredData | None = None,
    ) -> str:
        """Restore a cluster from the decrypted backup `data`, with this node as its only manager. Return the node ID."""
        async with self._membership.transition_lock:
            if not self._membership.is_standalone:
                raise Unavailable(ALREADY_IN_SWARM)
            cluster_backup.read_backup_header(data)
            await self._require_no_user_objects("restoring")
            addrs = await self._resolve_addresses(listen, advertise, data_path)
            await self._require_port_free(addrs)
            key, csr = await asyncio.to_thread(generate_key_and_csr)
            keys = NodeSecretKeys(log=new_encryption_key())
            request = cluster_backup.PrepareRestoreRequest(
                address=addrs.advertise, csr=csr, log_key=keys.log, backup=data, recovered=recovered
            )
            body = await self._manager.call("POST", cluster_backup.RESTORE_PATH, msgspec.msgpack.encode(request))
            response = msgspec.json.decode(body, type=CertificateResponse)
            current = self._membership.identity
            updated = replace(certificates.with_addresses(current, addrs), keys=keys)
            if self._settings.dev:  # its manager refuses a backup that has other nodes
                updated = replace(updated, is_only_node=True)
            await self._membership.switch_identity(
                certificates.with_certificate(updated, response, key), unlock_key=response.unlock_key
            )
            await self._wait_for_manager()
            return current.node_id

    async def check_can_recover(self, listen: str, advertise: str, data_path: str) -> NodeAddresses:
        """Return the addresses for `recover`. Raises ShoalError unless this node is standalone or alone in an unused cluster."""
        identity = self._membership.identity
        if self._membership.is_standalone:
            await self._wait_for_standalone_cluster()
        elif not self._membership.runs_manager or await self._count_objects("nodes") > 1:
            raise Conflict(
                "cannot recover on a node that shares a cluster with other nodes: recover on a new machine. If this cluster "
                "only lost its quorum, run `shoal swarm init --force-new-cluster` on a manager"
            )
        else:
            listen = listen or identity.listen
            advertise = advertise or addresses.with_listen_port(identity.advertise, listen)
            data_path = data_path or identity.data_path
        await self._require_no_user_objects("recovering")
        addrs = await self._resolve_addresses(listen, advertise, data_path)
        if self._membership.is_standalone or addrs.listen != identity.listen:
            await self._require_port_free(addrs)
        return addrs

    async def recover(self, data: bytes, addrs: NodeAddresses, recovered: cluster_backup.RecoveredData) -> str:
        """Restore a cluster with this node as its only node, in place of an unused cluster if there is one. Return the node ID."""
        await self.check_can_recover(addrs.listen, addrs.advertise, addrs.data_path)  # restoring the data took time
        if not self._membership.is_standalone:
            await self.leave(force=True)
        return await self.restore(data, addrs.listen, addrs.advertise, addrs.data_path, recovered=recovered)

    # -- leave

    async def leave(self, *, force: bool) -> None:
        async with self._membership.transition_lock:
            if self._membership.is_standalone:
                await self._reset_standalone(force=force)
                return
            if self._membership.identity.role == "manager" and not force:
                await self._refuse_to_leave()
            async with self._announce_leave():
                if self._membership.runs_manager:
                    await self._leave_quorum()
                await self._membership.switch_identity(standalone_identity(), keep_state=False)
                await self._wait_for_manager()

    async def fetch_leave_warnings(self) -> DataLossWarnings:
        """Ask a manager which data the cluster loses if this node leaves. This never fails, so that a node can always leave."""
        try:
            async with asyncio.timeout(LEAVE_WARNINGS_TIMEOUT):
                response = await self._manager.call_any("GET", LEAVE_WARNINGS_PATH, None, wait=False)
        except (Unavailable, TimeoutError):
            warnings = [] if self._membership.is_standalone else [NO_MANAGER_WARNING]
            return DataLossWarnings(warnings=warnings, notes=warnings)
        except ShoalError:  # the node was already removed
            return DataLossWarnings()
        return msgspec.json.decode(response, type=DataLossWarnings)

    async def _reset_standalone(self, *, force: bool) -> None:
        if not force:
            raise Unavailable("This node is not part of a swarm")
        if self._manager.read_store_error():  # there is no manager that could erase the state
            await self._membership.switch_identity(standalone_identity(), keep_state=False)
            await self._wait_for_manager()
            return
        await self._manager.call("POST", "/swarm/leave")

    async def _refuse_to_leave(self) -> None:
        warning = "You are attempting to leave the swarm on a node that is participating as a manager. "
        managers = await self._manager.get("/nodes", [], filters='{"role":["manager"]}')
        if len(managers) == 1:
            warning += "Removing the last manager erases all current state of the swarm. "
        raise Unavailable(warning + "Use `--force` to ignore this message.")

    async def _leave_quorum(self) -> None:
        """Ask the other managers to remove this one from the quorum. Errors are ignored, because the user forced the leave."""
        try:
            async with asyncio.timeout(LEAVE_TIMEOUT):
                await self._manager.call("POST", "/shoal/v1/members/farewell", wait=False)
                await self._membership.wait_until_demoted()
        except (ShoalError, TimeoutError):
            pass

    # -- unlock

    async def unlock(self, key: str) -> None:
        async with self._membership.transition_lock:
            if not self._membership.is_locked:
                raise Conflict("swarm is not locked")
            await self._membership.unlock(key)
        await self._wait_for_manager()

    # -- helpers

    async def _resolve_addresses(
        self, listen: str, advertise: str, data_path: str, default_host: str = ""
    ) -> NodeAddresses:
        interfaces = await asyncio.to_thread(list_host_addresses, self._settings.bridge_name)
        addrs = addresses.resolve_node_addresses(listen, advertise, data_path, interfaces, default_host=default_host)
        await asyncio.to_thread(addresses.validate_addresses, addrs)
        return addrs

    async def _require_port_free(self, addrs: NodeAddresses) -> None:
        if self._settings.dev:  # its manager does not listen
            return
        if conflict := await asyncio.to_thread(addresses.describe_port_conflict, addrs.listen):
            raise Conflict(conflict)

    async def _wait_for_manager(self) -> None:
        try:
            async with asyncio.timeout(MANAGER_START_TIMEOUT):
                await self._manager.wait_until_up()
        except TimeoutError:
            raise Unavailable(
                f"the operation succeeded, but the manager is still starting after {MANAGER_START_TIMEOUT:.0f} "
                "seconds: check its status with `docker info`"
            ) from None


def _find_route_overlaps(overlay_subnets: Mapping[str, str]) -> list[str]:
    overlays = [(name, ip_network(subnet)) for subnet, name in overlay_subnets.items()]
    return [warning for route in routed_host_subnets() if (warning := describe_overlap(route, overlays))]
