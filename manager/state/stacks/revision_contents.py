"""Stores the data of the secrets and configs in a stack's revisions, encrypted and deduplicated by a keyed hash."""

from __future__ import annotations

import hmac
from collections.abc import Mapping

from msgspec.structs import replace

from common.model import Revision, Stack
from manager.state.vault import Vault


def content_hmac(key: bytes, stack: Stack, data: bytes) -> str:
    """Return an HMAC of `data`, which is equal for equal content and reveals nothing without the cluster key."""
    return hmac.digest(key, stack.id.encode() + b"/" + data, "sha256").hex()[:32]


def stack_content_seal_id(stack: Stack, name: str) -> str:
    """Return the associated data that binds encrypted content to its stack and name."""
    return f"{stack.id}/{name}"


def reseal_stack_contents(stack: Stack, vault: Vault, key: bytes) -> Stack:
    """Return `stack` with its contents re-encrypted and renamed under `key`. Content that cannot be decrypted is left unchanged."""
    names, contents = dict[str, str](), dict[str, bytes]()
    for name, data in stack.contents.items():
        ref = stack_content_seal_id(stack, name)
        if vault.reseal(ref, data, key) == data:
            names[name], contents[name] = name, data
            continue
        plaintext = vault.unseal(ref, data)
        names[name] = content_hmac(key, stack, plaintext)
        contents[names[name]] = vault.seal(stack_content_seal_id(stack, names[name]), plaintext, key)
    if contents == stack.contents:
        return stack
    revisions = [_rename_contents(revision, names) for revision in stack.revisions]
    return replace(stack, revisions=revisions, contents=contents)


def _rename_contents(revision: Revision, names: Mapping[str, str]) -> Revision:
    contents = {ref: names[name] for ref, name in revision.contents.items()}
    files = [replace(file, content=file.content and names[file.content]) for file in revision.service_files]
    return replace(revision, contents=contents, service_files=files)
