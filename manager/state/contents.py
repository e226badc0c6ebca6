"""What the secrets and configs of a stack's revisions held: in the stack, sealed, each content once, by a name that follows from it."""

from __future__ import annotations

import hmac

from msgspec.structs import replace

from common.model import Stack
from manager.state.vault import Vault


def content_hmac(key: bytes, stack: Stack, data: bytes) -> str:
    """Equal for equal content, and of no use to who does not have the cluster's key."""
    return hmac.digest(key, stack.id.encode() + b"/" + data, "sha256").hex()[:32]


def content_seal_id(stack: Stack, name: str) -> str:
    """What a content is bound to."""
    return f"{stack.id}/{name}"


def reseal_stack_contents(stack: Stack, vault: Vault, key: bytes) -> Stack:
    """`stack` with all contents sealed and named by another key of the cluster; what does not open here stays as it is."""
    names, contents = dict[str, str](), dict[str, bytes]()
    for name, data in stack.contents.items():
        place = content_seal_id(stack, name)
        if vault.reseal(place, data, key) == data:
            names[name], contents[name] = name, data
            continue
        plain = vault.unseal(place, data)
        names[name] = content_hmac(key, stack, plain)
        contents[names[name]] = vault.seal(content_seal_id(stack, names[name]), plain, key)
    if contents == stack.contents:
        return stack
    revisions = [
        replace(revision, contents={place: names[name] for place, name in revision.contents.items()})
        for revision in stack.revisions
    ]
    return replace(stack, revisions=revisions, contents=contents)
