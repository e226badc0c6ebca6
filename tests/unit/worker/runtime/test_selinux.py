"""Tests choosing and applying SELinux labels. A kernel with a real policy is covered in tests/vms."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.errors import InvalidArgument, ShoalError
from worker.runtime import selinux

CONTEXTS = """
process = "system_u:system_r:container_t:s0"
# file = "of:no:use"
file = "system_u:object_r:container_file_t:s0"
"""


@pytest.fixture
def policy(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Path]:
    monkeypatch.setattr(selinux, "_POLICY_DIR", tmp_path)
    (tmp_path / "config").write_text("SELINUX=enforcing\nSELINUXTYPE=mine\n")
    contexts = tmp_path / "mine/contexts/lxc_contexts"
    contexts.parent.mkdir(parents=True)
    contexts.write_text(CONTEXTS)
    selinux._container_contexts.cache_clear()
    yield contexts
    selinux._container_contexts.cache_clear()


def test_each_container_gets_unique_mcs_categories(policy: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    draws = iter([[7, 3], [7, 3], [9, 3]])
    monkeypatch.setattr(selinux.random, "sample", lambda *_: next(draws))
    first = selinux.allocate_selinux_labels({}, ())
    assert first == ("system_u:system_r:container_t:s0:c3,c7", "system_u:object_r:container_file_t:s0:c3,c7")
    assert (
        selinux.selinux_level(selinux.allocate_selinux_labels({}, {selinux.selinux_level(first.files)}).process)
        == "s0:c3,c9"
    )


def test_label_options_override_the_policy_defaults(policy: Path) -> None:
    options = {"user": "u", "type": "web_t", "level": "s0:c1,c2", "filetype": "web_file_t"}
    assert selinux.allocate_selinux_labels(options, ()) == (
        "u:system_r:web_t:s0:c1,c2",
        "u:object_r:web_file_t:s0:c1,c2",
    )
    assert selinux.allocate_selinux_labels({"disable": "", "level": "s0"}, ()) == (
        "",
        "system_u:object_r:container_file_t:s0",
    )


def test_a_policy_without_levels(policy: Path) -> None:
    policy.write_text('process = "u:r:container_t"\nfile = "u:object_r:container_file_t"')
    assert selinux.allocate_selinux_labels({}, ()) == ("u:r:container_t", "u:object_r:container_file_t")


def test_policy_without_container_contexts_is_an_error(policy: Path) -> None:
    policy.unlink()
    with pytest.raises(ShoalError, match="install container-selinux"):
        selinux.allocate_selinux_labels({}, ())


def test_relabel_is_recursive(tmp_path: Path) -> None:
    """The kernel accepts the xattr even without a policy. Symlinks are not followed."""
    outside = tmp_path / "outside"
    outside.touch()
    inside = tmp_path / "shared/deep"
    inside.mkdir(parents=True)
    (inside / "link").symlink_to(outside)
    selinux.selinux_relabel(str(tmp_path / "shared"), "u:object_r:box_t:s0:c1,c2", shared=False)
    assert os.getxattr(inside, "security.selinux") == b"u:object_r:box_t:s0:c1,c2\0"
    assert "security.selinux" not in os.listxattr(outside)
    selinux.selinux_relabel(str(tmp_path / "shared"), "u:object_r:box_t:s0:c1,c2", shared=True)
    assert os.getxattr(inside, "security.selinux") == b"u:object_r:box_t:s0\0"


def test_layers_get_the_read_only_file_label(policy: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with policy.open("a") as contexts:
        contexts.write('ro_file = "u:object_r:image_t:s0"\n')
    monkeypatch.setattr(selinux, "is_selinux_supported", lambda: True)
    image = tmp_path / "image"
    image.touch()
    selinux.selinux_label_layer_image(image)
    assert os.getxattr(image, "security.selinux") == b"u:object_r:image_t:s0\0"


@pytest.mark.parametrize("path", ["/", "/etc", "/usr/", "/var/lib/../lib"])
def test_relabeling_system_directories_is_rejected(path: str) -> None:
    with pytest.raises(InvalidArgument, match="not allowed"):
        selinux.selinux_relabel(path, "u:object_r:box_t:s0", shared=True)
