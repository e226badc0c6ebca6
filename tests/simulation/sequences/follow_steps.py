"""Checks that editing a followed stack, from the "cli" or the "page", or canceling a build changes nothing else. Needs virtual time."""

from msgspec.structs import replace

from common.model import Cluster
from common.model.dashboard_domain import DashboardDomain
from common.protocol.webhook_api import WEBHOOK_CALL_PATH
from manager.store.base import PutObject
from tests.simulation.sequences.checks import CLUSTER
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Disturbance, Result, Target
from tests.simulation.sequences.user import StackUser


class FollowSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_change_branch(self, client: str, branch: str) -> None:
        """Switch to a branch that has the next release."""
        user = self._user
        self._follow_working_commit()
        user.do_edit("release", "next")
        self._target.push(user.file.stack, user.file.files())

        self._change_setting(client, "Branch", branch)
        user.check_up(user.shoal("stack", "sync"))

    def do_rotate_token(self, client: str) -> None:
        """Replace the token after a rollback, which must stay in effect."""
        user = self._user
        self._follow_working_commit()
        user.do_edit("release", "next")
        user.do_push()
        user.do_rollback()
        builds = self._list_builds()

        secret = f"git-token-{int(self._target.now() * 1000)}"
        self._target.post("/secrets/create", {"Name": secret, "Data": "dG9rZW4="})
        self._change_setting(client, "Secret", secret)
        self._target.wait(10)
        require(self._list_builds() == builds, "new-token-deploys-nothing", self._list_builds())

    def do_webhook(self) -> None:
        """Have a call build the next release. After a rollback, another call must build nothing."""
        user = self._user
        self._follow_working_commit()
        self._ensure_webhook()
        builds = self._list_builds()
        user.do_edit("release", "next")
        self._target.push(user.file.stack, user.file.files())

        self._call_webhook()
        require(self._list_builds()[-1] == builds[-1] + 1, "webhook-builds-the-commit", self._list_builds())
        user.check_up(user.shoal("stack", "sync"))

        user.do_rollback()
        builds = self._list_builds()
        self._call_webhook()
        require(self._list_builds() == builds, "webhook-keeps-a-rollback", self._list_builds())

    def do_cancel_build(self, seconds: str) -> None:
        """Cancel the next release's build, unless it has finished by then. Polls must not repeat it."""
        user = self._user
        self._follow_working_commit()
        self._ensure_webhook()
        revision = self._target.get(self._path)["Revision"]
        last_build = self._list_builds()[-1]
        results: list[Result] = []

        user.do_edit("release", "next")
        synced = user.push_once(Disturbance(float(seconds), lambda: results.append(user.shoal("stack", "cancel"))))
        if results and results[0].code == 0:
            self._call_webhook()
            self._target.wait(60)
            require(self._list_builds()[-1] == last_build + 1, "canceled-build-is-not-repeated", self._list_builds())
            require(self._target.get(self._path)["Revision"] == revision, "canceled-build-deploys-nothing", revision)
            require(synced.code != 0, "canceled-sync-fails", synced.output)
        self._follow_working_commit()

    def _ensure_webhook(self) -> None:
        """The simulation has no proxies, so the domain exists only for this command."""
        if self._target.get(f"{self._path}/follow/webhook")["Exists"]:
            return
        previous = self._replace_domain(DashboardDomain(hostname="shoal.example.com", id="webhook"))
        result = self._user.shoal("stack", "webhook", "create")
        require(result.code == 0, "webhook-is-accepted", result.output)
        self._replace_domain(previous)

    def _replace_domain(self, domain: DashboardDomain | None) -> DashboardDomain | None:
        (cluster,) = self._target.world.view.all(Cluster)
        self._target.world.commit(PutObject(replace(cluster, dashboard_domain=domain)))
        return cluster.dashboard_domain

    def _call_webhook(self) -> None:
        self._target.post(f"{WEBHOOK_CALL_PATH}?stack={self._user.file.stack}", None)
        self._target.wait(1)

    @property
    def _path(self) -> str:
        return f"{CLUSTER}/stacks/{self._user.file.stack}"

    def _follow_working_commit(self) -> None:
        self._user.do_heal()
        self._user.do_push()

    def _list_builds(self) -> list[int]:
        return [build["Number"] for build in self._target.get(f"{self._path}/builds")["Builds"]]

    def _change_setting(self, client: str, key: str, value: str) -> None:
        before = self._target.get(self._path)["Follow"]
        update = {"Settings": {"URL": before["URL"], key: value}, "Expected": before}
        if client == "page":
            self._target.post(f"{self._path}/follow/settings", update)
        elif client == "connect":  # the page's form for a new stack, filled in again
            self._target.post(f"{self._path}/follow/connect", update | self._target.get(f"{self._path}/strict"))
        else:
            result = self._user.shoal("stack", "follow", f"--{key.lower()}", value, before["URL"])
            require(result.code == 0, "follow-is-accepted", result.output)

        after = self._target.get(self._path)["Follow"]
        require(after == {**before, key: value}, "follow-keeps-other-settings", f"{before} became {after}")
