"""Follows the backup guide to get a dropped table back from a real PostgreSQL, after more scheduled backups have run."""

import time
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml

from tests.harness.lab import call_host_api, lab
from tests.harness.manual import Reader, parse_blocks
from tests.harness.manual_gallery import GalleryReader
from tests.harness.wait import until
from tests.projects.standin_images import postgres_image

pytestmark = pytest.mark.slow

GUIDE = "docs/guides/backup.md"
HOUR, DAY = 3600, 86400  # seconds
BACKUP_TIMEOUT = 240  # seconds
VOLUME = "gallery_path.postgres"


def query(reader: Reader, statement: str) -> str:
    return reader.run("shoal exec db psql -U postgres -At -v ON_ERROR_STOP=1 gallery", stdin=statement).strip()


def read_recommended_schedule() -> dict[str, object]:
    block = next(block for block in parse_blocks(GUIDE) if block.language == "yaml")
    return yaml.safe_load(block.text)["x-shoal"]["paths"]["./media"]["backup"]


def test_dropped_table_comes_back_after_the_next_backups(tmp_path: Path) -> None:
    image = tmp_path / "postgres.tar"
    image.write_bytes(postgres_image())
    with lab(1, 0, clocks=True) as hosts:
        host = hosts.managers[0]
        hosts.load(image)
        host.docker("tag", host.docker("images", "-q", "--filter", "dangling=true").strip(), "postgres:17")
        reader = GalleryReader(hosts, GUIDE, addresses={"s3:https://s3.example.com/backups": "/var/lib/offsite"})
        midnight = (int(time.time()) // DAY + 2) * DAY

        def wait_for_backup_after(unix_time: float) -> None:
            def has_finished() -> bool:
                volumes = call_host_api(host, "/shoal/v1/cluster/volumes")
                backed_up = next(volume["BackedUp"] for volume in volumes if volume["Name"] == VOLUME)
                return bool(backed_up) and datetime.fromisoformat(backed_up).timestamp() >= unix_time

            until(has_finished, "the scheduled backup has finished", timeout=BACKUP_TIMEOUT, every=2)

        def run_backup_at(hour: float) -> None:
            host.set_clock(int(midnight + hour * HOUR - time.time()) + 1)
            wait_for_backup_after(midnight + hour * HOUR)

        reader.check_out(only="db")
        reader.run_through("shoal volume target add")
        settings = {"content": "data", "backup": read_recommended_schedule()}
        reader.write_file("compose.production.yaml", yaml.safe_dump({"x-shoal": {"paths": {"./postgres": settings}}}))
        reader.run("shoal up --wait")
        wait_for_backup_after(0)

        query(reader, "INSERT INTO photos (title, file) VALUES ('morning', 'a'), ('noon', 'b')")
        run_backup_at(1)
        query(reader, "DROP TABLE photos; CREATE TABLE later AS SELECT 'written after the mistake'")
        # `daily` alone would keep only the day's last backup. The second backup starts after the first one's retention.
        for hour in (11, 21):  # the schedule has a fixed grid, so a backup is certainly due only after 1.5 intervals
            run_backup_at(hour)

        tasks = hosts.cluster.running("gallery_db")
        started_at = query(reader, "SELECT pg_postmaster_start_time()")
        before_mistake = datetime.fromtimestamp(midnight + 2 * HOUR, UTC)
        reader.run_block("--to old", {"2026-12-31T14:00:00Z": f"{before_mistake:%Y-%m-%dT%H:%M:%SZ}"})
        reader.run_block("pg_dump")
        reader.run_block("pg_restore")

        query(reader, "INSERT INTO photos (title, file) VALUES ('next day', 'c')")
        assert query(reader, "SELECT title FROM photos ORDER BY id") == "morning\nnoon\nnext day"
        assert query(reader, "TABLE later") == "written after the mistake"
        assert query(reader, "SELECT pg_postmaster_start_time()") == started_at
        assert hosts.cluster.running("gallery_db") == tasks
