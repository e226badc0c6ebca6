"""Tests which nodes receive the aliases that only a service's own stack resolves."""

import msgspec
from msgspec.structs import replace

from common.model import Service
from common.model.feature_gates import STACK_ALIASES
from manager.store.base import PutObject
from tests.simulation.test_backends import Shop, assign, define


def test_older_node_receives_no_stack_alias_and_the_same_tasks() -> None:
    shop = Shop(app=define())
    (service,) = shop.view.all(Service)
    template = service.spec.task_template
    networks = [replace(each, stack_aliases=["private-name"]) for each in template.networks]
    spec = replace(service.spec, task_template=replace(template, networks=networks))
    shop.commit(PutObject(replace(service, spec=spec)))

    current = assign(shop)
    older = assign(shop, without=STACK_ALIASES)
    assert b"private-name" in msgspec.msgpack.encode(current.endpoints)
    assert b"private-name" not in msgspec.msgpack.encode(older)
    assert older.tasks == current.tasks
