"""Lists the stops that depend on a cluster's nodes: their ports and their directories."""

from tests.simulation.advice.stop import Remedy, Stop
from tests.simulation.advice.team import Team, compose


def publish_port_of_another_stack(team: Team) -> None:
    team.start(compose("ports: ['8080:80']"))
    team.laptop.shoal("up --wait -p production")


def exclude_node_with_host_data(team: Team) -> None:
    web = "volumes: ['/srv/data:/data'], deploy: {placement: {constraints: [node.hostname == NODE]}}"
    team.deploy(compose(web.replace("NODE", "node0")))
    team.origin.commit(compose(web.replace("NODE", "node1")))


CLUSTER_STOPS = [
    Stop(
        publish_port_of_another_stack,
        "is already in use by service",
        [Remedy("port '8080'", lambda team, _: team.commit_replacement("8080", "8081"), "8081")],
    ),
    Stop(
        exclude_node_with_host_data,
        "placement would exclude",
        [Remedy("shoal service repin", lambda team, text: team.run_here(text.replace("NODE", "node1")), "node1")],
    ),
]
