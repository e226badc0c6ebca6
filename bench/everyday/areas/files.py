"""Times the operations on a container's files, with one small file, with many, and with one large file."""

from __future__ import annotations

from bench.everyday.areas.common import SLEEP, label, prints
from bench.everyday.checks import ANY, ID, Bytes, Contains, Count, Lines
from bench.everyday.inputs import MB, SCRIPT_SIZE, large_file, scripts
from bench.everyday.table import Area, Cycle, Sizes, Step, compare

_BASE_IMAGE_SIZE = 5 * MB  # at most
_ARCHIVE_OVERHEAD_PER_FILE = 3000  # bytes, at most


def area(sizes: Sizes) -> Area:
    files = sizes(20_000)
    megabytes = sizes(300)
    return Area(
        "files",
        [
            _operations("one", label(1, "file"), 1, SCRIPT_SIZE),
            _operations("many", label(files, "file"), files, files * SCRIPT_SIZE),
            _operations("large", f"{megabytes} MB", 1, megabytes * MB),
        ],
        {"one": scripts(1), "many": scripts(files), "large": large_file(megabytes * MB)},
    )


def _operations(source: str, size: str, files: int, total_size: int) -> Cycle:
    archive = Bytes(total_size, _BASE_IMAGE_SIZE + files * _ARCHIVE_OVERHEAD_PER_FILE)

    def has_all_files(runner: str) -> str:
        listing = f"{runner} find /data -type f -exec stat -c %s {{}} +"
        return prints(f"{listing} | awk '{{sum += $1}} END {{print NR, sum}}'", f"{files} {total_size}")

    def is_complete(image: str) -> str:
        return has_all_files(f"docker run --rm --network none {image}")

    return Cycle(
        Step(f"docker run -d --name box {SLEEP}"),
        compare(f"cp in: {size}", f"cp $IN/{source} box:/data", ANY, verify=has_all_files("docker exec box")),
        compare(f"cp out: {size}", "cp box:/data copy", ANY, verify=f"diff -rq $IN/{source} copy"),
        Step("rm -r copy"),
        compare(f"diff: {size}", "diff box", Count("^A /data/.*file-", files)),
        compare(f"ps -s: {size}", "ps -s", Contains(r"box +[1-9][0-9.]*[kM]B \(virtual")),
        compare(f"export: {size}", "export box", archive),
        compare(f"commit: {size}", "commit box snapshot", ID, verify=is_complete("snapshot")),
        compare(f"save: {size}", "save snapshot", Bytes(total_size // 10, archive.count + archive.overhead)),
        compare(
            f"first run into a new volume: {size}",
            "run --rm -v filled:/data snapshot true",
            Lines(0),
            verify=is_complete("-v filled:/data busybox"),
        ),
        compare(f"system df: {size}", "system df", Contains("^Local Volumes +1 ")),
        Step("docker save -o image.tar snapshot; docker export -o files.tar box"),
        Step("docker rm -f box; docker volume rm filled"),
        compare(f"rmi: {size}", "rmi snapshot", Contains("Deleted")),
        compare(f"load: {size}", "load -i image.tar", Contains("Loaded image"), verify=is_complete("snapshot")),
        Step("docker rmi snapshot"),
        compare(f"import: {size}", "import files.tar imported", ID, verify=is_complete("imported")),
        Step("docker rmi imported; rm *.tar"),
    )
