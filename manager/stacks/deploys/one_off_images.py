"""Stops a one-off command that would open a data store's files with another image than the one that is deployed.

Other services are not checked, because running a new release's migration before its deploy is routine.
"""

from __future__ import annotations

from collections.abc import Iterator

from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.selection.coverage import find_services_by_key
from manager.stacks.services.base_images import read_spec_image
from manager.state.software import is_data_server
from manager.state.volumes.data_directories import find_data_directories, find_data_mounts
from manager.store.base import StoreView


def find_one_off_image_stops(view: StoreView, prepared: PreparedDeployment) -> Iterator[str]:
    services = find_services_by_key(view, prepared.name)
    for key, spec in prepared.services.items():
        server = services.get(key)
        if server is None or not is_data_server(server):
            continue
        if find_data_directories(server.spec).keys().isdisjoint(find_data_mounts(spec)):
            continue

        requested = read_spec_image(spec)
        deployed = read_spec_image(server.spec)
        if not requested.digest:
            deployed = deployed._replace(digest="")  # manager/stacks/deploys/moved_tags.py handles a moved tag
        if requested != deployed:
            yield (
                f"service {key} is deployed with {deployed.familiar_reference}, but the command would open its data with "
                f"{requested.familiar_reference}, which may convert it: run `shoal up {key}` first, or restore the image in your file"
            )
