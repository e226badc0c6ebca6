"""Hides a confined service's aliases from the other stacks on a network, whose traffic they could otherwise capture."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from common.auth.caller import Caller
from common.model import Network, ServiceSpec
from common.model.service import NetworkAttachmentConfig
from manager.state.scoped_view import StackOwnership, is_shared_across_stacks
from manager.store.base import StoreView


def hide_aliases(attachment: NetworkAttachmentConfig, names: Collection[str]) -> NetworkAttachmentConfig:
    """Return the attachment with these aliases resolving only within the service's own stack."""
    hidden = dict.fromkeys([*attachment.stack_aliases, *names])
    published = [alias for alias in attachment.aliases if alias not in hidden]
    return replace(attachment, aliases=published, stack_aliases=[*hidden])


def hide_aliases_on_shared_networks(view: StoreView, spec: ServiceSpec, old: ServiceSpec, user: Caller) -> ServiceSpec:
    """Hide the aliases that a deploy user adds, except for STACK_ names. Other stacks may rely on those that `old` publishes.

    The policy then rejects another stack's name, and a domain name, which is meant for clients outside the stack.
    """
    owners = StackOwnership(view, user.stacks)
    published = {(each.target, alias) for each in old.task_template.networks for alias in each.aliases}

    def confine(attachment: NetworkAttachmentConfig) -> NetworkAttachmentConfig:
        network = view.get(Network, attachment.target)
        if network is None or not is_shared_across_stacks(network):
            return attachment
        added = (alias for alias in attachment.aliases if (network.id, alias) not in published and "." not in alias)
        return hide_aliases(attachment, [alias for alias in added if not owners.owner_of_name(alias)])

    networks = [*map(confine, spec.task_template.networks)]
    template = replace(spec.task_template, networks=networks)
    return replace(spec, task_template=template, networks=networks if spec.networks else [])
