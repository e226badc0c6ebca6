"""Chooses the policy for the base images of each service's build, and records the bases that the build used.

The managers supply the facts (manager/stacks/services/base_images.py), and the node applies the policy (worker/builder/base_images.py).
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from cli.api.urls import stack_api_path
from cli.compose.find import ComposeProject
from cli.escape import escape_control_chars
from cli.stack.build.config import ServiceImageBuild, plan_builds
from cli.stack.checkout.shared_images import find_image_building_services
from cli.stack.deployed.deployed_images import Image, format_image
from cli.stack.deployed.node import DeployTargetNode
from common.compose.images import BaseMode
from common.text.image_reference import parse_reference

if TYPE_CHECKING:
    from common.responses.plans import Plan, ServiceBasesJson


class ProjectBases:
    """Tracks the bases of one command's builds. `plan` is the result of the dry run that precedes them."""

    def __init__(
        self, node: DeployTargetNode, project: ComposeProject, builds: Mapping[str, ServiceImageBuild], plan: Plan
    ) -> None:
        self._node = node
        self._project = project._replace(only=())  # an unselected service with data can depend on a selected build
        self._builds = plan_builds(self._project) if project.only else builds
        self._facts: Mapping[str, ServiceBasesJson] = plan.get("Bases", {})
        self._used: dict[str, dict[str, Any]] = {}  # by image ID, then by the base's name

    def encode_policy(self, name: str) -> str:
        """Return the `bases` parameter of the service's build."""
        if self._project.pulls_always or self._project.compose["services"][name].get("pull_policy") == "always":
            return json.dumps({"Mode": BaseMode.REFRESH})
        if name not in self._facts:
            return json.dumps({"Mode": BaseMode.LOCAL})

        users = [self._facts[user] for user in self._find_users(name) if user in self._facts]
        facts = next((each for each in users if each["HasData"] and each["Images"]), self._facts[name])
        if not self._find_dependents_with_data(name):
            mode = BaseMode.CURRENT
        elif facts["Images"]:
            mode = BaseMode.KEEP
        elif any(each["MayHaveRun"] for each in users) or not self._node.registry:
            mode = BaseMode.KEEP_LOCAL
        else:
            mode = BaseMode.CURRENT
        return json.dumps({"Mode": mode, "Images": facts["Images"], "ReleasedAt": facts["ReleasedAt"]})

    def add_build(self, name: str, image_id: str, events: list[dict[str, Any]]) -> list[str]:
        """Take note of a build's `Base` events. Return a message for each newer base that the service did not get."""
        self._used[image_id] = {event["image"]["Name"]: event["image"] for event in events}
        newer = {event["image"]["Name"]: event["newer_digest"] for event in events if event["newer_digest"]}
        return [self._describe_kept(name, self._used[image_id][base], digest) for base, digest in newer.items()]

    def record(self, image_id: str, pushed: Image) -> None:
        name, digest = pushed
        if self._project.is_upgrade:
            name = parse_reference(name).name  # the upgrade adds the tag (manager/stacks/deploys/upgrade_image.py)
        if digest and self._facts and (bases := self._used.get(image_id)):
            path = stack_api_path(self._project.name, "images")
            self._node.client.post(path, {"Images": [*bases.values()]}, image=format_image((name, digest)), bases=True)

    def suggest_upgrade(self, name: str) -> str:
        """Return how to give this build its current bases, without upgrading the stack's other services with data."""
        if self._project.is_followed:
            return f"set `build.pull: true` for service {name} in one commit"
        names = " ".join(dict.fromkeys([name, *self._find_dependents_with_data(name)]))
        return f"run `shoal up --build --pull always --no-deps {names}`"

    def _describe_kept(self, name: str, base: Mapping[str, Any], newer_digest: str) -> str:
        with_data = self._find_dependents_with_data(name)
        keeper = name if name in with_data or not with_data else with_data[0]
        kept = _shorten(base.get("Digest") or base["ImageID"])
        tag = parse_reference(base["Name"]).familiar_reference
        return escape_control_chars(
            f"service {keeper} has data, so it keeps its base image {kept}, although {tag} is now "
            f"{_shorten(newer_digest)}: to upgrade, {self.suggest_upgrade(name)}"
        )

    def _find_users(self, name: str) -> list[str]:
        """Return the services that run the image of this build, starting with its own."""
        builders = [name, *(other for other, build in self._builds.items() if build == self._builds[name])]
        shared = find_image_building_services(self._project)
        return [*dict.fromkeys([*builders, *(user for user, builder in shared.items() if builder in builders)])]

    def _find_dependents_with_data(self, name: str) -> list[str]:
        """Return the services with data that run this build's image, or one that is built on it."""
        users = self._find_users(name)
        found = [user for user in users if user in self._facts and self._facts[user]["HasData"]]
        for other, build in self._builds.items():
            if any(context in users for context in build.services_used_as_contexts.values()):
                found += self._find_dependents_with_data(other)
        return found


def _shorten(digest: str) -> str:
    return digest.removeprefix("sha256:")[:12]
