"""Tests that the responses about a deployed stack can be redacted for the view role."""

from common.auth.redaction import without_secrets
from tests.simulation.variables.checkout import STACK_PATH, Checkout


def test_history_of_a_deployed_project_is_redacted(laptop: Checkout) -> None:
    laptop.write({"compose.yaml": "services: {web: {image: app, environment: {KEY: hush}}}"})
    laptop.shoal("up --wait")

    (revision,) = without_secrets(laptop.cluster.get(STACK_PATH))["Revisions"]

    assert revision["Project"]["services"]["web"]["environment"] == {"KEY": "***"}
