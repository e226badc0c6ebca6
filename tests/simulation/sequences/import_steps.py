"""Checks that an import from Docker Compose ends with one working copy of the project. It requires virtual time."""

from manager.state.volumes.volumes import find_volume_placement
from tests.simulation.sequences.checks import CLUSTER
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.target import COMMAND_TIMEOUT, Disturbance
from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import VirtualCluster


class ImportSteps:
    def __init__(self, target: VirtualCluster, user: StackUser) -> None:
        self._target = target
        self._user = user

    def do_import(self, number: str, signal: str, seconds: str) -> None:
        """Import the project, if the stack has no data yet. `signal` is "none", or as in the step `interrupt`."""
        target = self._target
        user = self._user
        node = target.nodes[int(number)]
        volume = f"{user.file.stack}_{user.file.volume}"
        if user.checks.revisions() or find_volume_placement(target.world.view, volume) or target.world.older_nodes:
            return
        if target.get(f"/nodes/{node}")["Spec"]["Availability"] != "active":
            return

        target.docker.start(user.file, node)
        refusal = user.shoal("up", "--wait")
        require(refusal.code and "--import" in refusal.output, "up-leaves-no-data-behind", refusal.output)

        action = target.kill_leader if signal == "LEADER" else signal
        disturbance = None if signal == "none" else Disturbance(float(seconds), action)
        result = user.shoal("up", "--import", "--yes", "--wait", disturbance=disturbance)
        if "already exists on another node" in result.output:
            require(target.docker.is_running and not user.checks.revisions(), "up-leaves-no-data-behind", result.output)
            target.docker.remove()
            return

        path = f"{CLUSTER}/imports/{user.file.stack}"
        require(target.get(path), "import-is-accepted", result.output)
        user.checks.eventually(lambda: not target.get(path)["Active"], "import-finishes", COMMAND_TIMEOUT)
        target.docker.remove()

        if target.docker.is_running:
            require(
                result.code and (signal == "INT" or not user.file.is_good), "good-import-succeeds", target.get(path)
            )
            user.checks.check_removed()
            target.wait(20)  # for the nodes to delete the copies
        else:
            require(user.file.is_good, "bad-import-is-reverted", result.output)
            user.checks.rows[volume] = dict.fromkeys(target.docker.rows, target.now())
            user.check_deployed(user.file, "import-is-exact")
