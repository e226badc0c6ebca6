"""Rotates the root CA without downtime.

Each step is a function of the Cluster object, and is pure except for creating the new root and the new join secrets.

1. All nodes receive the new root and trust both. The old root still issues certificates.
2. The new root issues certificates, and nodes renew theirs. Each chain includes the new root cross-signed by the old one, for
   nodes that missed step 1 or join with an old token.
3. Once every node has a certificate from the new root, the old root is dropped and the join tokens are replaced.

manager/loops/cluster/root_rotation.py decides when each step is complete.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from common.errors import Conflict, InvalidArgument
from common.identity.certificate import Certificate, parse_pem_bundle
from common.model import Cluster, ClusterSpec, Node
from common.model.node import CAConfig, RootCA, RootRotation
from manager.auth.ca import removal
from manager.auth.ca.authority import (
    build_tls_info,
    external_cas_for_root,
    is_same_certificate,
    new_root_ca,
    storable_ca_config,
    unseal_root_key,
)
from manager.auth.ca.tokens import JOIN_ROLES, rotate_join_secrets
from manager.state.vault import Vault


def apply_cluster_spec(cluster: Cluster, spec: ClusterSpec, vault: Vault) -> Cluster:
    """Return `cluster` with a new spec, starting a root rotation if the spec requests one. Raises InvalidArgument or Conflict."""
    config, changed = spec.ca_config, replace(cluster, spec=spec)
    if cluster.root_ca is None:
        if _requests_rotation(cluster, config) or config.external_cas or config.signing_ca_key:
            raise Conflict("this node has no certificates yet: run `swarm init` first")
        return changed
    if _requests_rotation(cluster, config):
        changed = _apply_rotation_request(changed, config, vault)
    rotation = changed.root_rotation
    changed = replace(
        changed,
        spec=replace(spec, ca_config=storable_ca_config(config, rotation.root if rotation else cluster.root_ca)),
    )
    _check_external_cas(changed)
    return changed


def _requests_rotation(cluster: Cluster, config: CAConfig) -> bool:
    if config.signing_ca_cert and not _is_target(cluster, config.signing_ca_cert):
        return True
    return config.force_rotate != cluster.spec.ca_config.force_rotate


def _is_target(cluster: Cluster, certificate: str) -> bool:
    target = cluster.root_rotation.root if cluster.root_rotation else cluster.root_ca
    return target is not None and is_same_certificate(target.certificate, certificate)


def _apply_rotation_request(cluster: Cluster, config: CAConfig, vault: Vault) -> Cluster:
    current, rotation = cluster.root_ca, cluster.root_rotation
    assert current is not None
    if config.signing_ca_cert and _is_target(cluster, config.signing_ca_cert):
        return cluster
    if config.signing_ca_cert and is_same_certificate(config.signing_ca_cert, current.certificate):
        return _revert_rotation(cluster, vault)
    if rotation is not None and rotation.issuing:
        raise Conflict(
            "a root CA rotation is in progress: wait for it with `swarm ca`, remove permanently lost nodes with "
            "`node rm`, or revert to the current root with `swarm ca --rotate --ca-cert`"
        )
    others = [
        ca for ca in config.external_cas if not ca.ca_cert or not is_same_certificate(ca.ca_cert, current.certificate)
    ]
    return start_root_rotation(cluster, new_root_ca(replace(config, external_cas=others), vault), vault)


def start_root_rotation(cluster: Cluster, root: RootCA, vault: Vault) -> Cluster:
    """Perform step 1 of a rotation to `root`. Raises InvalidArgument if it has the same subject as the current root."""
    current = cluster.root_ca
    assert current is not None
    if Certificate.from_pem(current.certificate).subject == Certificate.from_pem(root.certificate).subject:
        raise InvalidArgument("invalid CA certificate: its subject must differ from that of the current root")
    trust, rotation = root.certificate + current.certificate, RootRotation(root=_cross_signed(root, current, vault))
    return replace(
        cluster, root_rotation=rotation, root_changes=cluster.root_changes + 1, tls_info=build_tls_info(trust, current)
    )


def _cross_signed(root: RootCA, signer: RootCA, vault: Vault) -> RootCA:
    """Return `root` cross-signed by `signer`, if the cluster has the signer's key."""
    key = unseal_root_key(signer, vault)
    if not key:
        return replace(root, cross_signed="")
    from manager.auth.ca.roots import cross_sign

    return replace(root, cross_signed=cross_sign(root.certificate, signer.certificate, key))


def _revert_rotation(cluster: Cluster, vault: Vault) -> Cluster:
    """Revert to the current root: immediately if the new root is not issuing yet, and otherwise by rotating in reverse."""
    current, rotation = cluster.root_ca, cluster.root_rotation
    assert current is not None
    assert rotation is not None
    if not rotation.issuing:
        return replace(cluster, root_rotation=None, tls_info=build_tls_info(current.certificate, current))
    reverse = RootRotation(root=_cross_signed(current, rotation.root, vault), issuing=True)
    return replace(
        cluster,
        root_ca=replace(rotation.root, cross_signed=""),
        root_rotation=reverse,
        tls_info=build_tls_info(cluster.tls_info.trust_root, current),
    )


def trusts_all_roots(cluster: Cluster, node: Node) -> bool:
    """Return whether the node reports that it trusts all required roots."""
    reported = node.description.tls_info
    if reported is not None and reported.trust_root == cluster.tls_info.trust_root:
        return True
    try:
        return reported is not None and set(parse_pem_bundle(cluster.tls_info.trust_root)) <= set(
            parse_pem_bundle(reported.trust_root)
        )
    except InvalidArgument:  # the node's report is untrusted input
        return False


def switch_to_new_root_ca(cluster: Cluster) -> Cluster:
    """Perform step 2: start issuing certificates from the new root."""
    rotation = cluster.root_rotation
    assert rotation is not None
    trust = build_tls_info(cluster.tls_info.trust_root, rotation.root)
    return replace(cluster, root_rotation=replace(rotation, issuing=True), tls_info=trust)


def must_renew_certificate(cluster: Cluster, node: Node) -> bool:
    """Return whether the node needs a certificate from the new root now."""
    rotation = cluster.root_rotation
    if rotation is None or not rotation.issuing:
        return False
    reported = node.description.tls_info
    return reported is None or reported.cert_issuer_public_key != cluster.tls_info.cert_issuer_public_key


def finish_root_rotation(cluster: Cluster, vault: Vault) -> Cluster:
    """Perform step 3: drop the old root, and replace the join secrets, because a token's other part is public."""
    assert cluster.root_rotation is not None
    root, config = replace(cluster.root_rotation.root, cross_signed=""), cluster.spec.ca_config
    return replace(
        cluster,
        spec=replace(
            cluster.spec, ca_config=replace(config, external_cas=external_cas_for_root(config, root.certificate))
        ),
        root_ca=root,
        root_rotation=None,
        root_changes=cluster.root_changes + 1,
        tls_info=build_tls_info(root.certificate, root),
        join_secrets=rotate_join_secrets(cluster.join_secrets, vault, *JOIN_ROLES),
    )


def _check_external_cas(cluster: Cluster) -> None:
    """Reject external CAs that belong to neither root, because they would never be used."""
    config, rotation = cluster.spec.ca_config, cluster.root_rotation
    roots = [root for root in (cluster.root_ca, rotation.root if rotation else None) if root is not None]
    used = [ca for root in roots for ca in external_cas_for_root(config, root.certificate)]
    for ca in config.external_cas:
        if ca not in used:
            raise InvalidArgument(
                f"external CA {ca.url} does not use the cluster's root certificate: to switch to its root, run "
                "`swarm ca --rotate` with --ca-cert and --external-ca"
            )


def desired_cluster_key_digest(cluster: Cluster) -> str:
    """Return the digest of the cluster key that managers should have, or "" if the initial key is still in use."""
    return cluster.next_key or cluster.key


def managers_missing_next_key(cluster: Cluster, nodes: Iterable[Node]) -> list[Node]:
    """Return the live managers that still lack the next cluster key. Managers that are down receive it when they return."""
    managers = [node for node in nodes if removal.effective_role(node) == "manager" and node.status.state != "down"]
    return [node for node in managers if cluster.next_key not in node.description.known_keys]
