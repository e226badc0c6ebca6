"""Checks that an edit of a followed stack, from the "cli" or the "page", changes nothing else. This requires virtual time."""

from tests.simulation.sequences.checks import CLUSTER
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import Target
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
        if client == "page":
            update = {"Settings": {"URL": before["URL"], key: value}, "Expected": before}
            self._target.post(f"{self._path}/follow/settings", update)
        else:
            result = self._user.shoal("stack", "follow", f"--{key.lower()}", value, before["URL"])
            require(result.code == 0, "follow-is-accepted", result.output)

        after = self._target.get(self._path)["Follow"]
        require(after == {**before, key: value}, "follow-keeps-other-settings", f"{before} became {after}")
