"""Chooses the credentials with which a service's tags are looked up: only those that its own pulls and builds can use."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from typing import Any

from common.api.parse import encode_base64_json_header, parse_base64_json_header
from common.model import RegistryTag, Service
from common.model.registry import tag_id
from common.protocol.tag_lookup_api import TagLookup, TagLookupResult
from common.text.image_reference import parse_reference
from manager.state.images import cluster_credentials, pull_credentials
from manager.state.images.outdated_images import UsedTag
from manager.state.progress_lookup import find_service_stack
from manager.state.scoped_view import is_built_by_stack
from manager.state.vault import Vault
from manager.store.base import StoreView

LookUpTag = Callable[[TagLookup], Awaitable[TagLookupResult]]


def create_tag_lookup(view: StoreView, service: Service, tag: UsedTag, vault: Vault) -> TagLookup:
    """Raises Unavailable."""
    headers = dict.fromkeys(_list_auth_headers(view, service, tag, vault))
    return TagLookup(
        name=tag.name, credentials=(*headers,), is_confined=tag.is_confined, is_pushed=_is_pushed(view, tag)
    )


def _is_pushed(view: StoreView, tag: UsedTag) -> bool:
    """Return whether a user publishes the tag in the built-in registry. Any teammate's build moves the tag of a stack's image."""
    image = parse_reference(tag.name)
    stored = view.get(RegistryTag, tag_id(image.path, image.tag))
    if stored is None or not stored.node:
        return False
    return tag.is_base or not is_built_by_stack(view, image.path)


def _list_auth_headers(view: StoreView, service: Service, tag: UsedTag, vault: Vault) -> Iterator[str]:
    """Each header names its registry, and the daemon omits those of other registries."""
    if service.credentials:
        header = vault.unseal(pull_credentials.credentials_seal_id(service.id), service.credentials).decode()
        yield pull_credentials.normalize_auth_header(header, service.spec)

    stack = find_service_stack(view, service)
    if tag.is_base and stack and stack.credentials:
        config = pull_credentials.unseal_stack_credentials(vault, stack)
        for registry, auth in parse_base64_json_header(config, dict[str, dict[str, Any]]).items():
            yield encode_base64_json_header(auth | {"serveraddress": registry})

    stored = cluster_credentials.find_registry_credentials(view, parse_reference(tag.name).domain)
    if stored and cluster_credentials.may_use_credentials(service, stored):
        yield cluster_credentials.unseal_registry_login(vault.unseal, stored).header
