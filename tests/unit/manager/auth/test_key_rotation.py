"""Tests cluster key rotation: managers receive the new key, all data is re-encrypted, and the old key no longer decrypts anything."""

from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.identity.identity import cluster_key_digest
from common.model import (
    EPOCH,
    BackupTarget,
    Cluster,
    Node,
    Receiver,
    ReceiverSpec,
    Revision,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
    Stack,
    StackSpec,
    Target,
    Token,
    User,
    UserSpec,
    WebCertificate,
    WebCertificateSpec,
    WebConfig,
)
from common.model.node import NodeStatus
from common.model.stack import ServiceFile
from common.protocol.cluster_backup import unpack_backup
from manager.auth.ca import authority, tokens
from manager.loops.base import Requeue
from manager.loops.cluster.key_rotation import BATCH_SIZE, KeyRotationLoop
from manager.recovery.backup.restoring import build_restored_state, capture_backup
from manager.stacks.variables.variables import read_stored_variables, store_variables
from manager.state.backups.backup_targets import seal_backup_target, unseal_backup_target
from manager.state.images import pull_credentials
from manager.state.stacks import revision_contents
from manager.state.vault import Vault
from manager.store.base import PutObject
from tests.harness.manager import MANAGER_ID, Manager, manager
from worker.membership import certificates

OLD_KEY, NEW_KEY = bytes(32), b"n" * 32


@pytest.fixture
async def server() -> AsyncIterator[Manager]:
    async with manager() as instance:
        vault = instance.context.vault
        secrets = [
            Secret(id=f"s{n}", spec=SecretSpec(name=f"s{n}", data=vault.seal(f"s{n}", b"hush")))
            for n in range(BATCH_SIZE + 20)
        ]
        credentials = vault.seal(pull_credentials.credentials_seal_id("web"), b"account")
        bare = Stack(id="shop", spec=StackSpec(name="shop"))
        name = revision_contents.content_hmac(OLD_KEY, bare, b"hush")
        sealed = {name: vault.seal(revision_contents.stack_content_seal_id(bare, name), b"hush")}
        own = ServiceFile(service="web", section="secrets", key="key", content=name, template=vault.seal("shop", b"{}"))
        revision = Revision(number=1, contents={"secrets.key": name}, service_files=[own])
        vault.add_keys(NEW_KEY)
        web = WebConfig(sealed_account_key=vault.seal("web/account", b"acme"), sealed_dns=vault.seal("web/dns", b"dns"))
        rotating = replace(instance.cluster, next_key=cluster_key_digest(NEW_KEY), web=web)
        shop = WebCertificateSpec(name="shop.example.com")
        session = Token(digest=b"x", expires_at=EPOCH, refresh=vault.seal("ann", b"refresh"))
        await instance.put(
            *secrets,
            store_variables(instance.store.view(), "shop", {"KEY": "hush"}, vault, "")[0].object,
            Service(id="web", spec=ServiceSpec(name="web"), credentials=credentials),
            Receiver(id="ops", spec=ReceiverSpec(name="ops"), sealed=vault.seal("ops", b"address")),
            User(id="ann", spec=UserSpec(name="ann"), tokens=[session]),
            WebCertificate(id="c1", spec=shop, sealed_key=vault.seal("c1", b"tls"), order=vault.seal("c1", b"order")),
            seal_backup_target(vault, Target(name="offsite", repository="/backups", key="restic key"), "offsite"),
            rotating,
            replace(
                bare,
                revisions=[revision],
                contents=sealed,
                credentials=Vault(OLD_KEY).seal("shop/account", b"accounts"),
            ),
        )
        yield instance


async def reconcile_once(server: Manager, loop: KeyRotationLoop) -> bool:
    """Reconcile once, and return whether the loop requests an immediate rerun."""
    view = server.store.view()
    results = loop.reconcile(view, "cluster key")
    changes = [change for change in results if not isinstance(change, Requeue)]
    assert len(changes) <= BATCH_SIZE
    await server.store.commit(changes)
    return any(isinstance(change, Requeue) and change.at <= view.now for change in results)


async def report_both_keys(server: Manager, *names: str) -> None:
    for name in names:
        node = server.node(name)
        description = replace(node.description, known_keys=[cluster_key_digest(OLD_KEY), cluster_key_digest(NEW_KEY)])
        await server.put(replace(node, description=description))


async def test_all_data_is_reencrypted_once_all_managers_have_the_new_key(server: Manager) -> None:
    loop = KeyRotationLoop(server.context.vault)
    other = (await server.join("manager")).node_id
    down = await server.join("manager")
    assert down.keys is not None
    await server.put(replace(server.node(down.node_id), status=NodeStatus(state="down")))
    await report_both_keys(server, MANAGER_ID)
    assert not await reconcile_once(server, loop)
    assert server.cluster.next_key, "the rotation must wait for the manager that lacks the new key"
    await report_both_keys(server, other)
    while await reconcile_once(server, KeyRotationLoop(Vault(OLD_KEY, [NEW_KEY]))):  # a new leader for each step
        assert server.context.vault.unseal_secret(server.store.view().get(Secret, "s1")).spec.data == b"hush"  # type: ignore[arg-type]
    cluster = server.cluster
    assert (cluster.key, cluster.next_key) == (cluster_key_digest(NEW_KEY), "")

    new, old, view = Vault(NEW_KEY), Vault(OLD_KEY), server.store.view()
    assert tokens.build_join_tokens(cluster, new) == server.tokens
    assert cluster.root_ca is not None
    assert "PRIVATE KEY" in authority.unseal_root_key(cluster.root_ca, new)
    for secret in view.all(Secret):
        assert new.unseal_secret(secret).spec.data == b"hush"
        with pytest.raises(Unavailable):
            old.unseal_secret(secret)
    service = view.get(Service, "web")
    assert service is not None
    assert new.unseal(pull_credentials.credentials_seal_id("web"), service.credentials) == b"account"
    assert [unseal_backup_target(view, new.unseal, target).key for target in view.all(BackupTarget)] == ["restic key"]
    assert read_stored_variables(view, "shop", new) == {"KEY": "hush"}
    receiver = view.get(Receiver, "ops")
    assert receiver is not None
    assert new.unseal("ops", receiver.sealed) == b"address"
    user = view.get(User, "ann")
    assert user is not None
    assert new.unseal("ann", user.tokens[0].refresh) == b"refresh"
    certificate = view.get(WebCertificate, "c1")
    assert certificate is not None
    assert [new.unseal("c1", sealed) for sealed in (certificate.sealed_key, certificate.order)] == [b"tls", b"order"]
    assert new.unseal("web/account", cluster.web.sealed_account_key) == b"acme"
    assert new.unseal("web/dns", cluster.web.sealed_dns) == b"dns"
    stack = view.get(Stack, "shop")
    assert stack is not None
    assert pull_credentials.unseal_stack_credentials(new, stack) == "accounts"
    (name,) = stack.contents
    assert (
        name
        == stack.current_revision.contents["secrets.key"]
        == revision_contents.content_hmac(NEW_KEY, stack, b"hush")
    )
    assert new.unseal(revision_contents.stack_content_seal_id(stack, name), stack.contents[name]) == b"hush"
    (own,) = stack.current_revision.service_files
    assert (own.content, new.unseal("shop", own.template)) == (name, b"{}")
    with pytest.raises(Unavailable):
        authority.unseal_root_key(cluster.root_ca, old)


async def test_late_write_with_old_key_is_reencrypted(server: Manager) -> None:
    vault = server.context.vault.with_key_selector(lambda: server.cluster.key)
    loop = KeyRotationLoop(vault)
    await report_both_keys(server, MANAGER_ID)
    while await reconcile_once(server, loop):
        pass
    assert vault.active_cluster_key == NEW_KEY
    late = Secret(id="late", spec=SecretSpec(name="late", data=Vault(OLD_KEY).seal("late", b"x")))
    await server.store.commit([PutObject(late)])
    assert vault.unseal_secret(late).spec.data == b"x"
    await reconcile_once(server, loop)
    stored = server.store.view().get(Secret, "late")
    assert stored is not None
    assert Vault(NEW_KEY).unseal_secret(stored).spec.data == b"x"


async def test_undecryptable_secret_is_left_unchanged(server: Manager) -> None:
    lost = Secret(id="lost", spec=SecretSpec(name="lost", data=Vault(b"l" * 32).seal("lost", b"x")))
    await server.put(lost)
    await report_both_keys(server, MANAGER_ID)
    loop = KeyRotationLoop(server.context.vault)
    while await reconcile_once(server, loop):
        pass
    stored = server.store.view().get(Secret, "lost")
    assert server.cluster.key == cluster_key_digest(NEW_KEY)
    assert stored is not None
    assert stored.spec.data == lost.spec.data


async def test_leader_without_the_new_key_retries_later(server: Manager) -> None:
    await report_both_keys(server, MANAGER_ID)
    view = server.store.view()
    (requeue,) = KeyRotationLoop(Vault(OLD_KEY)).reconcile(view, "cluster key")
    assert isinstance(requeue, Requeue)
    assert requeue.at > view.now


async def test_only_managers_receive_new_key_on_certificate_renewal(server: Manager) -> None:
    identity = await server.join("manager")
    renewed = await certificates.renew_identity(identity, [server.address], cluster_key_digest(NEW_KEY))
    assert renewed.keys is not None
    assert (renewed.keys.cluster, renewed.keys.other_cluster_keys) == (OLD_KEY, [NEW_KEY])
    with pytest.raises(Unavailable, match="no reachable manager has the new cluster key"):
        await certificates.renew_identity(identity, [server.address], cluster_key_digest(b"x" * 32))
    worker = await certificates.renew_identity(await server.join(), [server.address], cluster_key_digest(NEW_KEY))
    assert worker.keys is not None
    assert (worker.keys.cluster, worker.keys.other_cluster_keys) == (b"", [])


async def test_backup_taken_during_rotation_resumes_it_on_restore(server: Manager) -> None:
    for vault, expected_key in ((server.context.vault, cluster_key_digest(NEW_KEY)), (Vault(OLD_KEY), "")):
        content = unpack_backup((await capture_backup(server.store, vault)).data)
        restored = build_restored_state(content, "new", "10.0.0.9:2377")
        assert restored.cluster.next_key == expected_key
        assert (
            tokens.build_join_tokens(restored.cluster, Vault(content.cluster_key, content.other_keys)) == server.tokens
        )
    await server.put(replace(server.cluster, key=cluster_key_digest(NEW_KEY), next_key=""))
    with pytest.raises(Unavailable, match="has not received the new cluster key yet"):
        await capture_backup(server.store, Vault(OLD_KEY))


async def test_loop_does_nothing_without_a_pending_rotation() -> None:
    async with manager() as server:
        assert KeyRotationLoop(server.context.vault).reconcile(server.store.view(), "cluster key") == []
        assert isinstance(server.cluster, Cluster)
        assert isinstance(server.node(MANAGER_ID), Node)
