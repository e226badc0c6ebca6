"""Tests what a deploy sends for a project's paths, and which volumes and images replace them."""

import io
import os
import sqlite3
import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from common.compose.errors import ComposeError
from common.compose.project import translate_project
from common.composefile.normalize import normalize_project
from common.errors import InvalidArgument
from common.project_paths import CONFIG_FILE, DATA_PATH, FILES_IMAGE_LABEL, PATH_KIND_LABEL
from common.projectfiles import contents
from common.projectfiles.deployed import DeployedPaths
from tests.harness.path_plans import after, checkout, labels_of, load, mounts_of, plan, sent
from tests.harness.project_volume import stream_archive


def create_sqlite_database(path: Path) -> None:
    with closing(sqlite3.connect(path)) as database:
        database.execute("create table rows (id)")


def test_read_only_paths_become_images_and_writable_ones_volumes(tmp_path):
    mounts = {"web": ["./site:/site:ro", "./media:/media", "/etc/localtime:/etc/localtime:ro", "${PWD}/logs:/logs"]}
    result = plan(checkout(tmp_path, mounts, {"site/index.html": "hello"}))
    assert mounts_of(result, "web") == {
        "/site": "image",
        "/media": "path.media content",
        "/etc/localtime": "bind /etc/localtime",
        "/logs": "path.logs content",
    }
    assert sent(result) == {"site": ["content", "content/index.html"]}


def test_checkouts_with_the_same_files_deploy_the_same_project_and_upload_once(tmp_path):
    mounts = {"web": ["./nginx.conf:/nginx.conf", "./site:/site:ro", "./initdb:/initdb", "./postgres:/data"]}
    files = {"nginx.conf": "events {}", "site/index.html": "hello", "initdb/1.sql": "select 1"}
    first = plan(checkout(tmp_path / "first", mounts, files))
    second = plan(checkout(tmp_path / "second", mounts, files), after(first))
    assert second.project == first.project
    assert second.deliveries == []


def test_an_edit_changes_only_the_services_that_mount_the_file(tmp_path):
    mounts = {"web": ["./a.conf:/a:ro"], "jobs": ["./b.conf:/b:ro"]}
    first = plan(checkout(tmp_path, mounts, {"a.conf": "1", "b.conf": "1"}))
    second = plan(checkout(tmp_path, mounts, {"a.conf": "2"}), after(first))
    assert second.project["services"]["jobs"] == first.project["services"]["jobs"]
    assert second.project["services"]["web"] != first.project["services"]["web"]
    assert sent(second).keys() == {"a.conf"}


@pytest.mark.parametrize("marker", ["PG_VERSION", "17/docker/PG_VERSION", "ibdata1", "WiredTiger", "dump.rdb"])
def test_a_development_database_is_never_sent(tmp_path, marker):
    mounts = {"db": ["./db:/data"]}
    rows = f"db/{os.path.dirname(marker)}/rows.log"
    first = plan(checkout(tmp_path, mounts, {f"db/{marker}": "17", rows: "1"}))
    assert first.deliveries == []
    assert first.notes == ["./db holds a database, or is not readable, so its content is not sent"]
    assert plan(checkout(tmp_path, mounts, {rows: "2"}), after(first)).project == first.project


def test_a_redis_dump_does_not_make_source_code_a_database(tmp_path):
    mounts = {"web": [".:/app"]}
    checkout(tmp_path, mounts, {"dump.rdb": "REDIS", "app.rb": "run"})
    assert sent(plan(tmp_path)) == {".": ["content", "content/app.rb", "content/compose.yaml"]}


def test_a_mounted_sqlite_file_starts_empty_and_pins_its_service(tmp_path):
    create_sqlite_database(tmp_path / "app.db")
    result = plan(checkout(tmp_path, {"web": ["./app.db:/app.db"]}))
    assert [entry.size for entry in result.deliveries[0].listing.values()] == [0]
    assert labels_of(result, "web")[PATH_KIND_LABEL] == DATA_PATH


@pytest.mark.parametrize(
    ("content", "kind"), [("events {}", CONFIG_FILE), ("{}\n", DATA_PATH), ("\0\1binary", DATA_PATH)]
)
def test_only_text_files_with_content_count_as_config_files(tmp_path, content, kind):
    result = plan(checkout(tmp_path, {"web": ["./file:/file"]}, {"file": content}))
    assert labels_of(result, "web")[PATH_KIND_LABEL] == kind


def test_files_next_to_a_database_are_sent_without_it(tmp_path):
    mounts = {"web": ["./data:/data"]}
    checkout(tmp_path, mounts, {"data/key.pem": "key", "data/db.sqlite3-wal": "log"})
    create_sqlite_database(tmp_path / "data/db.sqlite3")
    assert sent(plan(tmp_path)) == {"data": ["content", "content/key.pem"]}
    assert plan(tmp_path).notes == ["./data is sent without its databases and unreadable directories: db.sqlite3"]

    def sent_with(policy: str) -> list[str]:
        checkout(tmp_path, mounts, extra=f"x-shoal: {{paths: {{./data: {{content: {policy}}}}}}}")
        return sent(plan(tmp_path)).get("data", [])

    assert sent_with("data") == []
    assert sent_with("files") == ["content", "content/key.pem"]
    assert "content/db.sqlite3" in sent_with("seed")


def test_a_seeded_path_is_not_read_again(tmp_path):
    mounts = {"web": ["./media:/media"]}
    setting = "x-shoal: {paths: {./media: {content: seed}}}"
    first = plan(checkout(tmp_path, mounts, {"media/a": "1"}, setting))
    assert plan(checkout(tmp_path, mounts, {"media/b": "2"}, setting), after(first)).project == first.project


@pytest.mark.parametrize("limit", ["MAX_PROJECT_PATH_FILES", "MAX_PROJECT_PATH_SIZE"])
def test_a_path_over_the_limit_needs_a_setting(tmp_path, monkeypatch, limit):
    monkeypatch.setattr(contents, limit, 2)
    mounts = {"web": ["./site:/site:ro"]}
    with pytest.raises(ComposeError, match=r"./site has more than.*content: files"):
        plan(checkout(tmp_path, mounts, {"site/a": "1", "site/b": "2", "site/c": "3"}))
    assert len(sent(plan(checkout(tmp_path, mounts, extra="x-shoal: {paths: {site: {content: files}}}")))["site"]) == 4


def test_a_checkout_without_the_files_keeps_the_deployed_ones(tmp_path):
    mounts = {"web": ["./media:/media", "./certs:/certs:ro", "./app.yml:/app.yml"]}
    first = plan(checkout(tmp_path / "first", mounts, {"media/a.png": "1", "certs/key": "k", "app.yml": "debug: no"}))
    second = plan(checkout(tmp_path / "second", mounts, {"media/2026/.gitkeep": ""}), after(first))
    assert second.project == first.project
    assert second.notes == ["./certs does not exist here, and keeps its deployed files"]


def test_changed_files_are_checked_against_an_existing_volume_even_after_down(tmp_path):
    mounts = {"web": ["./media:/media"]}
    first = plan(checkout(tmp_path, mounts, {"media/a": "1"}))
    checkout(tmp_path, mounts, {"media/b": "2"})
    for deployed in (after(first), DeployedPaths(volumes=["media"])):
        with pytest.raises(ComposeError, match=r"would overwrite ./media/b"):
            plan(tmp_path, deployed, check=lambda request: {"Conflicts": ["content/b"]})


def test_unchanged_files_are_not_checked(tmp_path):
    checkout(tmp_path, {"web": ["./media:/media", "./site:/site:ro"]}, {"media/a": "1", "site/b": "2"})
    first = plan(tmp_path, check=pytest.fail)
    assert plan(tmp_path, after(first), check=pytest.fail).project == first.project


def test_a_one_off_command_keeps_the_deployed_files_and_names_the_changes(tmp_path):
    first = plan(checkout(tmp_path, {"web": ["./site:/site"]}, {"site/a": "1"}))
    (tmp_path / "site/a").write_text("2")
    second = plan(tmp_path, after(first), check=lambda request: {"Writes": ["content/a"]}, keeps_deployed_files=True)
    assert second.project == first.project
    assert second.notes == ["using the deployed files: run `shoal up` to deploy your changes to ./site/a"]


def test_nested_paths_share_the_outermost_volume(tmp_path):
    mounts = {"app": ["./data:/data"], "jobs": ["./data/in:/in"], "web": ["./data/out:/out:ro"]}
    result = plan(checkout(tmp_path, mounts))
    assert mounts_of(result, "jobs") == {"/in": "path.data content/in"}
    assert mounts_of(result, "web") == {"/out": "path.data content/out"}


def test_adding_or_removing_an_outer_mount_keeps_the_data(tmp_path):
    inner = plan(checkout(tmp_path, {"db": ["./data/db:/db"]}))
    both = plan(checkout(tmp_path, {"db": ["./data/db:/db"], "backup": ["./data:/all"]}), after(inner))
    assert mounts_of(both, "db") == {"/db": "path.data..db content"}
    assert mounts_of(both, "backup") == {"/all": "path.data content", "/all/db": "path.data..db content"}

    narrowed = plan(checkout(tmp_path, {"db": ["./data/db:/db"]}), DeployedPaths(volumes=["data"]))
    assert mounts_of(narrowed, "db") == {"/db": "path.data content/db"}


def test_an_outer_mount_that_replaces_an_inner_one_includes_its_volume(tmp_path):
    inner = plan(checkout(tmp_path, {"db": ["./data/db:/data/db"]}))
    setting = "x-shoal: {paths: {./data/db: {copies: 1}}}"
    outer = plan(checkout(tmp_path, {"db": ["./data:/data"]}, extra=setting), after(inner))
    assert mounts_of(outer, "db") == {"/data": "path.data content", "/data/db": "path.data..db content"}
    assert outer.project["volumes"]["path.data..db"] == {"x-shoal": {"copies": 1}}


def test_a_symlink_in_place_of_an_unmounted_volume_is_not_followed(tmp_path):
    project = checkout(tmp_path / "project", {"web": ["./data:/data"]}, {"data/a": "1", "../outside/key": "secret"})
    (project / "data/db").symlink_to(tmp_path / "outside")
    assert sent(plan(project, DeployedPaths(volumes=["data/db"]))) == {"data": ["content", "content/a"]}


def test_a_volume_that_is_mounted_through_an_inner_path_accepts_settings(tmp_path):
    checkout(tmp_path, {"db": ["./data/db:/db"]}, extra="x-shoal: {paths: {./data: {copies: 1}}}")
    assert plan(tmp_path, DeployedPaths(volumes=["data"])).project["volumes"] == {
        "path.data": {"x-shoal": {"copies": 1}}
    }
    with pytest.raises(ComposeError, match=r"no service mounts the project path ./data$"):
        plan(tmp_path)


@pytest.mark.parametrize("outer", [".", "./db"])
def test_a_config_file_inside_a_volume_stays_as_it_was_first_deployed(tmp_path, outer):
    mounts = {"web": [f"{outer}:/outer"], "db": ["./db:/db", "./db/server.conf:/server.conf", "./app.conf:/app.conf"]}
    files = {"db/PG_VERSION": "17", "db/server.conf": "port = 1", "app.conf": "port = 2"}
    first = plan(checkout(tmp_path, mounts, files))
    assert plan(tmp_path, after(first)).project == first.project
    after_down = after(first)._replace(project={})
    assert plan(tmp_path, after_down).project == first.project


def test_a_writable_file_inside_a_read_only_directory_is_mounted_on_a_file(tmp_path):
    mounts = {"web": ["./conf:/conf:ro", "./conf/app.yml:/app.yml"]}
    first = plan(checkout(tmp_path, mounts, {"conf/app.yml": "debug: no"}))
    (directory,) = (delivery for delivery in first.deliveries if delivery.path == "conf")
    with tarfile.open(
        fileobj=io.BytesIO(b"".join(stream_archive(directory.location, directory.listing, directory.manifest)))
    ) as archive:
        assert archive.extractfile("content/app.yml").read() == b""

    (tmp_path / "conf/app.yml").unlink()
    assert plan(tmp_path, after(first)).project == first.project
    assert b"".join(stream_archive(directory.location, directory.listing, directory.manifest))


def test_a_mount_of_the_whole_project_leaves_out_its_data_directories(tmp_path):
    mounts = {"web": [".:/app"], "db": ["./postgres:/data"]}
    result = plan(checkout(tmp_path, mounts, {"postgres/PG_VERSION": "17", "app.py": "pass", ".git/HEAD": "main"}))
    assert sent(result) == {".": ["content", "content/app.py", "content/compose.yaml"]}
    assert mounts_of(result, "web") == {"/app": "path. content", "/app/postgres": "path.postgres content"}


def test_a_config_file_inside_a_database_directory_is_sent_by_itself(tmp_path):
    mounts = {"db": ["./db:/data", "./db/server.conf:/etc/server.conf:ro"]}
    result = plan(checkout(tmp_path, mounts, {"db/PG_VERSION": "17", "db/server.conf": "port = 1"}))
    assert mounts_of(result, "db") == {"/data": "path.db content", "/etc/server.conf": "image"}


def test_a_path_that_an_inactive_service_writes_is_a_volume(tmp_path):
    certbot = "  certbot: {image: app, profiles: [tools], volumes: ['./certs:/certs']}\n"
    result = plan(checkout(tmp_path, {"web": ["./certs:/certs:ro"]}, extra=certbot))
    assert mounts_of(result, "web") == {"/certs": "path.certs content"}


def test_a_volume_that_binds_a_project_directory_becomes_its_volume(tmp_path):
    volumes = "volumes: {data: {driver_opts: {type: none, o: bind, device: ./data}}}"
    result = plan(checkout(tmp_path, {"db": ["data:/data"]}, extra=volumes))
    assert mounts_of(result, "db") == {"/data": "path.data content"}
    assert result.project["volumes"].keys() == {"path.data"}


def test_replication_settings_reach_the_mount(tmp_path):
    result = plan(checkout(tmp_path, {"db": ["./db:/data"]}, extra="x-shoal: {paths: {./db/: {copies: 2}}}"))
    (mount,) = translate_project("shop", result.project).services["db"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
    assert mount["Source"] == "shop_path.db"
    assert mount["VolumeOptions"]["Labels"]["shoal.copies"] == "2"
    assert FILES_IMAGE_LABEL not in mount["VolumeOptions"]["Labels"]


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("./dbs: {copies: 1}", "no service mounts the project path ./dbs: did you mean"),
        ("./db: {content: all}", "unknown value 'all': use data, seed or files"),
        ("./db: {copy: 1}", "unsupported key 'copy'"),
        ("./db: {copies: many}", r"x-shoal.paths../db.copies: must be an integer"),
        ("./site: {copies: 1}", "all mounts of it are read-only"),
    ],
)
def test_invalid_settings_are_rejected(tmp_path, setting, message):
    checkout(tmp_path, {"web": ["./db:/db", "./site:/site:ro"]}, extra=f"x-shoal: {{paths: {{{setting}}}}}")
    with pytest.raises(ComposeError, match=message):
        plan(tmp_path)


def test_data_that_an_earlier_release_put_on_a_node_stays_there(tmp_path):
    mounts = {"db": ["./postgres:/data", "./app.conf:/app.conf:ro", "./certs:/certs:ro"]}
    original = checkout(tmp_path / "original", mounts)
    second = checkout(tmp_path / "second", mounts, {"app.conf": "port 1"})
    result = plan(second, DeployedPaths(normalize_project(load(original))))
    assert mounts_of(result, "db") == {
        "/data": f"bind {original}/postgres",
        "/app.conf": "image",
        "/certs": f"bind {original}/certs",
    }
    assert result.notes[0].startswith(f"./postgres stays in {original}/postgres on its node")

    after_down = plan(second, DeployedPaths(host_paths=[f"{original}/postgres"]))
    assert mounts_of(after_down, "db")["/data"] == f"bind {original}/postgres"


@pytest.mark.parametrize("directory", ["original", "second"])
def test_directories_on_a_node_are_not_confused_by_their_last_component(tmp_path, directory):
    mounts = {"app": ["./data:/data"], "cache": ["./redis/data:/data"], "disk": ["/mnt/logs:/logs"]}
    original = checkout(tmp_path / "original", mounts)
    deployed = DeployedPaths(normalize_project(load(original)))
    result = plan(checkout(tmp_path / directory, {**mounts, "new": ["./logs:/logs"]}), deployed)
    assert mounts_of(result, "app") == {"/data": f"bind {original}/data"}
    assert mounts_of(result, "cache") == {"/data": f"bind {original}/redis/data"}
    assert mounts_of(result, "new") == {"/logs": "path.logs content"}

    renamed = plan(checkout(tmp_path / directory, {"a": mounts["app"], "b": mounts["cache"]}), deployed)
    assert mounts_of(renamed, "a") == mounts_of(result, "app")
    assert mounts_of(renamed, "b") == mounts_of(result, "cache")


def test_a_read_only_mount_above_data_on_a_node_still_shows_that_data(tmp_path):
    checkout(tmp_path, {"db": ["./data/db:/db"], "backup": ["./data:/all:ro"]}, {"data/db/rows": "development"})
    result = plan(tmp_path, DeployedPaths(normalize_project(load(tmp_path))))
    assert mounts_of(result, "backup") == {"/all": f"bind {tmp_path}/data"}


def test_a_setting_never_replaces_data_on_a_node_with_an_empty_volume(tmp_path):
    mounts = {"db": ["./data:/data"]}
    seed = "x-shoal: {paths: {./data: {content: seed}}}"
    deployed = DeployedPaths(normalize_project(load(checkout(tmp_path / "node", mounts, extra=seed))))
    colleague = checkout(tmp_path / "colleague", mounts, {"data/.gitkeep": ""}, seed)
    assert mounts_of(plan(colleague, deployed), "db") == {"/data": f"bind {tmp_path}/node/data"}

    checkout(colleague, mounts, {"data/app.yml": "debug: no"}, seed.replace("seed", "files"))
    with pytest.raises(ComposeError, match=r"`content: files` needs a volume, but ./data stays in"):
        plan(colleague, deployed)


def test_only_an_explicit_seed_replaces_data_on_a_node_with_a_volume(tmp_path):
    mounts = {"db": ["./postgres:/data"]}
    deployed = DeployedPaths(normalize_project(load(checkout(tmp_path, mounts))))
    with pytest.raises(ComposeError, match=r"these options need a volume, but ./postgres stays in"):
        plan(checkout(tmp_path, mounts, extra="x-shoal: {paths: {./postgres: {copies: 2}}}"), deployed)

    seeded = checkout(
        tmp_path, mounts, {"postgres/PG_VERSION": "17"}, "x-shoal: {paths: {./postgres: {content: seed}}}"
    )
    assert mounts_of(plan(seeded, deployed), "db") == {"/data": "path.postgres content"}


def test_the_archive_keeps_modes_symlinks_and_names_that_are_not_utf8(tmp_path):
    checkout(tmp_path, {"web": ["./site:/site:ro"]}, {"site/run": "#!/bin/sh", "site/caf\udce9": "text"})
    (tmp_path / "site/run").chmod(0o4750)
    (tmp_path / "site/link").symlink_to("/etc/passwd")
    (delivery,) = plan(tmp_path).deliveries
    with tarfile.open(
        fileobj=io.BytesIO(b"".join(stream_archive(delivery.location, delivery.listing, delivery.manifest)))
    ) as archive:
        assert archive.getmember("content/run").mode == 0o750
        assert archive.getmember("content/link").linkname == "/etc/passwd"
        assert archive.extractfile("content/caf\udce9").read() == b"text"


def test_a_file_that_changes_during_the_upload_fails_it(tmp_path):
    (delivery,) = plan(checkout(tmp_path, {"web": ["./a:/a:ro"]}, {"a": "one"})).deliveries
    (tmp_path / "a").write_text("two")
    with pytest.raises(InvalidArgument, match="changed while it was being sent"):
        list(stream_archive(delivery.location, delivery.listing, delivery.manifest))


def test_a_file_inside_a_mounted_project_keeps_its_own_volume(tmp_path):
    mounts = {"app": [".:/app"], "db": ["./sql/init.sh:/init.sh", "./my.cnf:/my.cnf:ro"]}
    first = plan(checkout(tmp_path, mounts, {"sql/init.sh": "echo ready", "my.cnf": "[mysqld]"}))
    assert plan(tmp_path, after(first)).project == first.project
    assert plan(tmp_path, DeployedPaths(volumes=["."])).project == first.project

    edited = plan(checkout(tmp_path, mounts, {"app.php": "new"}), after(first))
    assert edited.project["services"]["db"] == first.project["services"]["db"]


@pytest.mark.parametrize(("path", "policy"), [("site", "files"), ("site", "seed"), ("site/page", "data")])
def test_files_that_the_registry_has_lost_are_uploaded_again(tmp_path, path, policy):
    settings = f"x-shoal: {{paths: {{./{path}: {{content: {policy}}}}}}}\n"
    first = plan(checkout(tmp_path, {"web": [f"./{path}:/site"]}, {"site/page": "hello"}, settings))
    second = plan(tmp_path, after(first)._replace(tags=[]))
    assert second.project == first.project
    assert [delivery.needs_upload for delivery in second.deliveries] == [True]
