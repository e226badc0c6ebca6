"""Checks that one function decides between Compose's and Swarm's behavior."""

from tests.lint.test_http_clients import find_in_sources


def test_only_the_policy_tests_the_label_of_a_service() -> None:
    readers = sorted(find_in_sources(r"COMPOSE_MODE_LABEL (not )?in\b"))
    compose_file_reader = "common/compose/names.py"
    assert readers == [compose_file_reader, "common/compose/runtime_policy.py"], "use a field of RuntimePolicy"
