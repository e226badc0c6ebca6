"""All endpoints of a manager."""

from __future__ import annotations

from aiohttp import web

from manager.api.absence import Absences
from manager.api.approving import Approving
from manager.api.audit import Audit
from manager.api.balance import Balance
from manager.api.ca import Certification
from manager.api.checkup import Checkups, Doctor
from manager.api.context import Context
from manager.api.events import Events
from manager.api.files import Configs, Secrets
from manager.api.forgetting import Forgetting
from manager.api.guests import Guests
from manager.api.logs import Logs
from manager.api.networks import Networks
from manager.api.nodes import Nodes
from manager.api.registry import Registry
from manager.api.runs import Runs
from manager.api.service_plan import ServicePlan
from manager.api.services import Services
from manager.api.stacks import Stacks
from manager.api.stopping import Stopping
from manager.api.swarm import Swarm
from manager.api.targets import Targets
from manager.api.tasks import Tasks
from manager.api.tokens import Tokens
from manager.api.usage import History
from manager.api.users import Users
from manager.api.volume_references import VolumeReferences
from manager.api.volumes import Volumes
from manager.api.watch import Watching
from manager.api.web import Web
from manager.api.whereabouts import Whereabouts


def routes(context: Context) -> list[web.RouteDef]:
    """For this node, by the UNIX socket."""
    parts = (
        Swarm,
        Nodes,
        Services,
        Approving,
        Stopping,
        Runs,
        ServicePlan,
        Tasks,
        Secrets,
        Configs,
        Stacks,
        Networks,
        Guests,
        Registry,
        Logs,
        Events,
        Certification,
        Doctor,
        Checkups,
        Absences,
        Forgetting,
        Whereabouts,
        Watching,
        Audit,
        Users,
        Tokens,
        History,
        Web,
        Volumes,
        VolumeReferences,
        Targets,
        Balance,
    )
    return [route for part in parts for route in part(context).routes()]


def peer_routes(context: Context) -> list[web.RouteDef]:
    """For other nodes, by the TLS port."""
    parts = (Guests, Registry, Doctor, Checkups, VolumeReferences)
    return [route for part in parts for route in part(context).routes()]
