"""Times backups of volumes and of the cluster. The floor is restic on the same data, with a repository of its own."""

from __future__ import annotations

from bench.everyday.areas.common import label
from bench.everyday.checks import ANY, Contains, Count
from bench.everyday.inputs import scripts
from bench.everyday.table import Area, Cycle, Floor, Once, Sizes, Step, shoal_only

_CLUSTER_BACKUP = "--passphrase-file key cluster.backup"


def area(sizes: Sizes) -> Area:
    files = sizes(1000)
    return Area(
        "backups",
        [
            Step("echo correct-horse-battery-staple > key"),
            _volume_backup(files),
            _volume_backup(10 * files),
            shoal_only("volume target ls", "volume target ls", Count("^target-", 2)),
            shoal_only("volume target key", f"volume target key target-{files}", Contains("correct-horse")),
            shoal_only("volume target update", f"volume target update -e A=b target-{files}", ANY),
            Cycle(
                shoal_only("cluster backup", f"cluster backup {_CLUSTER_BACKUP}", ANY),
                shoal_only("cluster verify", f"cluster verify {_CLUSTER_BACKUP}", Contains("(?i)node")),
                Step("rm cluster.backup"),
            ),
            Once(
                shoal_only("cluster backup-schedule set", f"cluster backup-schedule set target-{files}", ANY),
                shoal_only("cluster backup-schedule run", "cluster backup-schedule run", ANY),
                shoal_only("cluster backup-schedule show", "cluster backup-schedule show", Contains(f"target-{files}")),
                shoal_only("cluster backup-schedule rm", "cluster backup-schedule rm", ANY),
                shoal_only("volume target rm", f"volume target rm target-{files}", Contains(f"target-{files}")),
            ),
        ],
        {str(count): scripts(count) for count in (files, 10 * files)},
    )


def _volume_backup(files: int) -> Once:
    size = label(files, "file")
    volume = f"data-{files}"
    target = f"target-{files}"
    source = f"{volume} --from {target}"

    def restic(arguments: str, pattern: str) -> Floor:
        return Floor("restic", f"restic -r floor-{files} -p key {arguments}", Contains(pattern))

    def mountpoint(name: str) -> str:
        return f"$(docker volume inspect -f '{{{{.Mountpoint}}}}' {name})"

    return Once(
        Step(f"docker volume create {volume}; cp -r $IN/{files}/. {mountpoint(volume)}"),
        shoal_only(
            f"volume target add, for {size}",
            f"volume target add --key-file key {target} $HOME/{target}",
            ANY,
            floor=restic("init", "created restic repository"),
        ),
        shoal_only(
            f"volume backup: {size}",
            f"volume backup {volume} --to {target}",
            ANY,
            floor=restic(f"backup $IN/{files}", "saved"),
        ),
        shoal_only(
            f"volume backup, unchanged: {size}",
            f"volume backup {volume} --to {target}",
            ANY,
            floor=restic(f"backup $IN/{files}", "saved"),
        ),
        shoal_only(
            f"volume snapshots: {size}",
            f"volume snapshots {target}",
            Count(volume, 2),
            floor=restic("snapshots", "2 snapshots"),
        ),
        shoal_only(
            f"volume files: {size}",
            f"volume files --recursive {source}",
            Count("file-", files),
            floor=restic("ls latest", "file-0"),
        ),
        shoal_only(
            f"volume download of one of {size}",
            f"volume download {source} package-0/file-0 file-of-{files}",
            ANY,
            floor=restic(f"dump latest $IN/{files}/package-0/file-0", "compute"),
            verify=f"cmp $IN/{files}/package-0/file-0 file-of-{files}",
        ),
        shoal_only(f"volume check: {size}", f"volume check {target}", ANY, floor=restic("check", "no errors")),
        shoal_only(
            f"volume restore: {size}",
            f"volume restore {source} --to restored-{files}",
            ANY,
            floor=restic(f"restore latest --target restored-{files}", "restoring"),
            verify=f"diff -rq $IN/{files} {mountpoint(f'restored-{files}')}",
        ),
    )
