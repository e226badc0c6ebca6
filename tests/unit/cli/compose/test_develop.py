"""Tests `develop.watch`: which files are watched, how changes are detected, and what each container needs synced."""

import errno
import io
import os
import shutil
import tarfile
from pathlib import Path

import pytest

from cli.api.errors import ApiError, CliError
from cli.compose.find import ComposeProject
from cli.develop import tree as tree_module
from cli.develop import watcher as notices_module
from cli.develop.changes import NEVER_SYNCED, FileChangeLog
from cli.develop.image_pruner import ImagePruner
from cli.develop.rules import FileWatchRule, IgnorePatterns, WatchedFileFilter, load_watch_rules
from cli.develop.syncer import _outermost_paths, _pack_files, _split_uploads_and_removals
from cli.develop.targets import TaskLocation, find_file_sync_targets
from cli.develop.tree import TooManyWatchedFiles, WatchedFileTree
from cli.develop.watcher import DirectoryWatcher
from common.composefile.load import load_compose
from common.fs import inotify


def write_files(directory: Path, *names: str, text: str = "") -> None:
    for name in names:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def rules(directory: Path, services: str) -> list[FileWatchRule]:
    (directory / "compose.yaml").write_text(f"services: {{{services}}}")
    return load_watch_rules(ComposeProject("shop", load_compose([str(directory / "compose.yaml")], {})))


def test_ignore_rules_select_watched_files(tmp_path: Path) -> None:
    ignored = "node_modules\n*.log\n!kept.log\nbuilt\n!built/site"
    write_files(tmp_path, "Dockerfile", "a/b", "src/x.py")
    write_files(tmp_path, ".dockerignore", text=ignored)
    build = "build: ., develop: {watch: [{action: sync, target: /x, path: ., ignore: [a/]}]}"
    [rule] = rules(tmp_path, f"web: {{{build}}}")
    names = {
        "src/x.py": True, "a/b": False, "b/a": True, "x.log": False, "kept.log": True, "node_modules/y/z": False, "built/x": False,
        "built/site/x": True, ".git/HEAD": False, "sub/.git": False, "x.py~": False, ".x.py.swp": False, "4913": False, ".env": True,
        "Dockerfile": False, "compose.yaml": False, "src/compose.yaml": True, ".dockerignore": False,
    }  # fmt: skip
    assert {name: rule.files.is_watched(f"{rule.root}/{name}") for name in names if ".git/" not in name} == {
        name: is_watched for name, is_watched in names.items() if ".git/" not in name
    }
    assert not rule.files.should_scan(f"{rule.root}/node_modules", is_dir=True)
    assert not rule.files.should_scan(f"{rule.root}/.git", is_dir=True)
    assert rule.files.should_scan(f"{rule.root}/built", is_dir=True)


def test_secrets_and_compose_files_are_not_synced_unless_named(tmp_path: Path) -> None:
    write_files(tmp_path, "keys/db", "keys/other")
    write_files(tmp_path, "base.yaml", text="services: {base: {image: x}}")
    text = """
        secrets: {db: {file: ./keys/db}}
        services:
          web:
            extends: {file: base.yaml, service: base}
            develop: {watch: [{action: sync, target: /x, path: .}, {action: sync, target: /y, path: keys/db}]}
    """
    write_files(tmp_path, "test.yaml", text=text)
    rule, named = load_watch_rules(ComposeProject("shop", load_compose([str(tmp_path / "test.yaml")], {})))
    assert named.files.is_watched(named.root), "an explicitly named file must be watched"
    names = ("keys/db", "keys/other", "base.yaml", "test.yaml")
    assert [name for name in names if rule.files.is_watched(f"{rule.root}/{name}")] == ["keys/other"]


def test_dockerfile_specific_ignore_file_takes_precedence(tmp_path: Path) -> None:
    write_files(tmp_path, "ci/Web", "src/x")
    write_files(tmp_path, ".dockerignore", text="src")
    write_files(tmp_path, "ci/Web.dockerignore", text="other")
    build = "build: {context: ., dockerfile: ci/Web}, develop: {watch: [{action: rebuild, path: src, include: '*.go'}]}"
    [rule] = rules(tmp_path, f"web: {{{build}}}")
    assert rule.files.is_watched(f"{rule.root}/x.go")
    assert not rule.files.is_watched(f"{rule.root}/x.py")
    assert not rule.files.is_watched(f"{rule.root}/sub/x.go"), (
        "as in .dockerignore, * must not match across directories"
    )


@pytest.mark.parametrize(
    ("service", "message"),
    [
        (
            "develop: {watch: [{action: rebuild, path: a}]}",
            r"line 1: .*watch\[0\].action: rebuild requires the service to have a build section",
        ),
        ("develop: {watch: [{action: sync, path: a}]}", "sync requires a target path"),
        ("develop: {watch: [{action: sync+exec, path: a, target: /a}]}", r"requires exec\.command"),
        ("develop: {watch: [{action: copy, path: a}]}", "unknown action 'copy'"),
        ("develop: {watch: [{action: restart}]}", "path is required"),
        ("develop: {watch: [{action: restart, path: a, to: b}]}", "unsupported key 'to'"),
        ("develop: {watch: [{action: restart, path: a, ignore: ['!']}]}", "'!' without a pattern"),
        ("command: x", "no service has a develop.watch section"),
    ],
)
def test_invalid_watch_rules_are_rejected(tmp_path: Path, service: str, message: str) -> None:
    with pytest.raises(CliError, match=message):
        rules(tmp_path, f"web: {{image: x, {service}}}")


def test_bind_mounted_directory_is_not_synced(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    watch = "[{action: sync, path: src/a, target: /a}, {action: restart, path: src/a}]"
    [rule] = rules(tmp_path, f"web: {{image: x, volumes: ['./src:/src'], develop: {{watch: {watch}}}}}")
    assert rule.action == "restart"
    assert "src/a is already bind-mounted into the container" in capsys.readouterr().err


class WatchedTree:
    """Wraps a watched tree, with paths relative to its root."""

    def __init__(self, top: Path, files: WatchedFileFilter = WatchedFileFilter()) -> None:  # noqa: B008
        self.root, self.watched = top, list[str]()
        self.tree = WatchedFileTree(str(top), files, self.watched.append)
        self.tree.scan_changes()

    def scan(self, *directories: str) -> set[str]:
        changed = self.tree.scan_changes([os.path.normpath(self.root / directory) for directory in directories] or None)
        return {os.path.relpath(path, self.root) for path in changed}


def test_scan_reports_changes_since_previous_scan(tmp_path: Path) -> None:
    write_files(tmp_path, "a/x", "a/y", "b/z", "b/c/d")
    scanner = WatchedTree(tmp_path)
    assert scanner.scan() == set()
    (tmp_path / "new").write_text("1")
    (tmp_path / "new").rename(tmp_path / "a/x")  # an editor's atomic save
    write_files(tmp_path, "b/e/f/g")
    (tmp_path / "b/link").symlink_to("/etc")
    assert scanner.scan("a", "b") == {"a/x", "b/e", "b/e/f", "b/e/f/g", "b/link"}
    assert str(tmp_path / "b/e/f") in scanner.watched
    (tmp_path / "b").rename(tmp_path / "moved")
    assert scanner.scan(".") >= {"b", "b/z", "b/c/d", "b/e/f/g", "moved", "moved/e/f/g"}
    shutil.rmtree(tmp_path / "a")
    write_files(tmp_path, "a/x")  # recreated, as by a git checkout
    assert scanner.scan(".", "a") >= {"a/x", "a/y"}, (
        "inotify reports both directories, and the new one may reuse the old inode number"
    )
    shutil.rmtree(tmp_path / "moved")
    write_files(tmp_path, "moved")
    assert scanner.scan(".") >= {"moved", "moved/c/d"}
    assert {os.path.relpath(path, tmp_path) for path in scanner.tree.all_paths()} == {"a/x", "moved"}


def test_watched_directory_can_be_deleted_and_recreated(tmp_path: Path) -> None:
    root = tmp_path / "src"
    scanner = WatchedTree(root)
    assert scanner.scan() == set()
    write_files(root, "x/y")
    assert scanner.scan() == {"x", "x/y"}
    shutil.rmtree(root)
    assert scanner.scan("x") == {"x", "x/y"}, "the root directory itself must stay in the container"
    write_files(root, "z")
    assert scanner.scan("x") == {"z"}


def test_single_file_is_watched_through_its_parent(tmp_path: Path) -> None:
    write_files(tmp_path, "conf", "other")
    scanner = WatchedTree(tmp_path / "conf")
    assert scanner.watched == [str(tmp_path)]
    write_files(tmp_path, "other", text="x")
    assert scanner.scan("..") == set()
    write_files(tmp_path, "conf", text="x")
    assert scanner.scan("..") == {"."}
    (tmp_path / "conf").unlink()
    assert scanner.scan("..") == {"."}


def test_scan_fails_above_the_file_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tree_module, "MAX_WATCHED_FILES", 3)
    write_files(tmp_path, "a", "b", "left/c", "left/d")
    files = WatchedFileFilter([IgnorePatterns(str(tmp_path), "left")])
    scanner = WatchedTree(tmp_path, files)
    write_files(tmp_path, "c", "d")
    with pytest.raises(TooManyWatchedFiles):
        scanner.scan()


def test_inotify_reports_changed_directories(tmp_path: Path) -> None:
    write_files(tmp_path, "a/x", "b/y")
    watcher = DirectoryWatcher(pytest.fail)
    for name in ("a", "b", "gone"):
        watcher.watch(str(tmp_path / name))
    assert watcher.wait_for_changed_dirs(0) == set()
    write_files(tmp_path, "a/x", text="1")
    assert watcher.wait_for_changed_dirs(5) == {str(tmp_path / "a")}
    (tmp_path / "b").rename(tmp_path / "c")
    watcher.watch(str(tmp_path / "c"))
    (tmp_path / "c/y").chmod(0o700)
    assert watcher.wait_for_changed_dirs(5) == {str(tmp_path / "c")}
    watcher.close()


@pytest.mark.parametrize(("code", "warning_count"), [(errno.ENOSPC, 1), (errno.ENOSYS, 0)])
def test_watcher_falls_back_to_polling_without_inotify(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int, warning_count: int
) -> None:
    def fails(*_: object) -> int:
        raise OSError(code, "no")

    sleeps, warnings = list[float](), list[str]()
    monkeypatch.setattr(notices_module.time, "sleep", sleeps.append)
    monkeypatch.setattr(inotify, "add_inotify_watch" if warning_count else "open_inotify", fails)
    watcher = DirectoryWatcher(warnings.append)
    watcher.watch(str(tmp_path))
    watcher.watch(str(tmp_path))
    assert watcher.wait_for_changed_dirs(1) is None
    watcher.scan_duration = 0.5
    assert watcher.wait_for_changed_dirs(1) is None
    assert sleeps == [1, 10]
    assert len(warnings) == warning_count


def test_pending_syncs_restarts_and_execs_are_tracked_per_container(tmp_path: Path) -> None:
    write_files(tmp_path, "Dockerfile")
    entries = (
        "{action: sync, path: src, target: /src/}",
        "{action: sync+restart, path: conf, target: /etc/}",
        "{action: restart, path: again}",
        "{action: sync+exec, path: hooks, target: /hooks, exec: {command: reload now}}",
        "{action: sync, path: /far, target: /far}",
        "{action: sync+restart, path: begin, target: /begin, initial_sync: true}",
    )
    write_files(tmp_path, "conf", "again")
    watch_rules = rules(tmp_path, f"web: {{build: ., develop: {{watch: [{', '.join(entries)}]}}}}")
    changes, root = FileChangeLog(watch_rules), str(tmp_path)
    changes.add_initial_files(5, [f"{root}/begin/a"])
    first = changes.pending_since(NEVER_SYNCED, changes.last_sequence)
    assert (first.files, first.restart) == ({"begin/a": f"{root}/begin/a"}, False)
    changes.record_changes(0, [f"{root}/src/x/y", f"{root}/src/z"])
    changes.record_changes(1, [f"{root}/conf"])
    changes.record_changes(4, ["/far/x"])
    assert changes.pending_since(1, 1).files == {"etc/conf": f"{root}/conf", "far/x": "/far/x"}
    assert changes.pending_since(1, 1).restart
    assert not changes.pending_since(2, 2).restart
    changes.record_changes(2, [f"{root}/again"])
    assert changes.pending_since(3, 3).restart
    assert not changes.pending_since(3, 4).restart, "the container's process started after the change"
    changes.record_changes(3, [f"{root}/hooks/a", f"{root}/hooks/b"])
    assert [command["Command"] for command in changes.pending_since(4, 4).commands] == [["reload", "now"]]
    built_sequence = changes.last_sequence
    changes.record_changes(0, [f"{root}/src/z"])
    changes.drop_changes_built_into_image(built_sequence)
    new = changes.pending_since(NEVER_SYNCED, changes.last_sequence)
    assert {*new.files} == {"begin/a", "far/x", "src/z"}, "the other files are in the image"
    assert not new.restart


def test_sync_archive_skips_deleted_files(tmp_path: Path) -> None:
    write_files(tmp_path, "a/x", text="1")
    (tmp_path / "link").symlink_to("nowhere")
    files = {
        "t/a": tmp_path / "a",
        "t/a/x": tmp_path / "a/x",
        "t/gone": tmp_path / "gone",
        "t/link": tmp_path / "link",
    }
    data = b"".join(_pack_files({name: str(path) for name, path in files.items()}))
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        assert {member.name: member.type for member in archive} == {
            "t/a": tarfile.DIRTYPE, "t/a/x": tarfile.REGTYPE, "t/link": tarfile.SYMTYPE,
        }  # fmt: skip
    assert [*_outermost_paths(["a/b", "a-c/d", "a", "a/b/c", "a-c/e"])] == ["a", "a-c/d", "a-c/e"]


def test_symlink_that_replaces_a_directory_is_not_followed(tmp_path: Path) -> None:
    write_files(tmp_path, "far/x", "far/new", "site/src/old/y", "site/src/kept/z")
    root, outside, old = tmp_path / "site/src", tmp_path / "far", tmp_path / "site/src/old"
    tree = WatchedFileTree(str(root), WatchedFileFilter(), lambda directory: None)
    tree.scan_changes()
    shutil.rmtree(old)
    write_files(tmp_path, "far/y", "far/z")
    old.symlink_to(outside)
    assert {*tree.scan_changes([str(old), str(root)])} == {str(old), f"{old}/y"}
    (root / "kept/z").unlink()
    files = {f"app/{name}": f"{root}/{name}" for name in ("old", "old/y", "old/x", "kept/z")}
    assert _split_uploads_and_removals(files, {str(root)}) == ({"app/old": str(old)}, ["app/kept/z"])
    del files["app/old"]  # as if the symlink itself were not synced
    assert _split_uploads_and_removals(files, {str(root)}) == ({}, ["app/kept/z", "app/old/x", "app/old/y"])
    root.rename(outside / "src")
    root.symlink_to(outside / "src")
    write_files(outside, "src/kept/z")
    assert _split_uploads_and_removals({"app/kept/z": f"{root}/kept/z"}, {str(root)})[0], (
        "the watched directory itself may be a symlink"
    )


class FakeImageClient:
    """Fakes the image API of a daemon on which some images are in use."""

    def __init__(self) -> None:
        self.ids = {"web:latest": "sha256:1"}
        self.in_use = {"sha256:1"}
        self.removed = list[str]()

    def get(self, path: str) -> dict[str, str]:
        return {"Id": self.ids[path.split("/")[2]]}

    def delete(self, path: str) -> None:
        name = path.split("/")[2]
        if name in self.in_use:
            raise ApiError(409, "in use")
        self.removed.append(name)


def test_replaced_images_are_removed_once_unused() -> None:
    client = FakeImageClient()
    pruner = ImagePruner(client)  # type: ignore[arg-type]
    for id in ("sha256:1", "sha256:2", "sha256:2", "sha256:3"):
        client.ids["web:latest"] = id
        pruner.record_build({"web": ("web:latest", "")})
        pruner.prune()
    assert client.removed == ["sha256:2"], "the first image is still in use"
    client.in_use.clear()
    client.ids["web:4"] = "sha256:4"
    pruner.record_build({"web": ("web:4", "")})
    pruner.prune()
    assert sorted(client.removed) == ["sha256:1", "sha256:2", "web:latest"]


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        (["complete", "running"], ["running"]),
        (["running", "ready"], ["running", "ready"]),
        (["running", "new"], ["running"]),
        (["failed", "new"], []),
        (["failed", "ready"], ["ready"]),
        (["complete", "failed"], ["failed"]),
        (["failed", "shutdown"], []),
        (["complete"], ["complete"]),
    ],
)
def test_sync_targets_are_selected_by_task_state(states: list[str], expected: list[str]) -> None:
    tasks = [
        {
            "ID": str(number),
            "Name": f"shop_web.1.{number}",
            "ServiceID": "s",
            "NodeID": "n",
            "CreatedAt": str(number),
            "DesiredState": "running" if state in ("new", "ready", "running") else "shutdown",
            "Status": {"State": state, "ContainerStatus": {"ContainerID": "" if state == "new" else f"c{number}"}},
        }
        for number, state in enumerate(states)
    ]
    targets = [*find_file_sync_targets("shop", reversed(tasks))]
    assert [target.state for target in targets] == expected
    assert {target.location for target in targets} <= {TaskLocation("web", "1", "n")}


def test_former_name_of_initial_sync_applies(tmp_path: Path) -> None:
    entry = "{action: sync, path: src, target: /src, x-initialSync: true}"
    (rule,) = rules(tmp_path, f"web: {{image: app, develop: {{watch: [{entry}]}}}}")
    assert rule.trigger.initial_sync
