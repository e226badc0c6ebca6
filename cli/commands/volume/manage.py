"""`shoal volume`."""

from __future__ import annotations

from cli.api.urls import item
from cli.flags import grammar
from cli.flags.field import body, field, many, pairs
from cli.flags.grammar import command
from cli.flags.shared import filter_option, force_option, format_option, list_format_option, names
from cli.flags.types import LABEL, PAIR
from cli.session import Session
from cli.show.detail import each_unless_missing, print_objects
from cli.show.listing import Columns, labels_text, print_list
from cli.show.prompt import agree
from cli.show.units import ago_text
from common.sizes import size

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import Any

EVERYWHERE = "shoal/v1/cluster/volumes"  # those of all nodes


@command(
    usage="[VOLUME]",
    examples=["shoal volume create data", "shoal volume create -o type=tmpfs -o device=tmpfs -o o=size=64m scratch"],
)
@field("Driver", "-d", "--driver", default="local", help="Driver (default local)")
@many("Labels", "--label", type=LABEL, shape=pairs, help="Label, key=value")
@many("DriverOpts", "-o", "--opt", type=PAIR, shape=pairs, help="Option of the driver: type, device, o")
@grammar.argument("name", required=False, default="", metavar="[VOLUME]")
@grammar.pass_session
def create(session: Session, /, name: str, **_: object) -> None:
    request = body(grammar.current())
    if name:
        request["Name"] = name
    print(session.client.post("/volumes/create", request)["Name"])


@command(examples=["shoal volume ls -f dangling=true -q", "shoal volume ls --cluster"])
@filter_option("dangling=true, driver=local, label=key, name=data")
@list_format_option
@grammar.option("-q", "--quiet", is_flag=True, help="Show names only")
@grammar.option("--cluster", is_flag=True, help="Show the volumes of all nodes, with their homes")
@grammar.pass_session
def ls(session: Session, filters: dict[str, list[str]], form: str, quiet: bool, cluster: bool) -> None:
    if cluster:
        if filters:
            raise grammar.UsageError("--filter is for the volumes of one node: leave out --cluster")
        everywhere = session.client.get(f"/{EVERYWHERE}")
        shown = [name for name in OF_CLUSTER if name in _ALWAYS or any(OF_CLUSTER[name][1](v) for v in everywhere)]
        print_list(everywhere, OF_CLUSTER, shown, form=form, quiet="Name" if quiet else "")
        return
    answer = session.client.get("/volumes", filters=filters)
    for warning in answer.get("Warnings") or []:
        grammar.echo(f"WARNING: {warning}", err=True)
    found = sorted(answer.get("Volumes") or [], key=lambda v: v["Name"])
    print_list(found, COLUMNS, ["Driver", "Name"], form=form, quiet="Name" if quiet else "")


def _usage(volume: dict[str, dict[str, int]], name: str) -> int:
    return (volume.get("UsageData") or {}).get(name, -1)


_ALWAYS = ("Name", "Home", "Nodes", "Services")
OF_CLUSTER: Columns = {
    "Name": ("VOLUME NAME", lambda v: v["Name"]),
    "Home": ("HOME", lambda v: v["Home"]),
    "Size": ("SIZE", lambda v: size(v["Size"], 3) if v.get("Size") else ""),
    "Copies": ("COPIES", lambda v: ", ".join(map(_copy, v.get("Copies") or ()))),
    "Nodes": ("NODES", lambda v: ", ".join(map(_where, v["Nodes"]))),
    "Services": ("SERVICES", lambda v: ", ".join(v["Services"])),
    "Backup": ("BACKUP", lambda v: ", ".join(_backups(v))),
    "Notes": ("NOTES", lambda v: "; ".join(_notes(v))),
}


def _backups(volume: dict[str, Any]) -> Iterator[str]:
    """ "6 hours ago", "now 40 % (began 2 minutes ago)"."""
    if volume.get("BackedUp"):
        yield ago_text(volume["BackedUp"])
    if now := volume.get("Saving"):
        yield f"now {now['Percent']} % (began {ago_text(now['Since'])})"


def _copy(copy: dict[str, str]) -> str:
    """ "node2 (40 seconds ago)"."""
    state = [] if copy["State"] == "ready" else [copy["State"]]
    return f"{copy['Node']} ({', '.join([*state, ago_text(copy['Taken']) if copy['Taken'] else 'on its way'])})"


def _notes(volume: dict[str, Any]) -> Iterator[str]:
    """What somebody should know."""
    if volume.get("Moving"):
        yield f"moves to {volume['Moving']}"
    yield from (
        f"data of an earlier home is on {aside['Node']}: {aside['Name']}" for aside in volume.get("Aside") or ()
    )
    yield from filter(None, (volume.get("Note"), volume.get("Trouble")))


def _where(node: dict[str, str]) -> str:
    return node["Name"] if node["State"] == "ready" else f"{node['Name']} ({node['State']})"


COLUMNS: Columns = {
    "Driver": ("DRIVER", lambda v: v["Driver"]),
    "Name": ("VOLUME NAME", lambda v: v["Name"]),
    "Scope": ("SCOPE", lambda v: v["Scope"]),
    "Mountpoint": ("MOUNTPOINT", lambda v: v["Mountpoint"]),
    "Labels": ("LABELS", lambda v: labels_text(v.get("Labels"))),
    "Links": ("LINKS", lambda v: "N/A" if _usage(v, "RefCount") < 0 else str(_usage(v, "RefCount"))),
    "Size": ("SIZE", lambda v: "N/A" if _usage(v, "Size") < 0 else size(_usage(v, "Size"), 3)),
}


@command(usage="VOLUME [VOLUME...]")
@format_option
@names("VOLUME")
@grammar.pass_session
def inspect(session: Session, form: str, names: tuple[str, ...]) -> None:
    print_objects(names, lambda n: session.client.get(item("volumes", n)), form)


@command(usage="VOLUME [VOLUME...]")
@grammar.option("-f", "--force", is_flag=True, help="Do not fail if it does not exist")
@grammar.option("--cluster", is_flag=True, help="Remove it from all nodes, with its copies")
@names("VOLUME")
@grammar.pass_session
def rm(session: Session, force: bool, cluster: bool, names: tuple[str, ...]) -> None:
    def remove(name: str) -> None:
        if cluster:
            session.client.delete(item(EVERYWHERE, name))
        else:
            session.client.delete(item("volumes", name), force=force)

    each_unless_missing(names, remove, force)


@command(examples=["shoal volume prune -af"])
@grammar.option(
    "-a", "--all", "everything", is_flag=True, help="Also remove volumes with a name, not only anonymous ones"
)
@filter_option("label=key", "--filter")
@force_option
@grammar.pass_session
def prune(session: Session, everything: bool, filters: dict[str, list[str]], force: bool) -> None:
    agree(
        force,
        f"This will remove {'all' if everything else 'anonymous'} local volumes not used by at least one container or service.",
    )
    if everything:
        filters["all"] = ["true"]
    report = session.client.post("/volumes/prune", filters=filters)
    if report.get("VolumesDeleted"):
        print("Deleted Volumes:", *report["VolumesDeleted"], "", sep="\n")
    print(f"Total reclaimed space: {size(report.get('SpaceReclaimed') or 0)}")
