"""Checks the history and the serving commit after a push, against the containers that run."""

from tests.simulation.sequences.checks import CLUSTER, StackChecks
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.project import Project
from tests.simulation.sequences.target import Target


def check_pushed_commit(target: Target, checks: StackChecks, project: Project, exit_code: int) -> None:
    """`exit_code` is that of the `stack sync` that deployed `project`."""
    path = f"{CLUSTER}/stacks/{project.stack}"
    build = target.get(f"{path}/builds")["Builds"][-1]

    def find_entries() -> list[dict]:
        return [each for each in target.get(path)["History"] if each["Source"] == build["Source"]]

    def has_true_outcome() -> bool:
        return (find_entries()[-1]["Status"] == "succeeded") == project.is_good

    def names_running_site() -> bool:
        stack = target.get(path)
        serving = [each for each in stack["Serving"] if project.web in each["Services"]]
        sites = [each for each in checks.servers() if each.role == "web"]
        if project.container("web") not in sites:
            return bool(stack["Serving"]) and all(each["Source"] != build["Source"] for each in serving)
        return exit_code != 0 or [each["Source"] for each in serving] == [build["Source"]]

    # A revision of `up` also gets the commit that reproduces it.
    builds = [each["Build"] for each in find_entries() if each["Build"] or each["Note"].startswith("commit")]
    require(builds.count(build["Number"]) == 1 and 0 not in builds, "commit-has-one-entry", find_entries)
    if exit_code == 0 or not project.is_good:
        checks.eventually(has_true_outcome, "commit-outcome-is-true")
    if checks.must_serve:
        checks.eventually(names_running_site, "serving-commit-is-true")
