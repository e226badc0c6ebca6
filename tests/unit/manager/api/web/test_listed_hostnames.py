"""Tests `hostnames_from` from the application's reply to the nodes' assignments, and who may use and read it."""

import asyncio
import json
from datetime import timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from common.auth.caller import DEPLOY, VIEW, Caller
from common.compose.names import STACK_LABEL
from common.errors import Unavailable
from common.model import ListedHostname, Node, Service, Task, TaskState, TaskStatus, User, UserSpec, WebCertificate
from common.model.node import EngineDescription
from common.previews import PREVIEW_GROUPS_PATH, PREVIEWS_PATH
from common.protocol import wire
from manager.controllers.certificates.desired import reconcile_certificates
from manager.dispatcher.node_assignments import NodeAssignments
from manager.dispatcher.remote.managers import LoadRequests
from manager.dispatcher.subscriptions import SubscriptionIndex
from manager.hostname_polls import poll_hostname_list
from manager.loops.listed_hostnames import ListedHostnameLoop
from manager.loops.workqueue import ReconcileQueue
from manager.state.grants import create_repository_caller
from manager.state.web.certificate_records import new_certificate
from manager.store.base import Change, PutObject
from manager.store.codec import encode_transaction
from manager.store.unknown_fields import PreservedUnknownFields
from manager.validation.commit_policy import CommitPolicy
from tests.harness.api_requests import forwarded_headers
from tests.unit.manager.api.api import NODE, Api
from worker.agent.status.hostname_lists import HostnameListReader

CLUSTER = "/shoal/v1/cluster"
NAME = "shop.customer.com"
ALICE = Caller("alice", DEPLOY, ("saas",))


def project(address: str, **options: object) -> dict[str, Any]:
    route = {"address": f"{address}:80", **options}
    return {"Project": {"services": {"web": {"image": "app:1", "x-shoal": {"web": [route]}}}}}


def listing_project(stack: str = "saas", **options: object) -> dict[str, Any]:
    return project(f"app.{stack}.com", **{"hostnames_from": "http://web/domains?key=hunter2", **options})


class Cluster:
    """Connects the API to the control loop, one node's assignments, and applications whose replies a test sets."""

    def __init__(self, api: Api) -> None:
        self.api = api
        self.replies: dict[str, str | None] = {}  # by task ID, which is the stack's name; None fails
        self.served: dict[str, wire.ServedHostname] = {}
        self.wire_bytes = 0
        self.log_bytes = 0
        self._reader = HostnameListReader(self._fetch)
        self._events = api.store.watch()
        self._revision = api.store.view().revision
        self._queue = ReconcileQueue([ListedHostnameLoop(api.vault)])
        self._subscriptions = SubscriptionIndex(unseal=api.vault.unseal)
        self._node = NodeAssignments(NODE, self._subscriptions, lambda: None, lambda _: None)
        self._subscriptions.register(self._node)

    async def _fetch(self, request: wire.MetricRequest) -> str:
        reply = self.replies[request.task]
        if reply is None:
            raise Unavailable("Connection refused")
        return reply

    async def query_loads(self, requests: LoadRequests) -> dict[str, wire.LoadReport]:
        ((node_id, request),) = requests.items()
        assert request.hostname_list is not None
        report = wire.LoadReport(id="", at=0, hostname_list=await self._reader.read(request.hostname_list))
        self.wire_bytes += len(wire.encode(report))
        return {node_id: report}

    async def settle(self) -> None:
        store = self.api.store
        while True:
            while self._revision < store.view().revision:
                event = await anext(self._events)
                self._revision = event.revision
                self._queue.observe(event)
                puts = [PutObject(change.object) for change in event.changes]
                self.log_bytes += len(encode_transaction(puts, store.view().now, PreservedUnknownFields(), b""))
                for change in event.changes:
                    self._subscriptions.apply_change(store.view(), change)
            batch = self._queue.reconcile_next(store.view())
            if batch is None:
                break
            await store.commit(batch.changes)

        changed, removed = self._node.take_changes(store.view())
        self.wire_bytes += len(wire.encode(changed))
        self.served |= changed.hostnames
        for name in removed.get("hostnames", ()):
            del self.served[name]

    def service(self, stack: str = "saas") -> Service:
        return self.api.store.view().find(Service, "name", f"{stack}_web")[0]

    async def deploy(self, stack: str, request: dict[str, Any]) -> None:
        await self.api.post(f"{CLUSTER}/stacks/{stack}", request)
        if self.api.store.view().get(Task, stack) is None:
            status = TaskStatus(state=TaskState.RUNNING)
            task = Task(
                id=stack,
                service_id=self.service(stack).id,
                node_id=NODE,
                desired_state=TaskState.RUNNING,
                status=status,
            )
            await self.api.store.commit([PutObject(task)])
        await self.settle()

    async def reply(self, text: str | list[str] | None, stack: str = "saas") -> tuple[int, Any]:
        self.replies[stack] = json.dumps(text) if isinstance(text, list) else text
        response = await self.api.call("POST", f"{CLUSTER}/services/{stack}_web/hostnames/refresh")
        await self.settle()
        return response

    async def read_states(self, stack: str = "saas") -> dict[str, tuple[str, str]]:
        listing = await self.api.get(f"{CLUSTER}/services/{stack}_web/hostnames")
        return {each["Hostname"]: (each["State"], each["Reason"]) for each in listing["Hostnames"]}

    async def issue_certificates(self) -> None:
        view = self.api.store.view()
        changes: list[Change] = []
        for each in view.all(WebCertificate):
            key = self.api.vault.seal(each.id, b"key\n")
            changes.append(
                PutObject(replace(each, chain="chain\n\n", sealed_key=key, not_after=view.now + timedelta(days=9)))
            )
        await self.api.store.commit(changes)
        await self.settle()


@pytest.fixture
async def cluster(manager: Api, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    cluster = Cluster(manager)
    monkeypatch.setattr(manager.context.dispatcher, "query_loads", cluster.query_loads)
    await cluster.deploy("saas", listing_project())
    return cluster


async def test_listed_name_is_served_without_a_change_to_the_spec(cluster: Cluster) -> None:
    before = cluster.service()
    await cluster.reply(f"{NAME}\n*.wild.com\nnot a name")
    assert cluster.served == {NAME: wire.ServedHostname(service_id=before.id, has_tls=True)}
    assert await cluster.read_states() == {
        NAME: ("pending", "certificate issuance is pending"),
        "*.wild.com": ("ignored", "it is a wildcard"),
        "not a name": ("ignored", "it is not a hostname"),
    }

    await cluster.issue_certificates()
    assert cluster.served[NAME].pem == b"chain\nkey\n"
    assert (await cluster.read_states())[NAME] == ("active", "")
    assert (
        replace(cluster.service(), hostname_list=None, version=before.version, updated_at=before.updated_at) == before
    )

    await cluster.deploy("saas", listing_project(compress=True))
    assert cluster.served[NAME].pem == b"chain\nkey\n"


@pytest.mark.parametrize("reply", [None, "", "<h1>Error</h1>", '["cut.exam'])
async def test_bad_reply_keeps_the_list_and_is_a_notice(cluster: Cluster, reply: str | None) -> None:
    await cluster.reply([NAME])
    status, error = await cluster.reply(reply)
    assert (status, [*cluster.served]) == (503, [NAME])
    assert "keeps its last list" in error["message"]
    notices = str((await cluster.api.get(f"{CLUSTER}/status"))["Notices"])
    assert "keeps its last list" in notices
    assert "hunter2" not in notices + error["message"]

    await cluster.reply([])
    assert not cluster.served
    assert await cluster.api.get(f"{CLUSTER}/services/saas_web/hostnames") == {"Error": "", "Hostnames": []}


async def test_cost_of_one_more_name_does_not_depend_on_the_size_of_the_list(cluster: Cluster) -> None:
    costs = []
    for size in (10, 1000):
        names = [f"customer{number}.com" for number in range(size)]
        await cluster.reply(names)
        assert cluster.served.keys() == {*names}

        cluster.wire_bytes = cluster.log_bytes = 0
        await cluster.reply(names[::-1])
        assert cluster.log_bytes == 0
        await cluster.reply([*names, NAME])
        costs.append(cluster.wire_bytes + cluster.log_bytes)
    assert costs[1] == pytest.approx(costs[0], rel=0.02)


async def test_slow_poll_does_not_restore_an_older_list(cluster: Cluster) -> None:
    cluster.replies["saas"] = "old.example"
    has_fetched, may_return = asyncio.Event(), asyncio.Event()

    async def query_slowly(requests: LoadRequests) -> dict[str, wire.LoadReport]:
        reports = await cluster.query_loads(requests)
        has_fetched.set()
        await may_return.wait()
        return reports

    async with asyncio.TaskGroup() as group:
        group.create_task(poll_hostname_list(cluster.api.store, query_slowly, cluster.service().id))
        await has_fetched.wait()
        await cluster.reply([NAME])
        may_return.set()
    assert [*await cluster.read_states()] == [NAME]


@pytest.mark.parametrize(
    "later",
    [
        project(NAME),
        project(NAME, tls="passthrough"),
        project("*.customer.com"),
        project("other.com", redirect_from=[NAME]),
        project("other.com", forward_auth=f"https://{NAME}/verify"),
    ],
)
async def test_later_declared_route_wins_until_it_is_removed(cluster: Cluster, later: dict[str, Any]) -> None:
    await cluster.reply([NAME])
    await cluster.issue_certificates()
    served = {**cluster.served}

    await cluster.deploy("other", later)
    assert not cluster.served
    assert (await cluster.read_states())[NAME][0] == "ignored"

    await cluster.deploy("other", project("other.com"))
    assert cluster.served == served


@pytest.mark.parametrize(
    ("path", "body"),
    [(f"{PREVIEW_GROUPS_PATH}/pr", {"Domain": "customer.com"}), (f"{CLUSTER}/dashboard", {"Hostname": NAME})],
)
async def test_later_previews_and_dashboard_win(cluster: Cluster, path: str, body: object) -> None:
    await cluster.reply([NAME])
    await cluster.issue_certificates()
    assert (await cluster.api.call("POST", path, body))[0] < 300
    await cluster.settle()
    assert not cluster.served


async def test_names_that_move_from_declared_routes_to_the_list_keep_their_certificate(cluster: Cluster) -> None:
    names = ["a.saas.com", "b.saas.com"]
    await cluster.deploy("saas", listing_project(redirect_from=names))
    await cluster.api.store.commit([*reconcile_certificates(cluster.api.store.view())])
    await cluster.issue_certificates()
    await cluster.reply(names)
    assert not cluster.served

    await cluster.deploy("saas", listing_project())
    assert [cluster.served[name].pem for name in names] == [b"chain\nkey\n"] * 2
    view = cluster.api.store.view()
    assert sorted(each.spec.names for each in view.all(WebCertificate)) == [
        ["a.saas.com"],
        ["app.saas.com"],
        ["b.saas.com"],
    ]
    assert not [*reconcile_certificates(view)]


async def test_hostname_in_two_certificates_does_not_block_the_loop(cluster: Cluster) -> None:
    certificates = map(new_certificate, (["a.example"], ["b.example", "a.example"]))
    await cluster.api.store.commit([*map(PutObject, certificates)])
    await cluster.reply(["a.example", "b.example"])
    assert cluster.served.keys() == {"a.example", "b.example"}


async def test_first_of_two_services_keeps_a_name(cluster: Cluster) -> None:
    await cluster.deploy("rival", listing_project("rival"))
    await cluster.reply([NAME])
    await cluster.reply([NAME], "rival")
    assert cluster.served[NAME].service_id == cluster.service().id
    state, reason = (await cluster.read_states("rival"))[NAME]
    assert state == "ignored"
    assert reason.startswith("another service listed it first")

    await cluster.reply([])
    await cluster.reply([NAME])
    assert cluster.served[NAME].service_id == cluster.service("rival").id


async def test_removing_the_option_removes_the_names_until_it_returns(cluster: Cluster) -> None:
    await cluster.reply([NAME])
    await cluster.issue_certificates()
    served = {**cluster.served}

    await cluster.deploy("saas", project("app.saas.com"))
    assert (cluster.served, cluster.api.store.view().count(ListedHostname)) == ({}, 0)
    await cluster.deploy("saas", listing_project())
    await cluster.reply([NAME])
    assert cluster.served == served


async def test_http_route_orders_no_certificates(cluster: Cluster) -> None:
    await cluster.deploy("saas", listing_project(tls="off"))
    await cluster.reply([NAME])
    assert not cluster.served[NAME].has_tls
    assert not cluster.api.store.view().count(WebCertificate)


async def test_commit_cannot_take_a_name_that_another_stack_has_a_certificate_for(cluster: Cluster) -> None:
    def describe_claim(stack: str, name: str) -> str:
        return CommitPolicy(cluster.api.store.view(), create_repository_caller("", stack)).describe_claim(name)

    await cluster.reply([NAME])
    assert not describe_claim("other", NAME)
    await cluster.issue_certificates()
    assert "another stack serves" in describe_claim("other", NAME)
    assert "another stack serves" in describe_claim("other", "*.customer.com")
    assert not describe_claim("saas", NAME)


async def test_deploy_user_needs_a_grant_and_reads_only_own_names(cluster: Cluster) -> None:
    api, headers = cluster.api, forwarded_headers(ALICE)
    await api.store.commit(
        [PutObject(User(id="alice", spec=UserSpec(name="alice", role=DEPLOY, stacks=["saas"], web=["app.saas.com"])))]
    )
    changed = listing_project(hostnames_from="http://web/other")
    status, message = await api.expect_error("POST", f"{CLUSTER}/stacks/saas", changed, headers)
    assert status == 403
    assert "shoal user update alice --web app.saas.com --web hostnames_from" in message

    update = f"{CLUSTER}/users/alice/update"
    assert (await api.call("POST", update, {"Web": ["app.saas.com", "hostnames_from"]}))[0] == 204
    await api.post(f"{CLUSTER}/stacks/saas", changed, headers)
    assert (await api.expect_error("POST", update, {"Web": ["app.saas.com"]}))[0] == 409

    await cluster.deploy("rival", listing_project("rival"))
    await cluster.reply([NAME])
    await cluster.reply(["secret.example"], "rival")
    own = f"{CLUSTER}/services/saas_web/hostnames"
    assert (await api.call("GET", own, headers=headers, name=NAME.upper()))[1]["Hostnames"][0]["Hostname"] == NAME
    assert (await api.call("POST", f"{own}/refresh", headers=headers))[0] == 204
    assert (await api.call("GET", own, headers=headers, name="secret.example"))[0] == 404
    assert (await api.call("GET", own.replace("saas", "rival"), headers=headers))[0] == 404


async def test_viewer_reads_states_but_not_the_query_of_the_url(cluster: Cluster) -> None:
    await cluster.reply([NAME])
    await cluster.reply(None)
    headers = forwarded_headers(Caller("app", VIEW))
    status, body = await cluster.api.call("GET", f"{CLUSTER}/services/saas_web/hostnames", headers=headers, name=NAME)
    assert (status, body["Hostnames"][0]["State"]) == (200, "pending")
    assert "Connection refused" in body["Error"]
    assert "hunter2" not in body["Error"]


async def test_preview_ignores_the_option(manager: Api) -> None:
    await manager.post(f"{PREVIEW_GROUPS_PATH}/pr", {"Domain": "preview.example.com"})
    await manager.post(f"{PREVIEWS_PATH}/pr-1", {})
    await manager.post(f"{CLUSTER}/stacks/pr-1", project("1.preview.example.com", hostnames_from="http://web/domains"))
    (service,) = manager.store.view().all(Service)
    assert service.spec.labels[STACK_LABEL] == "pr-1"
    assert [route.hostnames_from for route in service.spec.web] == [""]


@pytest.mark.parametrize(
    "url", ["http://db/domains", "https://web/domains", "/domains", "http://a@web/", "http://web:x/"]
)
async def test_url_must_be_that_of_the_service(manager: Api, url: str) -> None:
    _, message = await manager.expect_error("POST", f"{CLUSTER}/stacks/saas", listing_project(hostnames_from=url))
    assert "a URL of the service itself, such as http://web:8000/domains" in message


async def test_option_is_refused_while_a_node_is_older(manager: Api) -> None:
    (node,) = manager.store.view().all(Node)
    description = replace(node.description, engine=EngineDescription(engine_version="28.0.0+shoal.0.8.0"))
    await manager.store.commit([PutObject(replace(node, description=description))])
    _, message = await manager.expect_error("POST", f"{CLUSTER}/stacks/saas", listing_project())
    assert "hostnames_from needs Shoal 0.9.0 on all nodes" in message
