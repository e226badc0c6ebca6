"""This node's place in a cluster: the one writer of its identity, and who tells others when it becomes another one.

Owns certificate renewal, the change between worker and manager as the managers ask for it, locking, and what follows when
the machine has another address (whereabouts.py). Becoming part of a cluster and leaving it are the steps of lifecycle.py,
which end here in `become`.
"""

from __future__ import annotations

import asyncio
import shutil
import ssl
import time
from collections.abc import Coroutine, Sequence
from functools import partial
from typing import Any

import aiohttp
import structlog
from msgspec.structs import replace

from common import wire
from common.backoff import Backoff
from common.errors import ShoalError, Unavailable
from common.identity import Identity, IdentityFile, requests
from common.identity.start import ManagerStart
from common.identity.tls import Tls
from common.identity.trust import tls_info
from common.log import set_log_node
from common.model.node import TLSInfo
from common.settings import Settings
from common.within import wait_wall_clock
from worker.membership import certificates, whereabouts
from worker.membership.base import ManagerProcess
from worker.membership.stand_in import StandInCertificate, StandInFile
from worker.membership.whereabouts import list_host_addresses

log = structlog.get_logger()
RENEWAL_BACKOFF = (0.2, 60.0)  # seconds: first and longest pause between two tries to renew
MIN_RENEWAL_INTERVAL = 10.0  # seconds after a renewal by a CA whose certificates are past their half-life at once
ADDRESS_POLL_INTERVAL = 2.0  # seconds between looks at the machine's addresses
MANAGER_STATE_DIRS = ("raft", "usage")  # folders below the root that belong to a manager of one cluster
STORE_LOCATION_FILE = "swarm/store"  # where that cluster's state moved to (manager/migration/places.py)


class Membership:
    """Holds the identity; `run()` keeps it good, `watch()` its address. See worker/session/base.py for the session's view of it."""

    def __init__(self, settings: Settings, file: IdentityFile, identity: Identity, process: ManagerProcess) -> None:
        self._settings = settings
        self._file = file
        self._identity = identity
        set_log_node(identity.node_id)
        self._process = process
        self._stand_in = StandInFile(settings.state)
        self._tls = _build_tls(self._stand_in.effective_identity(identity))
        self._membership_reset = asyncio.Event()  # replaced whenever the node begins another life
        self._identity_switched = (
            asyncio.Event()
        )  # replaced whenever it takes on an identity with which its servers have to start anew
        self._session_accepted = asyncio.Event()  # a manager of the present life has spoken
        self._reconcile_needed = asyncio.Event()
        self._pending_update: wire.MembershipUpdate | None = None
        self._session_refusal = ""  # why the managers do not take this node in
        self._address_error = ""  # what is wrong with its address
        self._is_clone = False  # another machine is this manager too: none may run here
        self.transition_lock = (
            asyncio.Lock()
        )  # held by whoever takes the node through several steps to another identity

    # -- what others ask

    @property
    def identity(self) -> Identity:
        return self._identity

    @property
    def node_id(self) -> str:
        return self._identity.node_id

    @property
    def is_standalone(self) -> bool:
        """True while the node is a cluster of its own, which nobody has asked for."""
        return not self._identity.cluster_id

    @property
    def is_locked(self) -> bool:
        return self._identity.keys is None

    @property
    def runs_manager(self) -> bool:
        """True where a manager runs on this node, or is about to."""
        return self._identity.role == "manager" and not self.is_locked and not self._is_clone

    def swarm_status(self) -> str:
        """What GET /_ping says of the swarm."""
        return "locked" if self.is_locked else f"active/{self._identity.role}"

    def swarm_info(self) -> dict[str, Any]:
        """What a node knows of the swarm without a manager, in the words of GET /info."""
        return {
            "NodeID": self.node_id,
            "NodeAddr": self._identity.advertise.rpartition(":")[0].strip("[]"),
            "LocalNodeState": "locked" if self.is_locked else "active",
            "ControlAvailable": self.runs_manager,
            "Error": self.error,
            "RemoteManagers": [{"NodeID": "", "Addr": address} for address in self._identity.managers] or None,
        }

    @property
    def error(self) -> str:
        """What keeps this node from its place in the cluster, as a sentence; empty where nothing does."""
        return self._address_error or self._session_refusal

    @property
    def is_refused(self) -> bool:
        return bool(self._session_refusal)

    def no_manager_reason(self) -> str:
        """Why this node's users cannot see or change the cluster's state here; empty where they can."""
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
        """Where sessions may be had, best first. For a copy of a manager nowhere: the first would suffer from it."""
        if self._is_clone:
            return []
        if not self.runs_manager:
            return [*self._identity.managers]  # also where a manager beside it on this machine has the same address
        others = (address for address in self._identity.managers if address != self._identity.advertise)
        return [f"unix://{self._settings.manager_socket}", *others]

    def client_context(self) -> ssl.SSLContext | None:
        return self._tls.client if self._tls else None

    @property
    def tls(self) -> Tls | None:
        """None for a cluster of one, and for a locked node without a stand-in."""
        return self._tls

    def tls_info(self) -> TLSInfo | None:
        return tls_info(self._identity)

    def known_keys(self) -> list[str]:
        return self._identity.known_keys

    def data_path(self) -> str:
        """The address at which this node takes in the cluster's networks; empty where it is a cluster of its own."""
        return self._identity.data_path or self._identity.advertise.rpartition(":")[0].strip("[]")

    def wait_for_change(self) -> Coroutine[Any, Any, object]:
        """Return once the node begins another life than it has at the call."""
        return self._membership_reset.wait()

    def wait_for_identity_switch(self) -> Coroutine[Any, Any, object]:
        """Return once the node has another address, role or life than at the call."""
        return self._identity_switched.wait()

    async def wait_until_accepted(self) -> None:
        """Return once a manager has taken this node's session in, in its present life."""
        await self._session_accepted.wait()

    # -- what changes it

    async def start(self) -> None:
        """Finish what a crash cut off, and let a manager run where the identity asks for one. Once, at the daemon's start."""
        if self._identity.remains:
            await self._save_and_wipe(self._identity)
        await self._check_address()
        self._run_manager()

    def set_session_refusal(self, reason: str) -> None:
        """Managers do not take this node in, for this reason; empty once one does."""
        self._session_refusal = reason

    def apply_update(self, message: wire.MembershipUpdate) -> None:
        """A manager says what the node is wanted as. What follows is done by `run`."""
        self._pending_update = message
        self._session_accepted.set()
        self._reconcile_needed.set()

    async def switch_identity(
        self, identity: Identity, *, force_new: bool = False, keep_state: bool = True, unlock_key: str | None = None
    ) -> None:
        """Take `identity` on, durably, and let the manager run or end as it says.

        Without `keep_state` what a manager of the old cluster left on disk goes. `unlock_key`: by which the keys of another
        identity are sealed, as long as no manager says otherwise.
        """
        another = identity.node_id != self.node_id or identity.cluster_id != self._identity.cluster_id
        self._process.set_desired(None)
        await self._process.wait_stopped()  # whoever asks for the manager from now on meets the new one
        if another:
            self._file.unlock_key = unlock_key
            self._address_error, self._is_clone = "", False
            self._stand_in.remove()
        if keep_state:
            await asyncio.to_thread(self._file.save, identity)
        else:
            await self._save_and_wipe(identity)
        self._set_identity(identity)
        self._run_manager(force_new)
        if another:
            self._reset_session_state()

    async def unlock(self, key: str) -> None:
        """Go on with the keys that the identity holds sealed; the file stays as it is. Raises Unauthorized."""
        self._set_identity(self._file.unlock(self._identity, key))
        await self._check_address()
        self._run_manager()
        self._reset_session_state()

    def _run_manager(self, force_new: bool = False) -> None:
        self._process.set_desired(ManagerStart(self._identity, force_new) if self.runs_manager else None)

    async def _save_and_wipe(self, identity: Identity) -> None:
        """Take `identity` to the disk, and from there what a manager of the life before left: a crash in between is noted down."""
        await asyncio.to_thread(self._file.save, replace(identity, remains=True))
        await asyncio.to_thread(self._wipe_manager_state)
        await asyncio.to_thread(self._file.save, identity)

    def _set_identity(self, identity: Identity) -> None:
        self._identity = identity
        set_log_node(identity.node_id)
        self._tls = _build_tls(self._stand_in.effective_identity(identity))
        self._identity_switched.set()
        self._identity_switched = asyncio.Event()

    def _reset_session_state(self) -> None:
        self._pending_update, self._session_refusal = None, ""
        self._session_accepted = asyncio.Event()
        self._membership_reset.set()
        self._membership_reset = asyncio.Event()
        self._reconcile_needed.set()

    def _wipe_manager_state(self) -> None:
        for name in MANAGER_STATE_DIRS:
            shutil.rmtree(self._settings.root / name, ignore_errors=True)
        (self._settings.root / STORE_LOCATION_FILE).unlink(missing_ok=True)

    async def wait_until_demoted(self) -> None:
        """Return once other managers say that this one is none any more. Raises Unavailable where none can be asked."""
        others = [address for address in self.managers() if not address.startswith("unix://")]
        while (await certificates.renew_identity(self._identity, others)).role == "manager":  # noqa: ASYNC110 (others cannot tell by an event)
            await asyncio.sleep(RENEWAL_BACKOFF[0])

    # -- what it does by itself

    async def run(self) -> None:
        """Follow what the managers say, and renew the certificate in time, for ever."""
        backoff = Backoff(*RENEWAL_BACKOFF)
        while True:
            self._reconcile_needed.clear()
            try:
                async with self.transition_lock:
                    await self._reconcile()
                backoff.reset()
                wait = self._seconds_until_renewal()
            except (ShoalError, OSError, aiohttp.ClientError) as error:
                log.warning("the node's certificate could not be renewed yet, trying again", error=str(error))
                wait = backoff.next_delay()
            await wait_wall_clock(wait, self._reconcile_needed)

    async def watch_address(self) -> None:
        """Notice when the machine's address changes, for ever."""
        while True:
            await asyncio.sleep(ADDRESS_POLL_INTERVAL)
            async with self.transition_lock:
                await self._check_address()

    async def _check_address(self) -> None:
        if self.is_standalone or self.is_locked or self._tls is None:
            self._address_error, self._is_clone = "", False
            return
        client = self._tls.client
        interfaces = await asyncio.to_thread(list_host_addresses, self._settings.bridge_name)
        holder = partial(whereabouts.probe_manager_id, context=client)
        found = await whereabouts.check_advertised_address(
            self._identity, interfaces, holder, whereabouts.find_source_address
        )
        if found.trouble and found.trouble != self._address_error:
            log.error("the other nodes look for this node at another address", reason=found.trouble)
        before, self._address_error, self._is_clone = self._is_clone, found.trouble, found.double
        if found.identity != self._identity:
            log.warning("this machine's address has changed", address=found.identity.advertise)
            await self.switch_identity(found.identity)
        elif before != self._is_clone:
            self._run_manager()

    def _seconds_until_renewal(self) -> float | None:
        """Seconds; None where there is nothing to renew."""
        if not self._tls or self.is_locked:
            return None
        left = self._identity.renew_at - time.time()
        return left if left > 0 else MIN_RENEWAL_INTERVAL

    async def _reconcile(self) -> None:
        told = self._pending_update
        if self.is_standalone:
            return
        if told is not None:
            await self._store_cluster_settings(told)
        if self.is_locked:
            return
        due, lacking = self._identity.renew_at <= time.time(), _missing_cluster_key(told, self._identity)
        if due or lacking or (told is not None and _requires_renewal(told, self._identity)):
            await self._renew_certificate("" if due else lacking)
            self._check_role(told)
        await self._reconcile_stand_in()
        if _missing_cluster_key(told, self._identity):
            raise Unavailable("this manager has still to get the cluster's new key")
        if self._pending_update is told:
            self._pending_update = None

    async def _store_cluster_settings(self, told: wire.MembershipUpdate) -> None:
        """Where managers are, whom to trust, and the key that locks: with all that a manager goes on as it runs."""
        known = replace(
            self._identity,
            managers=[*told.managers] or self._identity.managers,
            roots=told.roots or self._identity.roots,
        )
        if (told.unlock_key or None) != self._file.unlock_key:
            await asyncio.to_thread(self._file.lock, known, told.unlock_key)
        if known != self._identity:
            await self._update_in_place(known)

    async def _reconcile_stand_in(self) -> None:
        """See to the stand-in: a manager has one as long as a restart would lock it."""
        present = self._identity.certificate
        if self._file.unlock_key is None or not self.runs_manager:
            self._stand_in.remove()
        elif self._stand_in.load().beside != present:
            certificate, key = await requests.request_locked_certificate(f"unix://{self._settings.manager_socket}")
            self._stand_in.save(StandInCertificate(present, certificate, key))

    async def _update_in_place(self, identity: Identity) -> None:
        """A change with which nothing has to start anew."""
        await asyncio.to_thread(self._file.save, identity)
        self._identity = identity
        if self._tls is not None:
            self._tls.reload(self._stand_in.effective_identity(identity))
        self._process.update(identity)

    async def _renew_certificate(self, cluster_key: str) -> None:
        # The own manager comes last: where it was demoted it is the last to hear of it.
        wanted = await certificates.renew_identity(self._identity, [*reversed(self.managers())], cluster_key)
        log.info("the node has a new certificate", role=wanted.role)
        if wanted.role == self._identity.role:
            await self._update_in_place(wanted)
        else:
            await self.switch_identity(wanted, keep_state=False)

    def _check_role(self, told: wire.MembershipUpdate | None) -> None:
        if told is None:
            return
        if told.leaving and self._identity.role == "manager":
            raise Unavailable("this node is to be a worker, but the other managers have not let it go yet")
        if not told.leaving and told.role != self._identity.role:
            raise Unavailable(f"the managers want this node as a {told.role}, but the one asked has not heard of it")


def _build_tls(identity: Identity) -> Tls | None:
    return Tls(identity) if identity.certificate and identity.keys is not None else None


def _missing_cluster_key(told: wire.MembershipUpdate | None, identity: Identity) -> str:
    """The digest of the cluster's key that this manager has still to get; empty where there is none."""
    missing = told is not None and identity.role == "manager" and told.cluster_key not in ("", *identity.known_keys)
    return told.cluster_key if told is not None and missing else ""


def _requires_renewal(told: wire.MembershipUpdate, identity: Identity) -> bool:
    return told.renew or told.role != identity.role or (told.leaving and identity.role == "manager")
