"""Checks that deploys and rollbacks keep the scaling and the route that the files say nothing about."""

from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Disturbance, Target
from tests.simulation.sequences.user import StackUser

SPIKE_REPLICAS = "3"


class KeptSteps:
    def __init__(self, target: Target, user: StackUser) -> None:
        self._target = target
        self._user = user
        self._customer = f"customer.{user.file.stack}.internal"

    def do_spike(self, then: str) -> None:
        """Scale the site and add a route. Then "release", "rollback", or "fail" a release that starts later or "meanwhile"."""
        user = self._user
        user.do_heal()  # a `service rollback` may have restored an earlier spike, which only a declared count ends
        user.file = user.file.edit("declares_replicas", "no").edit("replicas", "1").edit("canary", "no")
        user.do_heal()
        if not user.checks.is_settled() or not user.file.is_guarded:
            self._declare_count()
            return

        working = user.file.edit("replicas", SPIKE_REPLICAS)
        if then in ("fail", "meanwhile"):
            self._fail_release(changes_meanwhile=then == "meanwhile")
            user.checks.eventually(self._has_direct_changes, "rollback-keeps-direct-changes")
            user.file = working
        else:
            self._change_directly()
            user.file = working.edit("env", "next")
        user.do_up()
        require(self._has_direct_changes(), "release-keeps-direct-changes", self._routed_service)
        if then == "rollback":
            user.do_rollback()
            require(self._has_direct_changes(), "rollback-keeps-direct-changes", self._routed_service)

        self._update("--web-rm", self._customer, self._routed_service()["Spec"]["Name"])
        self._declare_count()

    def _fail_release(self, *, changes_meanwhile: bool) -> None:
        user = self._user
        if not changes_meanwhile:
            self._change_directly()
        user.file = user.file.edit("env", "next").edit("fault", "web-hang")
        result = user.shoal(
            "up", "--wait", disturbance=Disturbance(3, self._change_directly) if changes_meanwhile else None
        )
        user.check_up(result)

    def _change_directly(self) -> None:
        self._update("--replicas", SPIKE_REPLICAS, self._user.deployed()["web"]["Spec"]["Name"])
        self._update("--web-add", f"http://{self._customer}:80", self._routed_service()["Spec"]["Name"])

    def _update(self, *arguments: str) -> None:
        result = self._user.shoal("service", "update", "--detach", *arguments)
        require(result.code == 0, "good-update-succeeds", result.output)

    def _routed_service(self) -> dict:
        deployed = self._user.deployed()
        return deployed.get("proxy") or deployed["web"]

    def _has_direct_changes(self) -> bool:
        return self._user.web_replicas() == SPIKE_REPLICAS and self._target.responds(self._customer)

    def _declare_count(self) -> None:
        self._user.file = self._user.file.edit("declares_replicas", "yes").edit("replicas", "2")
        self._user.do_up()
