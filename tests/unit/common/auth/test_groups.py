"""Tests mapping identity provider groups to roles."""

from common.auth.oidc_groups import parse_group_mapping, role_for_groups

GRANTS = [
    *map(
        parse_group_mapping,
        ("ops=admin", "cn=shop,ou=x=deploy:shop:api", "blog=deploy:blog", "staff=view", "robots=metrics"),
    )
]


def test_highest_role_wins_and_combines_stacks_of_its_groups() -> None:
    assert role_for_groups(GRANTS, ["staff", "blog", "cn=shop,ou=x"]) == ("deploy", ["api", "blog", "shop"])
    assert role_for_groups(GRANTS, ["blog", "ops"]) == ("admin", [])
    assert role_for_groups(GRANTS, ["robots", "staff"]) == ("view", [])
    assert role_for_groups(GRANTS, ["others"]) is None
    assert role_for_groups([*GRANTS, parse_group_mapping("*=view")], []) == ("view", [])
