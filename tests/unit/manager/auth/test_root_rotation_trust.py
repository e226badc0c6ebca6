"""Tests that nodes can verify each other throughout a root CA rotation, for any order of user requests and node updates."""

import base64
from contextlib import suppress
from functools import cache

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from common.errors import Conflict
from common.identity.certificate import Certificate, parse_pem_bundle
from common.model import EPOCH, Cluster, ClusterSpec, Node, NodeDescription, NodeStatus
from common.model.node import CAConfig, RootCA, TLSInfo
from manager.auth.ca.authority import initialize_ca, issuing_root_ca
from manager.auth.ca.rotation import apply_cluster_spec
from manager.loops.cluster.root_rotation import RootCARotationLoop
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.store.codec import decode_transaction, encode_transaction
from manager.store.store import StoreStateMachine
from manager.store.transaction import apply_transaction
from manager.store.unknown_fields import PreservedUnknownFields
from manager.store.view import LiveStoreView

VAULT = Vault(bytes(32))
NODES = ("a", "b", "c")
NODE_ACTIONS = [(action, id) for action in ("trust", "trust", "renew", "down", "up") for id in NODES]
STEPS = st.lists(st.sampled_from([*NODE_ACTIONS, ("rotate", ""), ("back", "")]), min_size=12, max_size=30).map(
    lambda steps: [("rotate", ""), *steps]
)


@cache
def initial_cluster() -> Cluster:
    return initialize_ca(Cluster(id="cluster0"), VAULT)


class RotationModel:
    """Models nodes that keep the last trust bundle they received (`trusts`) and the root that issued their certificate (`holds`)."""

    def __init__(self) -> None:
        self._machine = StoreStateMachine()
        self._revision = 0
        self._loop = RootCARotationLoop(VAULT)
        self._commit(PutObject(initial_cluster()))
        self.holds = dict.fromkeys(NODES, issuing_root_ca(self.cluster))
        self.trusts = dict.fromkeys(NODES, self.cluster.tls_info.trust_root)
        self._down: set[str] = set()
        self._commit(*(PutObject(Node(id=id, status=NodeStatus(state="ready"))) for id in NODES))
        for id in NODES:
            self._report_tls_info(id)

    @property
    def cluster(self) -> Cluster:
        return next(iter(self._view.all(Cluster)))

    @property
    def _view(self) -> LiveStoreView:
        return LiveStoreView(self._machine.tables, EPOCH)

    def apply_action(self, action: str, id: str) -> None:
        if action == "rotate":
            self._update_ca_config(force_rotate=self.cluster.spec.ca_config.force_rotate + 1)
        elif action == "back" and self.cluster.root_ca:
            self._update_ca_config(signing_ca_cert=self.cluster.root_ca.certificate)
        elif action in ("down", "up"):
            (self._down.add if action == "down" else self._down.discard)(id)
            self._put(id, status=NodeStatus(state="down" if action == "down" else "ready"))
        elif id and id not in self._down:
            if action == "renew":
                self.holds[id] = issuing_root_ca(self.cluster)
            self.trusts[id] = self.cluster.tls_info.trust_root
            self._report_tls_info(id)
        while changes := self._loop.reconcile(self._view, "root"):
            self._commit(*changes)  # type: ignore[arg-type]

    def _update_ca_config(self, **config: object) -> None:
        merged = {"force_rotate": self.cluster.spec.ca_config.force_rotate, **config}
        with suppress(Conflict):  # another rotation is in progress
            self._commit(PutObject(apply_cluster_spec(self.cluster, ClusterSpec(ca_config=CAConfig(**merged)), VAULT)))  # type: ignore[arg-type]

    def _report_tls_info(self, id: str) -> None:
        issuer = _parse_certificate(self.holds[id].certificate)
        key = next((c.public_key for c in _roots(self.trusts[id]) if c.subject == issuer.subject), b"")
        text = base64.b64encode(key).decode()
        info = TLSInfo(trust_root=self.trusts[id], cert_issuer_public_key=text)
        self._put(id, description=NodeDescription(tls_info=info))

    def _put(self, id: str, **changes: object) -> None:
        node = self._view.get(Node, id)
        assert node is not None
        self._commit(PutObject(replace(node, **changes)))

    def _commit(self, *changes: PutObject) -> None:
        self._revision += 1
        apply_transaction(
            self._machine.tables,
            self._revision,
            decode_transaction(encode_transaction(changes, EPOCH, PreservedUnknownFields())),
        )

    def check(self) -> None:
        """Assert mutual trust. Servers use the cluster's current roots, and clients use the last ones they received."""
        for id in NODES:
            assert is_trusted(self.cluster.tls_info.trust_root, self.holds[id]), f"managers do not trust {id}"
            for other in NODES:
                assert is_trusted(self.trusts[id], self.holds[other]), f"{id} does not trust {other}"
            assert is_trusted(self.trusts[id], issuing_root_ca(self.cluster)), f"{id} does not trust new certificates"
        assert self.cluster.root_ca is not None
        assert is_trusted(self.cluster.root_ca.certificate, issuing_root_ca(self.cluster)), (
            "join tokens pin a root that does not trust the issuer"
        )


def is_trusted(trust: str, issuer: RootCA) -> bool:
    """Return whether the roots in `trust` accept a certificate from `issuer`, directly or through its cross-signed certificate."""
    offered = [_parse_certificate(text) for text in (issuer.certificate, issuer.cross_signed) if text]
    return any(
        root.public_key == offer.public_key or root.subject == offer.issuer
        for root in _roots(trust)
        for offer in offered
    )


_parse_certificate = cache(Certificate.from_pem)  # few certificates, parsed thousands of times


@cache
def _roots(trust: str) -> list[Certificate]:
    return [Certificate.from_der(der) for der in parse_pem_bundle(trust)]


@settings(max_examples=25, deadline=None)
@given(STEPS)
def test_nodes_verify_each_other_throughout_rotation(steps: list[tuple[str, str]]) -> None:
    model = RotationModel()
    for action, id in steps:
        model.apply_action(action, id)
        model.check()


@settings(max_examples=10, deadline=None)
@given(STEPS)
def test_rotation_completes_once_all_nodes_have_renewed(steps: list[tuple[str, str]]) -> None:
    model = RotationModel()
    for action, id in steps:
        model.apply_action(action, id)
    for action in ("up", "trust", "renew", "trust"):
        for id in NODES:
            model.apply_action(action, id)
    assert model.cluster.root_rotation is None
    model.check()
