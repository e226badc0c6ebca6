"""Checks where service names resolve, with the real endpoints, DNS records and resolver."""

from common.model import Network, Service
from common.one_off import ONE_OFF_LABEL
from common.protocol.wire import ServiceEndpoint
from manager.dispatcher.endpoints import build_service_endpoint, endpoint_id
from manager.store.base import StoreView
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.preview_project import ALIAS, LISTABLE, NUMBERS, preview_in, preview_name
from tests.simulation.sequences.project import STACKS
from worker.network.names.dns_names import DnsNameTable
from worker.network.resolver.names import DnsRecordStore, NetworkDnsZone

CLIENTS = ("", *STACKS, *map(preview_name, NUMBERS))  # by stack


def check_names(view: StoreView) -> None:
    for network in view.all(Network):
        is_listed = network.spec.name == LISTABLE
        if not (is_listed or preview_in(network.spec.name)):
            continue
        endpoints = _list_endpoints(view, network)
        records = build_records(endpoints)
        zone = NetworkDnsZone(network.id, network.spec.name)
        for endpoint in endpoints:
            if stack := preview_in(endpoint.service_name):
                for client in CLIENTS if is_listed else (stack,):
                    _check_endpoint(records, zone, endpoint, client)


def _check_endpoint(records: DnsRecordStore, zone: NetworkDnsZone, endpoint: ServiceEndpoint, client: str) -> None:
    stack, _, key = endpoint.service_name.partition("_")
    answers = {name: records.resolve(name, [zone], client) or [] for name in (endpoint.service_name, key, ALIAS)}
    detail = f"{endpoint.service_name} has {endpoint.vip} on {zone.name}, and {client!r} resolves {answers}"

    require(answers[endpoint.service_name] == [endpoint.vip], "preview-full-names-are-visible", detail)
    if client == stack:
        require(answers[key] == [endpoint.vip], "preview-resolves-its-own-names", detail)
    else:
        require(endpoint.vip not in answers[key] + answers[ALIAS], "preview-names-stay-private", detail)


def _list_endpoints(view: StoreView, network: Network) -> list[ServiceEndpoint]:
    services = (each for each in view.all(Service) if ONE_OFF_LABEL not in each.spec.labels)
    attached = (each for each in services if network.id in {n.target for n in each.spec.task_template.networks})
    endpoints = (build_service_endpoint(view, endpoint_id(service.id, network.id)) for service in attached)
    return [endpoint for endpoint in endpoints if endpoint and endpoint.vip]


def build_records(endpoints: list[ServiceEndpoint]) -> DnsRecordStore:
    table = DnsNameTable()
    table.set_services(endpoints)
    records = DnsRecordStore()
    for network, kinds in table.pop_full_state().items():
        for kind, changed in kinds.items():
            records.apply_changes(network, kind, changed)
    return records
