"""Times builds, transfers to and from a registry, and the built-in registry's commands."""

from __future__ import annotations

from bench.everyday.areas.common import PUSH_IMAGE, label, prints, repeat, serve_files
from bench.everyday.checks import ANY, Contains, Count, Lines
from bench.everyday.inputs import MB, large_file, scripts
from bench.everyday.seats import BUILT_IN_REGISTRY, REGISTRY
from bench.everyday.table import Area, Cycle, Group, Once, Row, Sizes, Step, compare, shoal_only, shoal_step

_PROJECT = f'{{"services": {{"app": {{"build": "app", "image": "{REGISTRY}/app"}}}}}}'
_SEARCH_RESULTS = '{"num_results": 1, "results": [{"name": "busybox", "description": "found"}]}'


def area(sizes: Sizes) -> Area:
    files = sizes(2000)
    megabytes = sizes(50)
    tags = sizes(5)
    return Area(
        "images",
        [
            PUSH_IMAGE,
            compare("image inspect", "image inspect busybox", Contains('"RootFS"')),
            compare("history", "history busybox", Lines(2)),
            Cycle(
                compare("tag", "tag busybox other", ANY),
                compare("rmi of a tag", "rmi other", Contains("Untagged: other")),
            ),
            compare("pull, up to date", "pull $IMAGE", Contains("up to date")),
            Cycle(
                compare("login", f"login -u me -p secret {REGISTRY}", Contains("Login Succeeded")),
                compare("logout", f"logout {REGISTRY}", Contains("Removing login credentials")),
            ),
            Step(f"mkdir -p www/v1; echo '{_SEARCH_RESULTS}' > www/v1/search; {serve_files('www', 8000)}"),
            compare("search", "search localhost:8000/busybox", Contains("found")),
            _build_and_transfer("one", label(1, "file")),
            _build_and_transfer("many", label(files, "file")),
            _build_and_transfer("large", f"{megabytes} MB"),
            Once(
                Step(
                    f"echo '{_PROJECT}' > compose.yaml; mkdir app; printf 'FROM busybox\\nRUN touch /a' > app/Dockerfile"
                ),
                compare("compose build", "compose build", ANY, verify="docker images | grep app"),
                compare(
                    "compose push", "compose push", ANY, verify=f"docker run --rm --pull always {REGISTRY}/app ls /a"
                ),
            ),
            *_built_in_registry(tags),
            *_built_in_registry(10 * tags),
            Cycle(
                shoal_only(
                    "registry login", f"registry login -u me --password-stdin {REGISTRY}", ANY, stdin="app/Dockerfile"
                ),
                shoal_only("registry credentials", "registry credentials", Contains(REGISTRY)),
                shoal_only("registry logout", f"registry logout {REGISTRY}", ANY),
            ),
            shoal_only("registry update", "registry update --copies 1", ANY),
        ],
        {"one": scripts(1), "many": scripts(files), "large": large_file(megabytes * MB)},
    )


def _build_and_transfer(source: str, size: str) -> Once:
    """The group is not repeated, because the registry would already have the layers."""
    image = f"{REGISTRY}/{source}"
    is_complete = prints(
        f"docker run --rm --network none {image} find /app -name 'file-*' | wc -l",
        f"$(find $IN/{source} -type f | wc -l)",
    )
    return Once(
        Step(f"cp -r $IN/{source} .; printf 'FROM busybox\\nCOPY . /app\\nRUN touch /built' > {source}/Dockerfile"),
        compare(f"build: {size}", f"build -t {image} {source}", ANY, verify=is_complete),
        compare(f"build, cached: {size}", f"build -t {image} {source}", Contains("(?i)cache")),
        compare(f"push: {size}", f"push {image}", Contains("digest: sha256")),
        Step(f"docker rmi {image}"),
        compare(f"builder prune: {size}", "builder prune -af", Contains("Total")),
        compare(f"pull: {size}", f"pull {image}", Contains("Downloaded newer image"), verify=is_complete),
    )


def _built_in_registry(tags: int) -> list[Row | Step | Group]:
    size = label(tags, "tag")
    repository = f"tags-{tags}"
    tag = repeat(tags, f"docker tag busybox {BUILT_IN_REGISTRY}/{repository}:v%")
    return [
        shoal_step(f"{tag}; docker push -a {BUILT_IN_REGISTRY}/{repository}; seq -f {repository}:v%g {tags} > tags"),
        shoal_only(f"registry ls: {size}", "registry ls", Contains(repository)),
        shoal_only(f"registry tags: {size}", f"registry tags {repository}", Count(r"^v\d", tags)),
        shoal_only(f"registry df: {size}", "registry df", Contains(r"\dMB|\dkB")),
        Once(
            shoal_only(f"registry rm: {size}", "registry rm --yes @tags", Count(repository, tags)),
            shoal_only(f"registry gc: {size}", "registry gc --force", Contains("(?i)reclaimed|removed|freed")),
        ),
    ]
