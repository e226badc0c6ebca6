"""Tests that the table of stored kinds is complete, so that key rotation cannot miss an encrypted field."""

from collections.abc import Iterator

from msgspec import inspect

from common.model import Cluster
from common.model.kinds import STORED_KINDS
from manager.store.base import KINDS

NOT_ENCRYPTED = {
    "Config.spec.data",
    "User.token.digest",
    "User.certificate.digest",
    "User.tokens.digest",
    "User.tokens.source",
}
ROTATED_SEPARATELY = {"Stack.contents"}


def list_bytes_fields(info: inspect.Type, path: str) -> Iterator[str]:
    match info:
        case inspect.BytesType():
            yield path
        case inspect.StructType():
            for field in info.fields:
                yield from list_bytes_fields(field.type, f"{path}.{field.name}")
        case inspect.UnionType():
            for member in info.types:
                yield from list_bytes_fields(member, path)
        case (
            inspect.CollectionType(item_type=inner) | inspect.DictType(value_type=inner) | inspect.Metadata(type=inner)
        ):
            yield from list_bytes_fields(inner, path)


def test_every_kind_in_the_store_is_declared() -> None:
    assert {*STORED_KINDS} == {*KINDS}


def test_every_binary_field_is_declared_as_encrypted_or_known_not_to_be() -> None:
    found, declared = set(), set()
    for kind in STORED_KINDS.keys() - {Cluster}:
        found.update(list_bytes_fields(inspect.type_info(kind), kind.__name__))
        paths = STORED_KINDS[kind].encrypted + STORED_KINDS[kind].pull_credentials
        declared.update(f"{kind.__name__}.{path}" for path in paths)
    assert found == declared | NOT_ENCRYPTED | ROTATED_SEPARATELY
