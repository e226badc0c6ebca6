"""Tests that problems next to a working application are warnings, in the status, the doctor and notifications alike."""

from datetime import timedelta
from typing import Any

import pytest

from common.model import Service, Task, Version, WebCertificate, WebCertificateSpec, WebRoute
from common.protocol.checkup import ERROR, WARNING
from manager.api.status.status import PATH
from manager.controllers.notifications.notifier import AlertRecorder
from manager.findings.stack_state import describe_stack_state
from manager.store.base import PutObject
from tests.harness.fault_injection import LOG_SERVER_ERROR, PUBLIC_HOST, Shop, changed
from tests.unit.manager.api.api import Api
from tests.unit.manager.api.finding_reports import (
    healthy_shop,  # noqa: F401
    read_alerts,
    read_doctor,
    read_status,
)

CUSTOMER = "customer.example.com"
FAILED = {"error": "validation failed"}


def certificate(host: str, **fields: Any) -> PutObject:
    return PutObject(WebCertificate(id=host, spec=WebCertificateSpec(name=host, names=[host]), **fields))


async def check_level(manager: Api, level: str) -> None:
    alerts = await read_alerts(manager, AlertRecorder(manager.context))
    assert (await manager.get(PATH, stack="shop"))["Level"] == level
    assert await read_doctor(manager) == await read_status(manager)
    assert {ERROR} & {each for each, _, _ in alerts} == {ERROR} & {level}
    assert (describe_stack_state(manager.store.view(), "shop") == "failing") == (level == ERROR)


@pytest.mark.parametrize(
    ("other", "level"),
    [
        (WebRoute(host=PUBLIC_HOST, port=80), WARNING),
        (WebRoute(host="plain.example.com", port=80, tls="off"), WARNING),
        (WebRoute(host="pending.example.com", port=80), ERROR),
        (WebRoute(host=CUSTOMER, path="/api", port=80), ERROR),
        (WebRoute(host="shop.localhost", port=80), ERROR),
        (WebRoute(host=PUBLIC_HOST, redirect=f"https://{CUSTOMER}"), ERROR),
    ],
)
async def test_new_hostname_is_a_warning_only_while_another_serves(manager: Api, other: WebRoute, level: str) -> None:
    shop = Shop(manager.store.view())
    service = shop.only(Service, spec__web=[WebRoute(host=CUSTOMER, port=80), other])
    valid = certificate(PUBLIC_HOST, chain="pem", not_after=shop.now + timedelta(days=60))
    await manager.store.commit([PutObject(service), valid, certificate(CUSTOMER, **FAILED)])
    await check_level(manager, level)


@pytest.mark.parametrize("served_with", ["a certificate", "plain HTTP"])
async def test_hostname_that_has_served_stays_an_error(manager: Api, served_with: str) -> None:
    shop = Shop(manager.store.view())
    plain = WebRoute(host=PUBLIC_HOST, port=80, tls="off")
    service = shop.only(Service, spec__web=[WebRoute(host=CUSTOMER, port=80), plain])
    if served_with == "a certificate":
        failed = certificate(CUSTOMER, chain="pem", not_after=shop.now - timedelta(days=1), **FAILED)
    else:
        failed = certificate(CUSTOMER, **FAILED)
        service = changed(service, previous_spec=changed(service.spec, web=[changed(plain, host=CUSTOMER)]))
    await manager.store.commit([PutObject(service), failed])
    await check_level(manager, ERROR)


async def test_log_server_is_reported_once_for_all_services(manager: Api) -> None:
    shop = Shop(manager.store.view())
    task = shop.only(Task, status__log_server_error=LOG_SERVER_ERROR)
    other = shop.only(Service, id="other", version=Version(), spec__name="shop_other", spec__web=[])
    other_task = changed(task, id="t", version=Version(), service_id="other", networks_attachments=[])
    other_task = changed(other_task, status__log_server_error__reason="no response")
    await manager.store.commit([PutObject(each) for each in (task, other, other_task)])

    for query in ({}, {"stack": "shop"}):
        problems = (await manager.get(PATH, **query))["Problems"]
        assert [(each["Check"], each["Subject"]) for each in problems] == [("logs", LOG_SERVER_ERROR.server)]
    await check_level(manager, WARNING)
