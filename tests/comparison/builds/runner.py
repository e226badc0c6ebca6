"""Runs one sequence. After each edit, an uncached build must equal Docker's, and every cached build the uncached one.

Docker also runs the uncached image, and must see the files that were built.
"""

from collections import Counter
from copy import deepcopy
from textwrap import indent

from tests.comparison.builds.differences import find_difference
from tests.comparison.builds.generate import SECRET_EDIT, Generator
from tests.comparison.builds.project import Checkout, Project
from tests.comparison.builds.pushed import compare_pushed_image
from tests.comparison.builds.results import Build, Mismatch, find_mismatches
from tests.comparison.builds.targets import Targets

_MAX_REPORTED_MISMATCHES = 6


class SequenceRunner:
    def __init__(self, targets: Targets, generator: Generator) -> None:
        self.counts: Counter[str] = Counter()
        self.failures: list[str] = []
        self._targets = targets
        self._generator = generator
        self._checkout = Checkout(targets.checkouts / generator.name)
        self._previous: dict[str, Build] = {}

    def run(self, length: int) -> None:
        """Run all steps, even after a mismatch. An edit that breaks the build is undone."""
        working = None
        for number in range(1, length + 1):
            if working is None:
                project = self._generator.create_project()
                edit = "create the project"
            else:
                project = deepcopy(working)
                edit = self._generator.edit(project)
            self._checkout.write(project)

            uncached = self._targets.uncached.build(project, "--no-cache")
            reference = self._build_reference(project, uncached)
            problems = self._compare_with_docker(reference, uncached)
            if uncached.succeeded:
                problems += self._run_under_docker(project, uncached)
            for client in self._targets.cached:
                problems += self._compare_with_uncached(client, project, uncached, edit)
            if problems:
                details = "\n".join([*problems, str(project.options), project.render_dockerfile()])
                self.failures.append(f"step {number}, {edit}:\n{indent(details, '    ')}")

            self.counts["steps"] += 1
            if uncached.succeeded and reference.succeeded:
                self.counts["steps that gave an image"] += 1
                working = project

    def _build_reference(self, project: Project, uncached: Build) -> Build:
        """Build on Docker. Its cache saves time, but has stale results of its own."""
        build = self._targets.docker.build(project)
        if all(map(find_difference, find_mismatches(build, uncached))):
            return build
        self.counts["Docker builds repeated without the cache"] += 1
        return self._targets.docker.build(project, "--no-cache")

    def _compare_with_docker(self, reference: Build, uncached: Build) -> list[str]:
        unexpected = []
        for mismatch in find_mismatches(reference, uncached):
            if name := find_difference(mismatch):
                self.counts[f"accepted: {name}"] += 1
            else:
                unexpected.append(mismatch)
        return _describe("differs from Docker", unexpected)

    def _run_under_docker(self, project: Project, uncached: Build) -> list[str]:
        targets = self._targets
        mismatches = compare_pushed_image(targets.uncached.engine, targets.docker.engine, project.name, uncached)
        self.counts["pushed images that Docker ran"] += 1
        return _describe("differs when Docker runs it", mismatches)

    def _compare_with_uncached(self, client: str, project: Project, uncached: Build, edit: str) -> list[str]:
        build = self._targets.cached[client].build(project)
        self.counts["compared builds"] += 1
        problems = _describe(f"{client} differs from an uncached build", find_mismatches(uncached, build))
        if not build.succeeded:
            return problems

        previous = self._previous.get(client)
        self._previous[client] = build
        if previous and build.run_marker:
            if build.run_marker == previous.run_marker:
                self.counts[f"reused a RUN with a mount: {client}"] += 1
            elif edit == SECRET_EDIT:
                problems.append(f"{client} repeated a RUN, although only secrets and cache mounts have changed")
        return problems


def _describe(title: str, mismatches: list[Mismatch]) -> list[str]:
    return [f"{title}: {mismatch.describe()}" for mismatch in mismatches[:_MAX_REPORTED_MISMATCHES]]
