"""Applies the rules of platform_choice.py to the builds of a project, and explains the results."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import TYPE_CHECKING

from cli.compose.find import ComposeProject
from cli.stack.build.config import ServiceImageBuild
from cli.stack.build.platform_choice import PlatformFacts, choose_platform
from cli.stack.checkout.shared_images import find_builders_by_image, normalize_image_name
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.deployed.platform_request import list_constraints
from common.composefile.bind_mounts import first_relative_bind_source, may_have_files_elsewhere
from common.text.platforms import normalize_platform

if TYPE_CHECKING:
    from common.responses.builds import BuildPlatformsJson, NodePlatformJson, ServicePlatformJson

_NOT_DEPLOYED: ServicePlatformJson = {
    "Platform": "",
    "ImagePlatform": "",
    "DeclaredPlatform": "",
    "VolumePlatform": "",
    "Holders": [],
    "VolumeNodes": 0,
}


class BuildPlatforms:
    """Chooses the platform of each of the `builds`. Without facts about the nodes, the daemon builds for its own."""

    def __init__(
        self, node: DeployTargetNode, project: ComposeProject, builds: Mapping[str, ServiceImageBuild]
    ) -> None:
        self._node = node
        self._project = project
        self._builds = builds
        self._services = project.compose["services"]

    def apply(self, name: str) -> ServiceImageBuild:
        """Return the build as it is sent. Build inputs cover only the declared build, so they do not depend on the cluster."""
        build = self._builds[name]
        if name not in self._chosen or "platform" in build.query:
            return build

        chosen = self._chosen[name]
        declarations = (str(self._services[name].get("platform") or ""), *build.platforms)
        for text in declarations:
            has_variant = text.count("/") == 2
            if has_variant and normalize_platform(text) == chosen:
                return build._replace(query=build.query | {"platform": text})
        return build if chosen == self._manager else build._replace(query=build.query | {"platform": chosen})

    def find_foreign_platform(self, name: str) -> str:
        """Return the build's platform if it is not the manager's, or ""."""
        chosen = self._chosen.get(name, "")
        return "" if chosen == self._manager else chosen

    def needs_other_image(self, name: str) -> bool:
        """Return whether the last deploy's image has the wrong platform. A single `build.platforms` is a build input instead."""
        if name not in self._chosen or "platform" in self._builds[name].query:
            return False
        return self._find_deployed(name)["ImagePlatform"] not in ("", self._chosen[name])

    def describe_warnings(self) -> Iterator[str]:
        for name, build in self._builds.items():
            texts = [*build.ignored_settings, *self._describe_choice(name)]
            yield from (f"service {name}: {text}" for text in texts)

    def predict(self) -> dict[str, str]:
        """Return the platform of each service for which a dry run would assume another: the deployed or else the declared one."""
        platforms = {}
        for builder, chosen in self._chosen.items():
            for name in self._list_users(builder):
                declared = normalize_platform(str(self._services[name].get("platform") or ""))
                assumed = self._find_deployed(name)["Platform"] or declared
                if assumed not in ("", chosen):
                    platforms[name] = chosen
        return platforms

    def _describe_choice(self, name: str) -> Iterator[str]:
        listed = self._builds[name].platforms
        if len(listed) > 1:
            chosen = self._chosen.get(name, "the manager's platform")
            yield f"build.platforms lists several platforms, but its image is built only for {chosen}"
        if name not in self._chosen:
            return

        facts = self._facts[name]
        chosen = self._chosen[name]
        if facts.eligible and chosen not in facts.eligible and len(listed) == 1:
            yield f"build.platforms is {chosen}, which no eligible node has"
        elif facts.declared not in ("", chosen) and len(listed) != 1:
            yield _describe_ignored_declaration(facts, chosen)

        if facts.deployed not in ("", chosen):
            yield f"its platform changes from {facts.deployed} to {chosen}{self._describe_lost_replicas(name)}"

    def _describe_lost_replicas(self, name: str) -> str:
        needed = max(self._find_deployed(user)["VolumeNodes"] for user in self._list_users(name))
        available = self._facts[name].eligible.get(self._chosen[name], 0)
        if needed <= max(available, 1):
            return ""
        return f". Its volume is on {needed} nodes and loses replicas, because that platform has only {available}"

    @cached_property
    def _cluster(self) -> BuildPlatformsJson:
        if not self._builds:
            return {"Nodes": [], "Services": {}}
        return self._node.fetch_build_platforms(self._project.name, self._project.compose)

    @cached_property
    def _manager(self) -> str:
        return next((node["Platform"] for node in self._cluster["Nodes"] if node["ID"] == self._node.id), "")

    @cached_property
    def _chosen(self) -> dict[str, str]:
        return {name: choose_platform(facts) for name, facts in self._facts.items()}

    @cached_property
    def _facts(self) -> dict[str, PlatformFacts]:
        facts: dict[str, PlatformFacts] = {}
        inherited: dict[str, str] = {}
        for name in reversed([*self._builds] if self._manager else []):  # a build comes before its bases
            facts[name] = self._collect_facts(name)
            if name in inherited and not self._find_deployed(name)["Holders"]:
                # It runs nowhere, so it only has to suit the build that starts from it.
                facts[name] = facts[name]._replace(eligible={inherited[name]: 1}, deployed="", holding=())
            for base in self._builds[name].services_used_as_contexts.values():
                inherited.setdefault(base, choose_platform(facts[name]))
        return facts

    def _collect_facts(self, name: str) -> PlatformFacts:
        deployed = self._find_deployed(name)
        is_rolled_back = deployed["ImagePlatform"] not in ("", deployed["Platform"])
        eligible, holding = self._count_nodes(name)
        for user in self._list_users(name)[1:]:
            other_eligible, other_holding = self._count_nodes(user)
            if shared := eligible & other_eligible:
                eligible = shared
                holding &= other_holding

        return PlatformFacts(
            manager=self._manager,
            eligible=eligible,
            listed=[*map(normalize_platform, self._builds[name].platforms)],
            declared=normalize_platform(str(self._services[name].get("platform") or "")),
            deployed=deployed["Platform"] or deployed["VolumePlatform"],
            deployed_declaration="" if is_rolled_back else normalize_platform(deployed["DeclaredPlatform"]),
            holding=holding,
        )

    def _count_nodes(self, name: str) -> tuple[Counter[str], set[str]]:
        """Return the number of eligible nodes by platform, and the platforms on which the service can stay."""
        holders = {*self._find_deployed(name)["Holders"]}
        eligible = Counter[str]()
        holding = set[str]()
        for node in self._list_allowed_nodes(name):
            if node["Availability"] == "active" and not node["IsLost"]:
                eligible[node["Platform"]] += 1
            if node["ID"] in holders or (node["Availability"] != "drain" and not node["IsLost"]):
                holding.add(node["Platform"])
        return eligible, holding

    def _list_allowed_nodes(self, name: str) -> list[NodePlatformJson]:
        constraints = {*list_constraints(self._services[name])}
        nodes = [node for node in self._cluster["Nodes"] if constraints.isdisjoint(node["Unmet"])]
        if len(nodes) > 1 and self._is_pinned_to_manager(name):
            return [node for node in nodes if node["ID"] == self._node.id]
        return nodes

    def _is_pinned_to_manager(self, name: str) -> bool:
        compose = self._project.compose
        if not first_relative_bind_source(name, compose) or may_have_files_elsewhere(name, compose):
            return False
        return self._node.sees_project_files(compose) and not self._node.receives_project_paths(
            self._project.name, compose
        )

    def _list_users(self, builder: str) -> list[str]:
        """Return the builder, followed by the services without `build` that run its image."""
        return [builder, *(name for name, other in self._builders.items() if other == builder)]

    @cached_property
    def _builders(self) -> dict[str, str]:
        builders = find_builders_by_image(self._project)
        return {
            name: builders.get(normalize_image_name(service.get("image")), "")
            for name, service in self._services.items()
            if not service.get("build")
        }

    def _find_deployed(self, name: str) -> ServicePlatformJson:
        return self._cluster["Services"].get(name, _NOT_DEPLOYED)


def _describe_ignored_declaration(facts: PlatformFacts, chosen: str) -> str:
    if facts.declared not in facts.eligible:
        return f"no eligible node has its platform {facts.declared}, so its image is built for {chosen}"
    return (
        f"it stays on {chosen}, as deployed, although its platform is {facts.declared}: "
        f"to move it, set build.platforms to [{facts.declared}]"
    )
