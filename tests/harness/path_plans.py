"""Plans the paths of a real project directory, without a daemon."""

from pathlib import Path

from common.compose.project import translate_project
from common.composefile.load import load_compose
from common.composefile.normalize import apply_profiles, normalize_project
from common.composefile.project_paths import find_project_paths
from common.project_paths import CONFIG_FILE, DATA_PATH
from common.projectfiles.deployed import DeployedPaths
from common.projectfiles.mounts import ProjectPathPlan, plan_project_paths

NOTHING_DEPLOYED = DeployedPaths()


def checkout(
    directory: Path, mounts: dict[str, list[str]], files: dict[str, str] | None = None, extra: str = ""
) -> Path:
    directory.mkdir(exist_ok=True)
    services = "".join(f"  {name}: {{image: app, volumes: {volumes}}}\n" for name, volumes in mounts.items())
    (directory / "compose.yaml").write_text(f"services:\n{services}{extra}")
    for name, content in (files or {}).items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(content)
    return directory


def load(directory: Path):
    compose = load_compose([str(directory / "compose.yaml")], {"PWD": str(directory)}, compose_mode=True)
    return apply_profiles(compose, "")[0]


def plan(
    directory: Path, deployed: DeployedPaths = NOTHING_DEPLOYED, only=(), check=lambda request: {}, **options
) -> ProjectPathPlan:
    compose = load(directory)
    project = normalize_project(compose)
    result = plan_project_paths(
        "shop", project, only, find_project_paths(compose), deployed, "localhost:5000", check, **options
    )
    assert translate_project("shop", result.project).errors == []
    return result


def after(result: ProjectPathPlan) -> DeployedPaths:
    """Return the state once the plan is deployed."""
    deployed = DeployedPaths(result.project)
    volumes = [path for path, content in deployed.contents().items() if content.kind == DATA_PATH]
    tags = [content.image.rpartition(":")[2] for content in deployed.contents().values()]
    unplaced = [path for path, content in deployed.contents().items() if content.kind == CONFIG_FILE]
    return deployed._replace(volumes=volumes, tags=tags, unplaced=unplaced)


def mounts_of(result: ProjectPathPlan, service: str) -> dict[str, str]:
    """Describe each mount by target: "image", "bind SOURCE" or "VOLUME SUBPATH"."""
    described = {}
    for mount in result.project["services"][service]["volumes"]:
        if mount["type"] == "volume":
            described[mount["target"]] = f"{mount['source']} {mount['volume']['subpath']}"
        elif mount["type"] == "bind":
            described[mount["target"]] = f"bind {mount['source']}"
        else:
            described[mount["target"]] = mount["type"]
    return described


def labels_of(result: ProjectPathPlan, service: str) -> dict[str, str]:
    return result.project["services"][service]["volumes"][0]["volume"]["labels"]


def sent(result: ProjectPathPlan) -> dict[str, list[str]]:
    return {delivery.path: sorted(delivery.listing) for delivery in result.deliveries if delivery.needs_upload}
