"""Tests a deploy that changes only the aliases of a service."""

from tests.simulation.variables.checkout import Checkout


def test_changed_aliases_restart_no_task(laptop: Checkout) -> None:
    def deploy(aliases: str) -> list[tuple[str, str]]:
        laptop.write(
            {"compose.yaml": f"services: {{db: {{image: db, networks: {{default: {{aliases: [{aliases}]}}}}}}}}"}
        )
        laptop.shoal("up --wait")
        return [(task["ID"], task["DesiredState"]) for task in laptop.cluster.get("/tasks")]

    tasks = deploy("postgres")
    assert [state for _, state in tasks] == ["running"]
    assert deploy("postgres, database") == tasks

    [attachment] = laptop.service("db")["Spec"]["TaskTemplate"]["Networks"]
    assert "database" in attachment["Aliases"]
