"""Tests which root a user's certificate is attributed to, including those for which 0.7.0 recorded none."""

from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from common.model import Cluster, ClusterSpec, Credential, User, UserSpec
from common.model.node import CAConfig
from manager.auth.ca.authority import initialize_ca
from manager.auth.ca.rotation import apply_cluster_spec, finish_root_rotation, switch_to_new_root_ca
from manager.auth.ca.user_certificates import certificate_state, record_issuing_root, record_root_of_used
from manager.loops.cluster.root_rotation import RootCARotationLoop
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from tests.harness.root_certificates import make_root_ca

VAULT = Vault(bytes(32))
CLUSTER = initialize_ca(Cluster(id="cluster0"), VAULT)
BEFORE_ROOT = datetime.now(UTC) - timedelta(days=1)
AFTER_ROOT = datetime.now(UTC) + timedelta(days=1)
CERTIFICATE = Credential(digest=b"certificate", expires_at=AFTER_ROOT)
USER = User(id="user0", spec=UserSpec(name="anna"), certificate=CERTIFICATE)


def start_rotation(config: CAConfig) -> Cluster:
    return apply_cluster_spec(CLUSTER, ClusterSpec(ca_config=config), VAULT)


def test_certificate_is_valid_for_as_long_as_its_root_is_trusted() -> None:
    started = start_rotation(CAConfig(force_rotate=1))
    issuing = switch_to_new_root_ca(started)
    finished = finish_root_rotation(issuing, VAULT)

    early = record_issuing_root(USER, CERTIFICATE, started)
    late = record_issuing_root(USER, CERTIFICATE, issuing)
    assert [certificate_state(each, early, CERTIFICATE) for each in (issuing, finished)] == ["valid", "invalid"]
    assert [certificate_state(each, late, CERTIFICATE) for each in (issuing, finished)] == ["valid", "valid"]


@pytest.mark.parametrize(
    ("created_at", "updated_at", "state"),
    [(BEFORE_ROOT, BEFORE_ROOT, "invalid"), (AFTER_ROOT, AFTER_ROOT, "valid"), (BEFORE_ROOT, AFTER_ROOT, "unknown")],
)
def test_unrecorded_certificate_is_judged_by_age_until_it_is_used(
    created_at: datetime, updated_at: datetime, state: str
) -> None:
    user = replace(USER, created_at=created_at, updated_at=updated_at)
    assert certificate_state(CLUSTER, user, CERTIFICATE) == state
    assert record_root_of_used(user, [b"a token"], CLUSTER) is user
    assert certificate_state(CLUSTER, record_root_of_used(user, [CERTIFICATE.digest], CLUSTER), CERTIFICATE) == "valid"


def test_record_does_not_apply_to_a_certificate_that_an_older_manager_has_renewed() -> None:
    finished = finish_root_rotation(start_rotation(CAConfig(force_rotate=1)), VAULT)
    renewed = replace(CERTIFICATE, digest=b"renewed")
    user = replace(record_issuing_root(USER, CERTIFICATE, CLUSTER), certificate=renewed, updated_at=AFTER_ROOT)
    assert certificate_state(finished, user, renewed) == "unknown"


async def test_rotation_to_an_older_root_invalidates_unrecorded_certificates() -> None:
    certificate, key = make_root_ca()
    started = start_rotation(CAConfig(signing_ca_cert=certificate, signing_ca_key=key))
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(started), PutObject(USER)])
        while changes := RootCARotationLoop(VAULT).reconcile(store.view(), "root"):
            await store.commit([change for change in changes if isinstance(change, PutObject)])

        [cluster] = store.view().all(Cluster)
        [user] = store.view().all(User)
        assert certificate_state(cluster, user, CERTIFICATE) == "invalid"
