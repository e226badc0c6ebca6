"""Tests root CA rotation step by step against an in-memory store."""

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from common.errors import Conflict, InvalidArgument, Unavailable
from common.identity.token import JoinToken
from common.model import Cluster, ClusterSpec, Node, NodeDescription, NodeStatus
from common.model.node import CAConfig, ExternalCA, TLSInfo
from manager.auth.ca.authority import initialize_ca, issuing_root_ca, unseal_root_key
from manager.auth.ca.rotation import apply_cluster_spec, must_renew_certificate
from manager.auth.ca.tokens import build_join_tokens
from manager.loops.cluster.root_rotation import RootCARotationLoop
from manager.state.vault import Vault
from manager.store.base import DeleteObject, ObjectChange, PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import StateStore, open_store
from tests.harness.root_certificates import make_root_ca

VAULT = Vault(bytes(32))


class RotationCluster:
    """Models a cluster of three nodes, of which `down` is unreachable. Nodes act only when the test calls `trust` or `renew`."""

    def __init__(self, store: StateStore) -> None:
        self._store = store
        self._loop = RootCARotationLoop(VAULT)

    @property
    def cluster(self) -> Cluster:
        return next(iter(self._store.view().all(Cluster)))

    def node(self, id: str) -> Node:
        node = self._store.view().get(Node, id)
        assert node is not None
        return node

    async def update_ca_config(self, **config: object) -> None:
        spec = ClusterSpec(ca_config=CAConfig(**config))  # type: ignore[arg-type]
        await self._store.commit([PutObject(apply_cluster_spec(self.cluster, spec, VAULT))])
        await self.run_loop()

    async def put(self, cluster: Cluster) -> None:
        await self._store.commit([PutObject(cluster)])

    async def trust(self, *ids: str) -> None:
        """Make the nodes report the cluster's current trust bundle."""
        for id in ids:
            tls_info = self.node(id).description.tls_info or TLSInfo()
            await self.report_tls_info(id, replace(tls_info, trust_root=self.cluster.tls_info.trust_root))

    async def renew(self, *ids: str) -> None:
        """Make the nodes report a certificate from the current issuing root."""
        for id in ids:
            await self.report_tls_info(id, self.cluster.tls_info)

    async def remove(self, id: str) -> None:
        await self._store.commit([DeleteObject(self.node(id))])
        await self.run_loop()

    async def report_tls_info(self, id: str, tls_info: TLSInfo) -> None:
        node = self.node(id)
        await self._store.commit([PutObject(replace(node, description=NodeDescription(tls_info=tls_info)))])
        await self.run_loop()

    async def run_loop(self) -> None:
        while changes := self._loop.reconcile(self._store.view(), "root"):
            await self._store.commit(changes)  # type: ignore[arg-type]


@pytest.fixture
async def harness() -> AsyncIterator[RotationCluster]:
    async with open_store(InMemoryConsensusLog()) as store:
        states = {"a": "ready", "b": "ready", "down": "down"}
        await store.commit([PutObject(initialize_ca(Cluster(id="cluster0"), VAULT))])
        await store.commit([PutObject(Node(id=id, status=NodeStatus(state=state))) for id, state in states.items()])
        rotation_cluster = RotationCluster(store)
        await rotation_cluster.renew("a", "b", "down")
        yield rotation_cluster


async def test_root_rotation_proceeds_in_three_phases(harness: RotationCluster) -> None:
    before = harness.cluster
    await harness.update_ca_config(force_rotate=1)
    first = harness.cluster
    assert first.root_rotation is not None
    assert (first.root_ca, build_join_tokens(first, VAULT)) == (before.root_ca, build_join_tokens(before, VAULT))
    assert issuing_root_ca(first) == before.root_ca
    assert first.tls_info.trust_root == first.root_rotation.root.certificate + before.tls_info.trust_root
    assert first.tls_info.cert_issuer_public_key == before.tls_info.cert_issuer_public_key
    assert not must_renew_certificate(first, harness.node("a"))

    await harness.trust("a")
    assert harness.cluster == first
    await harness.trust("b")  # the down node does not block this phase
    second = harness.cluster
    assert second.root_rotation is not None
    assert second.root_rotation.issuing
    assert issuing_root_ca(second) == first.root_rotation.root
    assert second.tls_info.cert_issuer_public_key != before.tls_info.cert_issuer_public_key
    assert must_renew_certificate(second, harness.node("a"))

    await harness.renew("a", "b")
    assert not must_renew_certificate(harness.cluster, harness.node("a"))
    assert harness.cluster.root_rotation is not None  # finishing would lock out the down node
    await harness.renew("down")
    last = harness.cluster
    assert last.root_rotation is None
    assert last.root_ca is not None
    assert last.root_ca == replace(first.root_rotation.root, cross_signed="")
    assert last.tls_info.trust_root == last.root_ca.certificate
    join_tokens = build_join_tokens(last, VAULT)
    for token in (join_tokens.worker, join_tokens.manager):
        assert JoinToken.parse(token).find_pinned_root(last.root_ca.certificate)
    assert last.spec.ca_config.force_rotate == 1


async def test_join_secrets_are_replaced_when_the_last_node_has_rotated(harness: RotationCluster) -> None:
    def read_secrets() -> set[str]:
        tokens = build_join_tokens(harness.cluster, VAULT)
        return {JoinToken.parse(token).secret for token in (tokens.worker, tokens.manager)}

    old = read_secrets()
    await harness.update_ca_config(force_rotate=1)
    await harness.trust("a", "b")
    await harness.renew("a", "b")
    assert read_secrets() == old

    await harness.renew("down")
    assert len(read_secrets() - old) == 2


async def test_rotation_without_cross_signature_waits_for_down_nodes(harness: RotationCluster) -> None:
    await harness.update_ca_config(force_rotate=1)
    cluster = harness.cluster
    assert cluster.root_rotation is not None
    not_cross_signed = replace(cluster.root_rotation, root=replace(cluster.root_rotation.root, cross_signed=""))
    await harness.put(replace(cluster, root_rotation=not_cross_signed))
    await harness.trust("a", "b")
    assert issuing_root_ca(harness.cluster) == harness.cluster.root_ca  # the down node could not verify the new root
    await harness.trust("down")
    assert issuing_root_ca(harness.cluster) == not_cross_signed.root


async def test_removing_lost_node_completes_rotation(harness: RotationCluster) -> None:
    await harness.update_ca_config(force_rotate=1)
    await harness.trust("a", "b")
    await harness.renew("a", "b")
    assert harness.cluster.root_rotation is not None
    await harness.remove("down")
    assert harness.cluster.root_rotation is None


async def test_rotation_to_user_supplied_root_stores_its_key_encrypted(harness: RotationCluster) -> None:
    pair = make_root_ca()
    await harness.update_ca_config(signing_ca_cert=pair.certificate, signing_ca_key=pair.key)
    rotation = harness.cluster.root_rotation
    assert rotation is not None
    assert rotation.root.certificate == pair.certificate
    assert unseal_root_key(rotation.root, VAULT) == pair.key
    assert harness.cluster.spec.ca_config == CAConfig()
    with pytest.raises(Unavailable):
        unseal_root_key(rotation.root, Vault(b"x" * 32))
    await harness.update_ca_config(signing_ca_cert=pair.certificate, signing_ca_key=pair.key)  # repeating it is a no-op
    assert harness.cluster.root_rotation == rotation


async def test_rotation_can_be_replaced_or_canceled_before_new_root_issues(harness: RotationCluster) -> None:
    await harness.update_ca_config(force_rotate=1)
    first = harness.cluster.root_rotation
    await harness.update_ca_config(force_rotate=2)
    assert harness.cluster.root_rotation not in (None, first)
    old = harness.cluster.root_ca
    assert old is not None
    await harness.update_ca_config(signing_ca_cert=old.certificate, force_rotate=2)
    assert harness.cluster.root_rotation is None
    assert harness.cluster.tls_info.trust_root == old.certificate


async def test_issuing_rotation_can_only_be_completed_or_reverted(harness: RotationCluster) -> None:
    old = harness.cluster.root_ca
    assert old is not None
    await harness.update_ca_config(force_rotate=1)
    await harness.trust("a", "b")
    await harness.renew("a")
    with pytest.raises(Conflict, match="rotation is in progress"):
        await harness.update_ca_config(force_rotate=2)
    await harness.update_ca_config(signing_ca_cert=old.certificate, force_rotate=1)
    assert issuing_root_ca(harness.cluster).certificate == old.certificate
    assert issuing_root_ca(harness.cluster).cross_signed  # join tokens pin the other root until completion
    assert must_renew_certificate(harness.cluster, harness.node("a"))
    assert not must_renew_certificate(harness.cluster, harness.node("b"))
    await harness.renew("a")
    assert (harness.cluster.root_ca, harness.cluster.root_rotation) == (old, None)


async def test_other_ca_settings_do_not_start_rotation(harness: RotationCluster) -> None:
    before = harness.cluster
    await harness.update_ca_config(node_cert_expiry=7200 * 10**9)
    assert harness.cluster.root_rotation is None
    assert harness.cluster.root_ca == before.root_ca


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ({"signing_ca_cert": make_root_ca().certificate}, "requires its key"),
        ({"signing_ca_key": make_root_ca().key, "force_rotate": 1}, "certificate is missing"),
        (
            {"external_cas": [ExternalCA(url="https://ca", ca_cert=make_root_ca().certificate)]},
            "does not use the cluster's root certificate",
        ),
    ],
)
async def test_inconsistent_ca_config_is_rejected(
    harness: RotationCluster, config: dict[str, object], expected: str
) -> None:
    with pytest.raises(InvalidArgument, match=expected):
        await harness.update_ca_config(**config)


async def test_new_root_with_same_subject_is_rejected(harness: RotationCluster) -> None:
    first, other = make_root_ca(name="ours"), make_root_ca(name="ours")
    await harness.update_ca_config(signing_ca_cert=first.certificate, signing_ca_key=first.key)
    await harness.trust("a", "b", "down")
    await harness.renew("a", "b", "down")
    assert harness.cluster.root_rotation is None
    with pytest.raises(InvalidArgument, match="subject must differ"):
        await harness.update_ca_config(signing_ca_cert=other.certificate, signing_ca_key=other.key)


async def test_malformed_trust_root_report_counts_as_not_trusting(harness: RotationCluster) -> None:
    await harness.update_ca_config(force_rotate=1)
    await harness.report_tls_info("a", TLSInfo(trust_root="nonsense"))
    await harness.trust("b")
    rotation = harness.cluster.root_rotation
    assert rotation is not None
    assert not rotation.issuing


def test_loop_is_triggered_by_tls_info_changes_and_node_removal() -> None:
    loop, node = RootCARotationLoop(VAULT), Node(id="a")
    updated = replace(node, description=NodeDescription(tls_info=TLSInfo(trust_root="x")))
    assert loop.keys(ObjectChange(node, updated)) == ["root"]
    assert loop.keys(ObjectChange(node, None)) == ["root"]
    assert (
        loop.keys(ObjectChange(updated, replace(updated, description=replace(updated.description, hostname="h")))) == []
    )
    assert loop.keys(ObjectChange(Cluster(id="c"), Cluster(id="c"))) == []


def test_rotation_is_rejected_before_swarm_init() -> None:
    spec = ClusterSpec(ca_config=CAConfig(force_rotate=1))
    with pytest.raises(Conflict, match="swarm init"):
        apply_cluster_spec(Cluster(id="c"), spec, VAULT)
