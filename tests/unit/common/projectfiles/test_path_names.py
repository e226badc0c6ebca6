"""Tests the names of the volumes that hold project paths."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common.ids import check_name
from common.project_paths import path_below, path_of_volume, project_volume_name, stack_of_project_volume

COMPONENTS = st.text("ab.-_ é2e", min_size=1, max_size=6).filter(lambda name: name != ".")


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("postgres", "shop_path.postgres"),
        ("data/pg-17", "shop_path.data..pg-17"),
        ("nginx.conf", "shop_path.nginx.conf"),
        ("conf/.env", "shop_path.conf...env"),
        ("my files", "shop_path.my--20files"),
        (".", "shop_path."),
    ],
)
def test_volume_names_are_readable_and_stable(path, name):
    assert project_volume_name("shop", path) == name
    assert path_of_volume("shop", name) == path
    assert stack_of_project_volume(name) == "shop"


@given(st.lists(COMPONENTS, min_size=1, max_size=4))
def test_every_path_has_a_valid_volume_name_that_identifies_it(components):
    path = "/".join(components)
    name = project_volume_name("shop", path)
    check_name("volume", name)
    assert path_of_volume("shop", name) == path


def test_other_volumes_have_no_path():
    assert path_of_volume("shop", "shop_data") is None
    assert path_of_volume("shop", "shop_eu_path.data") is None


@pytest.mark.parametrize(
    ("ancestor", "path", "relative"),
    [
        ("data", "data", ""),
        ("data", "data/db", "db"),
        ("data", "database", None),
        (".", "data/db", "data/db"),
        (".", "../shared", None),
        (".", "~/config", None),
        ("..", "../../other", None),
    ],
)
def test_path_below(ancestor, path, relative):
    assert path_below(ancestor, path) == relative
