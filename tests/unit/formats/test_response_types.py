"""Compares each response type in common/responses with the Struct that the server encodes for it."""

from collections.abc import Iterator
from typing import Any, NotRequired, TypedDict

import msgspec
import pytest
from msgspec import inspect

from common.model.account import ClusterCredentials
from common.model.receiver import Alert, Receiver
from common.model.stack import CommitHistory, GitOpsSource, ProjectOrigin, Revision, RevisionSource
from common.model.user import User
from common.net.store_api import StoreLocation
from common.protocol import checkup, compose_import_api, node_data, registry_api, slot_pins, users_api
from common.protocol.doctor import NetworkDiagnosis
from common.protocol.gitops_api import ExampleVariable, FoundDockerfile, ProjectVariable
from common.protocol.project_files_api import CheckFilesResponse
from common.responses import backups, doctor, imports, nodes, notifications, registry, services, stacks, users
from common.responses.cluster import StoreLocationJson
from common.responses.plans import Plan
from common.responses.project_files import FileCheckJson
from common.responses.status import RestartsJson
from manager.api.access.users import IssuedCredential
from manager.stacks.plans.plan import DeployPlan
from manager.state.status.recent_restarts import RecentRestarts
from worker.api.backups.backup_targets import BackupTargetCreatedResponse, BackupTargetSummary
from worker.storage.backups.snapshots import BackupSnapshot

STRUCTS = {
    backups.BackupSnapshotJson: BackupSnapshot,
    backups.BackupTargetCreatedJson: BackupTargetCreatedResponse,
    backups.BackupTargetJson: BackupTargetSummary,
    doctor.CheckupJson: checkup.CheckupReport,
    doctor.NetworkDiagnosisJson: NetworkDiagnosis,
    doctor.NodeStopImpactJson: checkup.NodeStopImpact,
    FileCheckJson: CheckFilesResponse,
    imports.ImportReportJson: compose_import_api.ImportReport,
    imports.ProjectEnvFilesJson: compose_import_api.ProjectEnvFiles,
    nodes.DataLossWarningsJson: node_data.DataLossWarnings,
    nodes.InitResultJson: node_data.InitResult,
    nodes.NodeDataJson: node_data.NodeDataReport,
    notifications.AlertJson: Alert,
    notifications.ReceiverJson: Receiver,
    Plan: DeployPlan,
    registry.GarbageCollectionJson: registry_api.GarbageCollectionResult,
    registry.ManifestJson: registry_api.Manifest,
    registry.RegistryAccountJson: ClusterCredentials,
    registry.RegistryUsageJson: registry_api.RegistryUsage,
    RestartsJson: RecentRestarts,
    services.PinListingJson: slot_pins.PinListing,
    services.RepinJson: slot_pins.RepinResult,
    stacks.ExampleVariableJson: ExampleVariable,
    stacks.FoundDockerfileJson: FoundDockerfile,
    stacks.CommitHistoryJson: CommitHistory,
    stacks.GitOpsSourceJson: GitOpsSource,
    stacks.OriginJson: ProjectOrigin,
    stacks.ProjectVariableJson: ProjectVariable,
    stacks.RevisionJson: Revision,
    stacks.SourceJson: RevisionSource,
    StoreLocationJson: StoreLocation,
    users.IssuedCertificateJson: IssuedCredential,
    users.IssuedTokenJson: IssuedCredential,
    users.OidcProviderJson: users_api.OidcProviderInfo,
    users.SignInJson: users_api.SignInResponse,
    users.UserJson: User,
}
# The keys that do not come from the Struct, because the code that converts it sets them.
ADDED_KEYS = {
    notifications.ReceiverJson: {"Server", "Trouble", "Faults"},
    Plan: {"HasVolumeScope", "Variables"},
    registry.RegistryAccountJson: {"Trouble"},
    stacks.RevisionJson: {"Message", "Changes", "ServiceContents"},
    users.UserJson: {"TokenUntil", "CertificateUntil", "CertificateState", "NamedTokens", "RemovalWarnings", "Stops"},
}
# The Struct would omit the default value of these keys, but they never have it.
ALWAYS_SET_KEYS = {
    stacks.RevisionJson: {"At"},
    users.IssuedCertificateJson: {"Certificate", "Roots"},
    users.IssuedTokenJson: {"Token"},
}


def find_mismatches(declared: inspect.Type, encoded: inspect.Type, path: str) -> Iterator[str]:
    """Yield what `declared` promises but the encoder does not keep. It may leave out keys, which clients then cannot read."""
    if isinstance(encoded, inspect.Metadata):
        yield from find_mismatches(declared, encoded.type, path)
    elif isinstance(encoded, inspect.UnionType):
        for alternative in encoded.types:
            yield from find_mismatches(declared, alternative, path)
    elif isinstance(declared, inspect.UnionType):
        yield from min(([*find_mismatches(each, encoded, path)] for each in declared.types), key=len)
    elif isinstance(declared, inspect.TypedDictType) and isinstance(encoded, inspect.StructType):
        yield from find_key_mismatches(declared, encoded, path)
    elif isinstance(declared, inspect.ListType) and isinstance(encoded, inspect.CollectionType):
        yield from find_mismatches(declared.item_type, encoded.item_type, f"{path}[]")
    elif isinstance(declared, inspect.DictType) and isinstance(encoded, inspect.DictType):
        yield from find_mismatches(declared.value_type, encoded.value_type, f"{path}{{}}")
    elif not isinstance(declared, (inspect.AnyType, json_type_of(encoded))):
        yield f"{path} has another type"


def find_key_mismatches(declared: inspect.TypedDictType, struct: inspect.StructType, path: str) -> Iterator[str]:
    fields = {field.encode_name: field for field in struct.fields}
    for key in declared.fields:
        if key.name in ADDED_KEYS.get(declared.cls, ()):
            continue
        if key.name not in fields:
            yield f"{path}.{key.name} is never sent"
            continue
        field = fields[key.name]
        is_always_set = key.name in ALWAYS_SET_KEYS.get(declared.cls, ())
        if key.required and not is_always_set and may_be_omitted(struct, field):
            yield f"{path}.{key.name} must be NotRequired"
        yield from find_mismatches(key.type, field.type, f"{path}.{key.name}")


def may_be_omitted(struct: inspect.StructType, field: inspect.Field) -> bool:
    defaults = {each.name: each.default for each in msgspec.structs.fields(struct.cls)}
    return not field.required and (struct.cls.__struct_config__.omit_defaults or defaults[field.name] is msgspec.UNSET)


def json_type_of(encoded: inspect.Type) -> type:
    as_json = {
        inspect.DateTimeType: inspect.StrType,
        inspect.NamedTupleType: inspect.ListType,
        inspect.StructType: inspect.DictType,
    }
    return as_json.get(type(encoded), type(encoded))


def compare(declared: Any, struct: Any) -> list[str]:
    return sorted(find_mismatches(inspect.type_info(declared), inspect.type_info(struct), ""))


@pytest.mark.parametrize("declared", STRUCTS, ids=lambda declared: declared.__name__)
def test_response_type_matches_its_struct(declared: type) -> None:
    assert compare(declared, STRUCTS[declared]) == []


def test_comparison_finds_omitted_missing_and_retyped_keys() -> None:
    class Volume(msgspec.Struct, omit_defaults=True):
        name: str
        size: int | None
        moving: str = ""
        note: str = ""

    class VolumeJson(TypedDict):
        name: str
        size: int
        moving: str
        note: NotRequired[str]
        closed: NotRequired[bool]

    assert compare(list[VolumeJson], list[Volume]) == [
        "[].closed is never sent",
        "[].moving must be NotRequired",
        "[].size has another type",
    ]
