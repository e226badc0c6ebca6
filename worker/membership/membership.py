"""Owns this node's identity: it is the only writer, and notifies other components when the identity changes.

It handles certificate renewal, promotion and demotion by the managers, autolock, and changes of the host's address
(worker/membership/address_check.py). Joining and leaving are in worker/membership/lifecycle.py, which calls `switch_identity`.
"""

from __future__ import annotations

import asyncio
import secrets
import shutil
import ssl
import time
from collections.abc import Coroutine, Sequence
from functools import partial
from typing import Any

import aiohttp
import structlog
from msgspec.structs import replace

from common.aio.backoff import Backoff
from common.aio.duties import attempt_duty, duty_ledger
from common.aio.supervise import describe_failure
from common.aio.timeouts import sleep_aligned, wait_wall_clock
from common.errors import Forbidden, Unavailable
from common.identity import NodeIdentity, NodeIdentityFile, requests
from common.identity.manager_start import ManagerStartParams
from common.identity.store_certificates import remove_store_certificates
from common.identity.tls import NodeTlsContexts
from common.identity.trust import read_certificate_expiry, tls_info
from common.log import set_log_node
from common.model.duty import Duty
from common.model.node import NodeDescription, TLSInfo
from common.protocol import wire
from common.reasons import ErrorCode
from common.settings import DaemonSettings
from common.text.addresses import split_address
from worker.membership import address_check, certificates
from worker.membership.address_check import list_host_addresses
from worker.membership.base import ManagerProcess
from worker.membership.stand_in import StandInCertificate, StandInCertificateFile

log = structlog.get_logger()
RENEWAL_BACKOFF = (0.2, 60.0)  # initial and maximum seconds between renewal attempts
MIN_RENEWAL_INTERVAL = 10.0  # seconds, if the CA issues certificates that are already due for renewal
ADDRESS_POLL_INTERVAL = 2.0  # seconds
MANAGER_STATE_DIRS = ("raft", "raft.superseded", "usage")  # under the root; they belong to one cluster's manager
STORE_LOCATION_FILE = "swarm/store"  # see manager/recovery/migration/store_location.py


class NodeMembership:
    """Holds the node's identity and implements SessionMembership. `run` and `watch_address` keep it current."""

    def __init__(
        self, settings: DaemonSettings, file: NodeIdentityFile, identity: NodeIdentity, process: ManagerProcess
    ) -> None:
        self._settings = settings
        self._file = file
        self._identity = identity
        set_log_node(identity.node_id)
        self._process = process
        self._stand_in = StandInCertificateFile(settings.state)
        self._tls = _build_tls(self._stand_in.effective_identity(identity))
        self._trust_changed = asyncio.Event()
        self._membership_reset = asyncio.Event()  # replaced when the node changes cluster or is unlocked
        # replaced on each identity change that requires restarting the servers
        self._identity_switched = asyncio.Event()
        self._session_accepted = asyncio.Event()  # set once a manager of the current cluster has responded
        self._reconcile_needed = asyncio.Event()
        self._pending_update: wire.MembershipUpdate | None = None
        self._session_refusal = ""  # why the managers refuse this node
        self._address_error = ""
        self._is_clone = False  # another host runs this manager, so it must not run here
        self._daemon_token = secrets.token_hex(16)
        self.transition_lock = asyncio.Lock()  # held throughout a multi-step identity change

    # -- queries

    @property
    def identity(self) -> NodeIdentity:
        return self._identity

    @property
    def node_id(self) -> str:
        return self._identity.node_id

    @property
    def is_standalone(self) -> bool:
        """Return whether the node is in its implicit single-node cluster, having neither initialized nor joined a swarm."""
        return not self._identity.cluster_id

    @property
    def is_locked(self) -> bool:
        return self._identity.keys is None

    @property
    def runs_manager(self) -> bool:
        """Return whether a manager runs on this node, or is about to."""
        return self._identity.role == "manager" and not self.is_locked and not self._is_clone

    def swarm_status(self) -> str:
        """Return the swarm status for GET /_ping."""
        return "locked" if self.is_locked else f"active/{self._identity.role}"

    def swarm_info(self) -> dict[str, Any]:
        """Return the swarm fields of GET /info that are known without a manager."""
        return {
            "NodeID": self.node_id,
            "NodeAddr": split_address(self._identity.advertise).host,
            "LocalNodeState": "locked" if self.is_locked else "active",
            "ControlAvailable": self.runs_manager,
            "Error": self.error,
            "RemoteManagers": [{"NodeID": "", "Addr": address} for address in self._identity.managers] or None,
        }

    @property
    def error(self) -> str:
        """Return the error that keeps this node from participating in the cluster, or ""."""
        return self._address_error or self._session_refusal

    @property
    def is_refused(self) -> bool:
        return bool(self._session_refusal)

    @property
    def no_manager_code(self) -> str:
        """The error code for `no_manager_reason`."""
        return "" if self.is_locked or self._is_clone else ErrorCode.NOT_A_MANAGER

    def no_manager_reason(self) -> str:
        """Return why cluster state cannot be viewed or modified on this node, or "" if it can."""
        if self.is_locked:
            return (
                "Swarm is encrypted and needs to be unlocked before it can be used. "
                'Please use "docker swarm unlock" to unlock it.'
            )
        if self._is_clone:
            return self._address_error
        if not self.runs_manager:
            return (
                "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. "
                "Please run this command on a manager node or promote the current node to a manager."
            )
        return ""

    def managers(self) -> Sequence[str]:
        """Return the manager addresses in order of preference. A cloned manager gets none, so that it cannot disrupt the original."""
        if self._is_clone:
            return []
        if not self.runs_manager:
            return [*self._identity.managers]  # keep our own address: another manager on this host may have it
        others = (address for address in self._identity.managers if address != self._identity.advertise)
        return [f"unix://{self._settings.manager_socket}", *others]

    def client_context(self) -> ssl.SSLContext | None:
        return self._tls.client if self._tls else None

    @property
    def tls(self) -> NodeTlsContexts | None:
        """Return the TLS contexts, or None for a standalone node or a locked node without a stand-in certificate."""
        return self._tls

    def tls_info(self) -> TLSInfo | None:
        return tls_info(self._identity)

    def describe(self, node: NodeDescription) -> NodeDescription:
        return replace(
            node,
            certificate_expiry=read_certificate_expiry(self._identity.certificate),
            interface_error=self._address_error or node.interface_error,
        )

    def cluster_key_digests(self) -> list[str]:
        return self._identity.cluster_key_digests

    def data_path_address(self) -> str:
        return self._identity.data_path or split_address(self._identity.advertise).host

    def wait_for_change(self) -> Coroutine[Any, Any, object]:
        """Wait until the node gets another ID or cluster, or is unlocked. Changes count from the time of the call."""
        return self._membership_reset.wait()

    def wait_for_trust_change(self) -> Coroutine[Any, Any, object]:
        """Wait like `wait_for_change`, or until the node trusts other root certificates."""
        return self._trust_changed.wait()

    def wait_for_identity_switch(self) -> Coroutine[Any, Any, object]:
        """Wait until the node's address, role or cluster changes. Changes count from the time of the call."""
        return self._identity_switched.wait()

    async def wait_until_accepted(self) -> None:
        """Wait until a manager of the current cluster has accepted this node's session."""
        await self._session_accepted.wait()

    # -- transitions

    async def start(self) -> None:
        """Finish any cleanup that a crash interrupted, and start the manager if the role requires one. Call once, at daemon startup."""
        if self._identity.has_stale_manager_state:
            await self._save_and_wipe(self._identity)
        await self._check_address()
        self._run_manager()

    def set_session_refusal(self, reason: str) -> None:
        self._session_refusal = reason

    def apply_update(self, message: wire.MembershipUpdate) -> None:
        """Queue a membership update from a manager, which `run` then acts on."""
        self._pending_update = message
        self._session_accepted.set()
        self._reconcile_needed.set()

    async def switch_identity(
        self, identity: NodeIdentity, *, force_new: bool = False, keep_state: bool = True, unlock_key: str | None = None
    ) -> None:
        """Durably adopt `identity`, and start or stop the manager to match its role.

        Unless `keep_state` is set, the previous manager state is deleted. If the node ID or cluster changes, `unlock_key` encrypts the
        identity's keys until a manager sends a different unlock key.
        """
        is_new = identity.node_id != self.node_id or identity.cluster_id != self._identity.cluster_id
        self._process.set_desired(None)
        await self._process.wait_stopped()  # later requests must reach the new manager
        if is_new:
            self._file.unlock_key = unlock_key
            self._address_error, self._is_clone = "", False
            self._stand_in.remove()
        if keep_state:
            await asyncio.to_thread(self._file.save, identity)
        else:
            await self._save_and_wipe(identity)
        self._set_identity(identity)
        self._run_manager(force_new)
        if is_new:
            self._reset_session_state()

    async def reconnect(self, identity: NodeIdentity) -> None:
        """Adopt other addresses for this node or its managers. The caller holds `transition_lock`."""
        self._address_error = ""
        await self.switch_identity(identity)
        self._reconcile_needed.set()

    async def replace_manager_address(self, former: Sequence[str], current: str) -> None:
        async with self.transition_lock:
            managers = [current if address in former else address for address in self._identity.managers]
            await self._update_in_place(replace(self._identity, managers=managers))

    async def unlock(self, key: str) -> None:
        """Decrypt the identity's keys in memory and resume. The file stays encrypted. Raises Unauthorized."""
        self._set_identity(self._file.unlock(self._identity, key))
        await self._check_address()
        self._run_manager()
        self._reset_session_state()

    def _run_manager(self, force_new: bool = False) -> None:
        start = ManagerStartParams(self._identity, force_new, self._daemon_token)
        self._process.set_desired(start if self.runs_manager else None)

    async def _save_and_wipe(self, identity: NodeIdentity) -> None:
        """Save `identity` and delete the previous manager state. A flag in the file lets `start` finish the deletion after a crash."""
        await asyncio.to_thread(self._file.save, replace(identity, has_stale_manager_state=True))
        await asyncio.to_thread(self._wipe_manager_state)
        is_new_manager = identity.cluster_id and identity.role == "manager"
        if not is_new_manager:
            await asyncio.to_thread(remove_store_certificates, self._settings.root)
        await asyncio.to_thread(self._file.save, identity)

    def _signal_trust_change(self) -> None:
        self._trust_changed.set()
        self._trust_changed = asyncio.Event()

    def _set_identity(self, identity: NodeIdentity) -> None:
        if identity.roots != self._identity.roots:
            self._signal_trust_change()
        self._identity = identity
        set_log_node(identity.node_id)
        self._tls = _build_tls(self._stand_in.effective_identity(identity))
        self._identity_switched.set()
        self._identity_switched = asyncio.Event()

    def _reset_session_state(self) -> None:
        self._pending_update, self._session_refusal = None, ""
        self._session_accepted = asyncio.Event()
        self._signal_trust_change()
        self._membership_reset.set()
        self._membership_reset = asyncio.Event()
        self._reconcile_needed.set()

    def _wipe_manager_state(self) -> None:
        for name in MANAGER_STATE_DIRS:
            shutil.rmtree(self._settings.root / name, ignore_errors=True)
        (self._settings.root / STORE_LOCATION_FILE).unlink(missing_ok=True)
        self._settings.store_error_file.unlink(missing_ok=True)

    async def wait_until_demoted(self) -> None:
        """Wait until the other managers have demoted this node. Raises Unavailable if none is reachable."""
        others = [address for address in self.managers() if not address.startswith("unix://")]
        while (await certificates.renew_identity(self._identity, others)).role == "manager":  # noqa: ASYNC110 (there is no event to wait for)
            await asyncio.sleep(RENEWAL_BACKOFF[0])

    # -- background work

    async def run(self) -> None:
        """Apply membership updates from the managers, and renew the certificate when it is due."""
        backoff = Backoff(*RENEWAL_BACKOFF)
        while True:
            self._reconcile_needed.clear()
            try:
                async with self.transition_lock:
                    await self._reconcile()
                backoff.reset()
                duty_ledger().clear_failure(Duty.NODE_CERTIFICATE)  # a renewal may no longer be needed
                delay = self._seconds_until_renewal()
            except Exception as error:  # noqa: BLE001 (a failed renewal must not stop the daemon)
                message = str(error) if isinstance(error, aiohttp.ClientError) else describe_failure(error)
                log.warning("failed to renew node certificate, retrying", error=message)
                if isinstance(error, Forbidden):
                    # With an expired certificate, no session gets far enough to be refused.
                    self._session_refusal = error.message
                delay = backoff.next_delay()
            await wait_wall_clock(delay, self._reconcile_needed)

    async def watch_address(self) -> None:
        while True:
            await sleep_aligned(ADDRESS_POLL_INTERVAL)
            async with self.transition_lock:
                await self._check_address()

    async def _check_address(self) -> None:
        if self.is_standalone or self.is_locked or self._tls is None:
            self._address_error, self._is_clone = "", False
            return
        if self._is_clone:
            return  # otherwise the clone would take over whenever the original reboots
        client = self._tls.client
        interfaces = await asyncio.to_thread(list_host_addresses, self._settings.bridge_name)
        probe = partial(address_check.fetch_manager_node_id, context=client)
        is_clone_at = partial(
            address_check.is_clone_running_at, identity=self._identity, daemon_token=self._daemon_token
        )
        result = await address_check.check_advertised_address(
            self._identity, interfaces, probe, address_check.find_source_address, is_clone_at
        )
        if result.error and result.error != self._address_error:
            log.error("advertised address is not assigned to this host", reason=result.error)
        self._address_error = result.error
        self._is_clone = result.is_clone
        if result.identity != self._identity:
            log.warning("host address changed", address=result.identity.advertise)
            await self.switch_identity(result.identity)
        elif self._is_clone:
            self._run_manager()

    def _seconds_until_renewal(self) -> float | None:
        """Return the seconds until the next renewal, or None if there is no certificate to renew."""
        if not self._tls or self.is_locked:
            return None
        remaining = self._identity.renew_at - time.time()
        return remaining if remaining > 0 else MIN_RENEWAL_INTERVAL

    async def _reconcile(self) -> None:
        update = self._pending_update
        if self.is_standalone:
            return
        if update is not None:
            await self._store_cluster_settings(update)
        if self.is_locked:
            return
        due, missing_key = self._identity.is_renewal_due(time.time()), _missing_cluster_key(update, self._identity)
        if due or missing_key or (update is not None and _requires_renewal(update, self._identity)):
            await self._renew_certificate("" if due else missing_key)
            self._check_role(update)
        await self._reconcile_stand_in()
        if _missing_cluster_key(update, self._identity):
            raise Unavailable("this manager has not received the new cluster key yet")
        if self._pending_update is update:
            self._pending_update = None

    async def _store_cluster_settings(self, update: wire.MembershipUpdate) -> None:
        """Store the manager list, trust roots and unlock key. None of these requires restarting the manager."""
        updated = replace(
            self._identity,
            managers=[*update.managers] or self._identity.managers,
            roots=update.roots or self._identity.roots,
            is_only_node=update.is_only_node,
        )
        if (update.unlock_key or None) != self._file.unlock_key:
            await asyncio.to_thread(self._file.save_with_unlock_key, updated, update.unlock_key)
        if updated != self._identity:
            await self._update_in_place(updated)

    async def _reconcile_stand_in(self) -> None:
        """Keep the stand-in certificate current if this is a manager with autolock enabled. Otherwise, remove it."""
        current = self._identity.certificate
        if self._file.unlock_key is None or not self.runs_manager:
            self._stand_in.remove()
        elif self._stand_in.load().node_certificate != current:
            certificate, key = await requests.request_stand_in_certificate(f"unix://{self._settings.manager_socket}")
            self._stand_in.save(StandInCertificate(current, certificate, key))

    async def _update_in_place(self, identity: NodeIdentity) -> None:
        """Save and apply an identity change that requires no restart."""
        await asyncio.to_thread(self._file.save, identity)
        if identity.roots != self._identity.roots:
            self._signal_trust_change()
        self._identity = identity
        if self._tls is not None:
            self._tls.reload(self._stand_in.effective_identity(identity))
        self._process.update(identity)

    async def _renew_certificate(self, cluster_key: str) -> None:
        # Ask the local manager last: if it was demoted, it is the last to know.
        async with attempt_duty(Duty.NODE_CERTIFICATE):  # switching to the new identity is unsafe to cancel
            renewed = await certificates.renew_identity(self._identity, [*reversed(self.managers())], cluster_key)
        log.info("renewed node certificate", role=renewed.role)
        if renewed.role == self._identity.role:
            await self._update_in_place(renewed)
        else:
            await self.switch_identity(renewed, keep_state=False)

    def _check_role(self, update: wire.MembershipUpdate | None) -> None:
        if update is None:
            return
        if update.leaving and self._identity.role == "manager":
            raise Unavailable("demotion is pending: the other managers have not removed this node from the quorum yet")
        if not update.leaving and update.role != self._identity.role:
            raise Unavailable(
                f"the role change to {update.role} is pending: the manager that issued the certificate has not seen it yet"
            )


def _build_tls(identity: NodeIdentity) -> NodeTlsContexts | None:
    return NodeTlsContexts(identity) if identity.certificate and identity.keys is not None else None


def _missing_cluster_key(update: wire.MembershipUpdate | None, identity: NodeIdentity) -> str:
    """Return the digest of the cluster key that this manager has yet to receive, or ""."""
    missing = (
        update is not None
        and identity.role == "manager"
        and update.cluster_key not in ("", *identity.cluster_key_digests)
    )
    return update.cluster_key if update is not None and missing else ""


def _requires_renewal(update: wire.MembershipUpdate, identity: NodeIdentity) -> bool:
    return update.renew or update.role != identity.role or (update.leaving and identity.role == "manager")
