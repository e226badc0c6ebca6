"""Tests that a renamed project path never starts empty unasked, and that the settings in the error work."""

import re
from pathlib import Path

import pytest

from common.compose.errors import ComposeError
from common.compose.project import translate_project
from common.composefile.normalize import normalize_project
from common.projectfiles.deployed import DeployedPaths, data_mounts
from common.projectfiles.usage import DELIVERED, TRACKED, UNKNOWN, WRITTEN
from tests.harness.path_plans import after, checkout, load, mounts_of, plan

DATABASE = {"db": ["./postgres:/data"]}
MOVE = "x-shoal: {paths: {./pg: {moved_from: ./postgres}}}"


def suggested_settings(directory: Path, deployed: DeployedPaths) -> list[str]:
    with pytest.raises(ComposeError, match="would start without the data of") as refusal:
        plan(directory, deployed)
    return re.findall(r"`(x-shoal: .*?)`", str(refusal.value))


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize(
    ("before", "renamed"),
    [
        (["./postgres:/data"], ["./data/postgres:/data/"]),
        (["./postgres:/data"], ["./a, b:/data"]),
        (["./postgres:/data"], ["./postgres/17:/data"]),
        (["./postgres:/data"], ["~/postgres:/data"]),
        (["./postgres:/data/pg"], ["./all:/data"]),
        (["./postgres:/data", "./all:/all"], ["./all/postgres:/data", "./all:/all"]),
        (["./a:/a", "./a/db:/data"], ["./b:/a", "./b/db:/data"]),
        ([".:/app", "./postgres:/data"], ["..:/app", "../postgres:/data"]),
    ],
)
def test_both_settings_in_the_refusal_work(tmp_path, before, renamed, is_down):
    directory = tmp_path / "project"
    first = plan(checkout(directory, {"db": before}))
    deployed = after(first)
    if is_down:
        deployed = DeployedPaths(volumes=deployed.volumes, former_mounts=[*data_mounts(first.project)])
    keep, start_empty = suggested_settings(checkout(directory, {"db": renamed}), deployed)

    moved = plan(checkout(directory, {"db": renamed}, extra=keep), deployed)
    assert set(data_mounts(first.project)) <= set(data_mounts(moved.project))
    assert plan(directory, after(moved)).project == moved.project
    assert suggested_settings(checkout(directory, {"db": renamed}), after(moved))

    emptied = plan(checkout(directory, {"db": renamed}, extra=start_empty), deployed)
    assert not set(data_mounts(first.project)) <= set(data_mounts(emptied.project))
    assert mounts_of(plan(checkout(directory, {"db": renamed}), after(emptied)), "db") == mounts_of(emptied, "db")


@pytest.mark.parametrize("usage", [UNKNOWN, WRITTEN, DELIVERED])
def test_only_volumes_that_may_hold_data_stop_a_rename(tmp_path, usage):
    deployed = after(plan(checkout(tmp_path, {"db": ["./conf:/conf", "./postgres:/data"]})))
    usages = {"shop_path.conf": TRACKED, "shop_path.postgres": usage}
    checkout(tmp_path, {"db": ["./etc:/conf", "./pg:/data"]})
    with pytest.raises(ComposeError, match=re.escape(MOVE)):
        plan(tmp_path, deployed, check=lambda request: {"Usage": usages[request["Volume"]]})


@pytest.mark.parametrize("mounts", [[], ["./logs:/logs"], [".:/app"], [".:/app:ro", "./postgres:/data"]])
@pytest.mark.parametrize("setting", ["moved_from: ./postgres", "replaces: ./a", "moved_from: ./postgres, copies: 1"])
def test_an_unused_move_is_a_note(tmp_path, mounts, setting):
    first = plan(checkout(tmp_path, {"db": mounts}))
    second = plan(
        checkout(tmp_path, {"db": mounts}, extra=f"x-shoal: {{paths: {{./pg: {{{setting}}}}}}}"), after(first)
    )
    assert second.notes == ["x-shoal.paths../pg is unused: no service mounts that path"]


def test_a_move_does_not_change_the_service(tmp_path):
    first = plan(checkout(tmp_path, DATABASE))
    moved = plan(checkout(tmp_path, {"db": ["./pg:/data"]}, extra=MOVE), after(first))
    assert translate_project("shop", moved.project).services == translate_project("shop", first.project).services


def test_files_of_a_moved_path_are_checked_against_its_volume(tmp_path):
    first = plan(checkout(tmp_path, DATABASE))
    checkout(tmp_path, {"db": ["./pg:/data"]}, {"pg/server.conf": "port 1"}, MOVE)
    responses = {"shop_path.postgres": {"Conflicts": ["content/server.conf"]}}
    with pytest.raises(ComposeError, match=r"would overwrite ./pg/server.conf"):
        plan(tmp_path, after(first), check=lambda request: responses[request["Volume"]])


def test_a_move_has_no_effect_on_a_new_cluster(tmp_path):
    first = plan(checkout(tmp_path, {"db": ["./pg:/data"]}, extra=MOVE))
    assert mounts_of(plan(tmp_path, after(first)), "db") == {"/data": "path.pg content"}


@pytest.mark.parametrize("setting", ["moved_from: ./typo", "replaces: ./typo", "content: seed", "content: data"])
def test_other_settings_and_a_new_service_name_do_not_hide_a_rename(tmp_path, setting):
    deployed = after(plan(checkout(tmp_path, DATABASE)))
    checkout(tmp_path, {"database": ["./pg:/data"]}, extra=f"x-shoal: {{paths: {{./pg: {{{setting}}}}}}}")
    assert suggested_settings(tmp_path, deployed)[0] == MOVE


@pytest.mark.parametrize(
    "mounts",
    [{"db": []}, {"db": ["./earlier:/data"]}, {"db": ["./logs:/logs"]}, {**DATABASE, "cache": ["./redis:/data"]}],
)
def test_changes_that_put_no_empty_path_in_place_of_data_are_accepted(tmp_path, mounts):
    deployed = after(plan(checkout(tmp_path, DATABASE)))._replace(volumes=["postgres", "earlier"])
    assert plan(checkout(tmp_path, mounts), deployed).notes == []


def test_an_unchanged_config_file_can_be_renamed(tmp_path):
    first = plan(checkout(tmp_path, {"web": ["./a.conf:/conf"]}, {"a.conf": "port 1", "b.conf": "port 1"}))
    second = plan(checkout(tmp_path, {"web": ["./b.conf:/conf"]}), after(first))
    assert mounts_of(second, "web") == {"/conf": "path.b.conf content"}


def test_no_move_is_offered_for_a_part_of_a_volume(tmp_path):
    deployed = after(plan(checkout(tmp_path, {"db": ["./all:/all", "./all/a:/data"]})))
    mounts = {"db": ["./all:/all", "./all/b:/data"]}
    (start_empty,) = suggested_settings(checkout(tmp_path, mounts), deployed)
    emptied = plan(checkout(tmp_path, mounts, extra=start_empty), deployed)
    assert mounts_of(emptied, "db")["/data"] == "path.all content/b"


def test_a_renamed_path_whose_data_is_in_a_directory_on_a_node_is_refused(tmp_path):
    project = normalize_project(load(checkout(tmp_path, DATABASE)))
    deployed = DeployedPaths(project, host_paths=[f"{tmp_path}/postgres"])
    mounts = {"db": ["./pg:/data"]}
    (start_empty,) = suggested_settings(checkout(tmp_path, mounts), deployed)
    emptied = plan(checkout(tmp_path, mounts, extra=start_empty), deployed)
    assert mounts_of(emptied, "db") == {"/data": "path.pg content"}


@pytest.mark.parametrize(
    ("other", "settings", "message"),
    [
        ("./postgres", "./pg: {moved_from: postgres}", "a service still mounts ./postgres"),
        ("./b", "./pg: {moved_from: postgres}, ./b: {moved_from: postgres}", "has already moved to ./pg"),
        ("./logs", "./logs: {moved_from: postgres}", "./logs already has a volume of its own"),
        ("./b", "./pg: {moved_from: [a]}", "moved_from: must be"),
        ("./b", "./pg: {move_from: a}", "did you mean.*moved_from"),
    ],
)
def test_invalid_moves_are_rejected(tmp_path, other, settings, message):
    checkout(tmp_path, {"db": ["./pg:/data", f"{other}:/other"]}, extra=f"x-shoal: {{paths: {{{settings}}}}}")
    with pytest.raises(ComposeError, match=message):
        plan(tmp_path, DeployedPaths(volumes=["postgres", "logs"]))


def test_the_first_deploy_of_a_path_outside_the_project_says_what_is_not_shared(tmp_path):
    directory = checkout(tmp_path / "project", {"web": ["..:/www", "./logs:/logs"]})
    first = plan(directory)
    assert "other stacks that mount this directory do not see its data" in first.notes[0]
    repeated = plan(directory, after(first))
    assert (repeated.notes, repeated.reported_notes) == ([], first.notes)


def test_a_path_outside_the_project_is_noted_by_the_deploy_that_adds_it(tmp_path):
    first = plan(checkout(tmp_path / "project", {"web": ["./logs:/logs"]}))
    assert first.notes == []
    (note,) = plan(checkout(tmp_path / "project", {"web": ["./logs:/logs", "../data:/data"]}), after(first)).notes
    assert note.startswith("../data is in a volume that belongs to stack")


def mounted_roots(planned):
    return {mount.target: mount.root for mount in data_mounts(planned.project) if mount.service == "web"}


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("later_mount", ["./logs:/logs", "./cache:/cache"])
def test_parent_mount_keeps_the_volumes_of_its_first_deploy(tmp_path, is_down, later_mount):
    first = plan(checkout(tmp_path / "project", {"web": ["..:/www"], "proxy": ["./logs:/logs"]}))
    assert mounted_roots(first) == {"/www": "..", "/www/project/logs": "logs"}

    deployed = after(first)
    if is_down:
        deployed = DeployedPaths(volumes=deployed.volumes, former_mounts=[*data_mounts(first.project)])
    clone = checkout(tmp_path / "clone", {"web": ["..:/www"], "proxy": [later_mount]})
    assert mounted_roots(plan(clone, deployed)) == mounted_roots(first)


def test_new_volume_does_not_hide_data_in_a_deployed_parent_mount(tmp_path):
    first = plan(checkout(tmp_path / "project", {"web": ["..:/www"]}))
    directory = checkout(tmp_path / "project", {"web": ["..:/www"], "proxy": ["./logs:/logs"]})
    assert mounted_roots(plan(directory, after(first))) == {"/www": ".."}


def test_replaces_applies_to_a_path_that_is_mounted_further_up(tmp_path):
    deployed = after(plan(checkout(tmp_path, {"db": ["./postgres:/lib/data"]})))
    checkout(tmp_path, {"db": ["./pg:/lib"]}, extra="x-shoal: {paths: {./pg: {replaces: ./postgres}}}")
    assert mounts_of(plan(tmp_path, deployed), "db") == {"/lib": "path.pg content"}


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize(
    "mounts",
    [
        {"db": ["./b:/lib/data"]},
        {"db": ["./b:/lib/18/data", "./c:/lib/wal"]},
        {"db": ["./a/other:/lib/data"]},
        {"db": ["/lib", "./b:/lib/data"]},
        {"db": ["./a:/old", "./b:/lib/data"]},
        {"database": ["./b:/lib/data"]},
    ],
)
def test_a_new_path_that_is_mounted_further_down_is_refused(tmp_path, mounts, is_down):
    first = plan(checkout(tmp_path, {"db": ["./a:/lib"]}))
    deployed = after(first)
    if is_down:
        deployed = DeployedPaths(volumes=deployed.volumes, former_mounts=[*data_mounts(first.project)])

    (start_empty,) = suggested_settings(checkout(tmp_path, mounts), deployed)
    assert "{replaces: ./a}" in start_empty
    emptied = plan(checkout(tmp_path, mounts, extra=start_empty), deployed)
    plan(checkout(tmp_path, mounts), after(emptied))


def test_a_new_path_below_the_target_of_a_directory_on_a_node_is_refused(tmp_path):
    project = normalize_project(load(checkout(tmp_path, {"db": ["/srv/db:/lib"]})))
    deployed = DeployedPaths(project, host_paths=["/srv/db"])
    plan(checkout(tmp_path, {"db": ["/srv/db:/lib", "./b:/lib/data"]}), deployed)

    mounts = {"db": ["./b:/lib/data"]}
    (start_empty,) = suggested_settings(checkout(tmp_path, mounts), deployed)
    plan(checkout(tmp_path, mounts, extra=start_empty), deployed)


def test_a_new_service_name_does_not_hide_a_path_that_is_mounted_further_up(tmp_path):
    deployed = after(plan(checkout(tmp_path, {"db": ["./a:/lib/data"]})))
    assert suggested_settings(checkout(tmp_path, {"database": ["./b:/lib"]}), deployed)


@pytest.mark.parametrize(
    "mounts",
    [
        ["./a/data:/lib/data"],
        ["./earlier:/lib/data"],
        ["./a:/lib", "./cache:/lib/cache"],
        ["./a:/lib:ro", "./cache:/lib/cache"],
        ["./b:/library"],
    ],
)
def test_mounts_further_down_that_replace_no_data_are_accepted(tmp_path, mounts):
    deployed = after(plan(checkout(tmp_path, {"db": ["./a:/lib"]})))._replace(volumes=["a", "earlier"])
    plan(checkout(tmp_path, {"db": mounts}), deployed)


def test_only_the_innermost_former_mount_is_replaced(tmp_path):
    deployed = after(plan(checkout(tmp_path, {"db": ["./a:/lib", "./b:/lib/data"]})))
    settings = suggested_settings(checkout(tmp_path, {"db": ["./c:/lib/data"]}), deployed)
    assert settings[-1] == "x-shoal: {paths: {./c: {replaces: ./b}}}"


def test_refusal_does_not_guess_which_renamed_service_had_which_path(tmp_path):
    first = plan(checkout(tmp_path, {"db": ["./a:/data"], "cache": ["./b:/data"]}))
    renamed = {"postgres": ["./a2:/data"], "redis": ["./b2:/data"]}
    keep, _ = suggested_settings(checkout(tmp_path, renamed), after(first))
    assert keep == "x-shoal: {paths: {NEW_PATH: {moved_from: OLD_PATH}}}"

    moves = "x-shoal: {paths: {./a2: {moved_from: ./a}, ./b2: {moved_from: ./b}}}"
    moved = plan(checkout(tmp_path, renamed, extra=moves), after(first))
    assert {(mount.service, mount.root) for mount in data_mounts(moved.project)} == {("postgres", "a"), ("redis", "b")}
