"""Declares each kind of stored object. Key rotation, the audit log, events and `cluster verify` are derived from this table."""

from __future__ import annotations

from typing import Any, NamedTuple

from common import model


class StoredKind(NamedTuple):
    """Describes how the cluster treats one kind of object.

    - `pinned_name`: its name in the Raft log, in backups and in messages, if that is not the name of its class.
    - `label`: the plural under which `cluster verify` lists it. Internal kinds have none.
    - `event_type`: the type of its events, if it has any.
    - `audited`: the fields that users control. The cluster maintains the rest.
    - `encrypted`: the attribute paths, which may pass through lists, of the values that are encrypted with the object's ID as
      associated data.
    - `pull_credentials`: the same for registry credentials, which have their own associated data.
    """

    pinned_name: str = ""
    label: str = ""
    event_type: str = ""
    audited: tuple[str, ...] = ()
    encrypted: tuple[str, ...] = ()
    pull_credentials: tuple[str, ...] = ()


# Key rotation has its own steps for Cluster and for Stack.contents, because each of their values has different associated data.
STORED_KINDS: dict[type[Any], StoredKind] = {
    model.Cluster: StoredKind(
        audited=(
            "spec",
            "join_secrets",
            "unlock_key",
            "root_rotation",
            "next_key",
            "network_keys",
            "registry",
            "web",
            "dashboard_domain",
            "places_all_volumes",
            "places_only_declared_volumes",
            "shared_paths",
            "skips_image_checks",
            "backup_plan",
            "volume_restores",
            "compose_imports",
        )
    ),
    model.Node: StoredKind(label="nodes", event_type="node", audited=("spec",)),
    model.Service: StoredKind(
        label="services",
        event_type="service",
        audited=("spec", "stopped", "maintenance"),
        pull_credentials=("credentials", "previous_credentials"),
    ),
    model.Task: StoredKind(label="tasks"),
    model.Stack: StoredKind(
        label="stacks",
        audited=("revisions", "follow", "webhook_secret", "sync_requests", "canceled_build"),
        encrypted=(
            "revisions.templates",
            "revisions.service_files.template",
            "builds.log",
            "sealed_login",
            "webhook_secret",
        ),
        pull_credentials=("credentials",),
    ),
    model.StackVariables: StoredKind(
        pinned_name="Variables",
        label="stack variables",
        audited=("variables", "is_lenient"),
        encrypted=("variables.sealed", "variables.sealed_expressions", "sealed_sources"),
    ),
    model.PreviewGroup: StoredKind(label="preview groups", audited=("spec",)),
    model.Preview: StoredKind(label="previews", audited=("spec", "pending_delete")),
    model.Network: StoredKind(label="networks", event_type="network", audited=("spec",)),
    model.Secret: StoredKind(label="secrets", event_type="secret", audited=("spec",), encrypted=("spec.data",)),
    model.Config: StoredKind(label="configs", event_type="config", audited=("spec",)),
    model.User: StoredKind(
        label="users",
        event_type="user",
        audited=("spec", "token", "certificate", "tokens"),
        encrypted=("refresh", "tokens.refresh"),
    ),
    model.Receiver: StoredKind(label="notification receivers", audited=("spec", "sealed"), encrypted=("sealed",)),
    model.BackupTarget: StoredKind(label="backup targets", audited=("spec", "sealed"), encrypted=("sealed",)),
    model.ClusterCredentials: StoredKind(
        pinned_name="RegistryAccount",
        label="registry credentials",
        event_type="registry",
        audited=("spec", "sealed"),
        encrypted=("sealed",),
    ),
    model.WebCertificate: StoredKind(
        event_type="certificate", encrypted=("sealed_key", "sealed_dashboard_key", "order")
    ),
    model.ListedHostname: StoredKind(),
    model.Volume: StoredKind(audited=("spec",)),
    model.VolumePlacement: StoredKind(
        pinned_name="VolumeHome", event_type="volume", audited=("move_target", "revert_to", "losses")
    ),
    model.SlotPin: StoredKind(audited=("node_id",)),
    model.RegistryTag: StoredKind(label="registry images", audited=("digest",)),
    model.RegistryManifest: StoredKind(),
    model.RegistryBlob: StoredKind(),
    model.RegistryContent: StoredKind(),
}


def stored_name(kind: type) -> str:
    return STORED_KINDS[kind].pinned_name or kind.__name__


def kind_noun(kind: type) -> str:
    """Return the lowercase name that events, metrics and errors use, such as "service"."""
    return stored_name(kind).lower()
