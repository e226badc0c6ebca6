"""Runs the sequences that have found bugs, some seeded ones, and injected bugs that the invariants must catch."""

import pytest
from msgspec.structs import replace

from cli.consent import require_consent
from cli.show.prompt import is_interactive
from cli.stack.watch.progress import RevisionConvergence
from common.composefile.jobs import parse_jobs
from manager.loops.updates import updater
from manager.stacks.deploys import partial_deploy, planner
from manager.stacks.gitops import builds
from manager.stacks.selection.coverage import Selection
from manager.stacks.volumes import volume_restore
from manager.state.services import dependencies
from manager.state.stacks import path_files
from manager.store.base import PutObject
from tests.simulation import volumes
from tests.simulation.sequences.generate import generate_steps
from tests.simulation.sequences.intents import RESET_VALUES
from tests.simulation.sequences.runner import run_steps
from tests.simulation.sequences.target import Violation
from tests.simulation.volumes import NodeData

pytestmark = pytest.mark.long

NEXT = "edit release next"
FAILED_MIGRATION = f"{NEXT}; edit fault migrate-crash; up"
DRAIN_ALL = "drain 0; wait 35; drain 1; wait 35; drain 2; wait 35"
ROLLBACK_CONSENT = "cli.commands.stack.revisions.require_consent"
SEQUENCES = {
    "rollbacks after new paths": "new-path src broken; data-rollback 0; new-path uploads written",
    "renamed and reused path": "rename-path; drop-move; reuse-path; data-rollback 0",
    "reused path after a rollback": "rename-path; data-rollback 0; reuse-path",
    "reused path after a rollback between moves": "rename-path; rename-path; data-rollback 1; reuse-path",
    "new value for a job that a partial deploy left": "up; edit migrate none; partial web no-deps; variable apply 1",
    "rollback from a revision that restored two versions of a secret": (
        "edit replicas 3; up; edit secret next; partial web no-deps; interrupt INT 8 rollback; rollback; rollback"
    ),
    "ambiguous reuse of a path": "rename-path; rename-path; drop-move; data-rollback 1; reuse-path",
    "restored image volume": "data-up; set-storage cache none; data-rollback 0",
    "second stack, and down with a dropped volume": "second-stack; data-down plain",
    "services outside the selection": "second-project down -v; finished-job orphan start; unselected-removal down",
    "orphan returns after down": "data-up; set-storage cache none; data-down volume; set-storage cache volume",
    "second files": "job-up shared; job-compose name restart; job-up second; job-second stop; job-second down",
    "finished and canceled jobs": (
        "job-up restore; job-up second; job-cancel stop; job-compose name restart; job-update-dependency; job-edit; "
        "job-rollback; job-compose files stop; job-compose files start"
    ),
    "created jobs": "job-create; job-compose files stop; job-compose files start; job-up default; job-apply",
    "failed rename restores an earlier route": (
        "up; edit secret next; edit route app; interrupt INT 4 up; edit web app; edit fault web-unhealthy; "
        "interrupt INT 4 up; heal"
    ),
    "create after a rollback": "job-up restore; job-apply; job-rollback; job-create; job-compose files start",
    "manual and scheduled jobs": (
        "trigger-up profiles; trigger-run seed; trigger-command compose restart; trigger-set report manual; "
        "trigger-set seed both; trigger-command rollback --yes; trigger-up-named report"
    ),
    "inheriting hook": "trigger-toggle service user; trigger-break; trigger-toggle hook user; trigger-up-again",
    "host monitors": f"monitor-up all; monitor-break disks; monitor-add exporter; {DRAIN_ALL}; monitor-up cadvisor",
    "sidecar group": (
        f"sidecar-up all; {DRAIN_ALL}; sidecar-break debug; sidecar-volume app; reboot 0 120; partition 1 120; drain 0"
    ),
    "new constraint moves the volume of a sidecar": "sidecar-volume app; sidecar-avoid 0; sidecar-avoid 1",
    "sidecar group follows a volume that had to move first": (
        "sidecar-volume vpn; sidecar-volume none; shutdown 0 25; sidecar-avoid 2; sidecar-volume debug"
    ),
    "down covers a one-off job whose service has left the history": (
        f"up; emergency scale run; edit migrate setup; {f'{NEXT}; up; ' * 11}down"
    ),
    "failed canary takes its count with it": (
        "edit canary yes; up; edit replicas 3; edit fault web-unhealthy; up; rollback-to 0"
    ),
    "stopped data store": "stopped-store",
    "drain after a failed migration": f"edit uploads web; up; {FAILED_MIGRATION}; {DRAIN_ALL}",
    "start after a failed migration": f"up; {FAILED_MIGRATION}; stop web; start web; stop all; start all",
    "start without a removed dependency": "up; edit migrate none; edit fault web-crash; up; stop all; start all",
    "failed migration after an interrupted crash": (
        f"edit uploads web; up; edit fault web-crash; interrupt INT 5 up; {FAILED_MIGRATION}"
    ),
    "rollback past a migration": f"up; {NEXT}; up; rollback; stop all; start all",
    "rollback to a first deploy without the proxy": "edit proxy proxy; partial web deps; up; rollback; up",
    "deploy during a drain": f"edit uploads web; up; drain 0; {NEXT}; up; drain 1; {NEXT}; up; drain 2; {NEXT}; up",
    "variables around a failure and a rollback": (
        f"edit uploads path; up; variable apply 1; {NEXT}; edit fault web-crash; up; variable apply 2; rollback; heal"
    ),
    "variables with a stopped dependency": "up; stop db; variable apply 1; start db; stop migrate; variable apply 2",
    "failed migration whose dependent is renamed": (
        "edit worker none; edit canary yes; up; interrupt KILL 2 up; edit web app; edit fault migrate-crash; detach"
    ),
    "start right after a rename was rolled back": (
        "up; edit web app; edit fault migrate-crash; interrupt INT 0.2 up; stop all; start all"
    ),
    "killed migration after a rollback": f"up; {NEXT}; interrupt INT 1 up; crash migrate; rollback; up",
    "failed deploy during a return to the stable version": (
        f"edit db store; edit uploads shared; up; {NEXT}; edit db db; up; interrupt KILL 4 rollback; reboot 2 1; "
        "interrupt INT 2 rollback; edit fault web-crash; leader-kill 5"
    ),
    "canary after an unfinished update that crashes": (
        "edit db store; drain 1; edit canary yes; edit fault web-slow; up; edit port 81; up; rollback; edit web app; "
        "edit fault web-unhealthy; edit replicas 1; edit uploads shared; up; edit db db; edit fault web-crash; "
        "interrupt INT 4 up; reboot 0 80; edit replicas 2; edit fault db-slow; leader-kill 8"
    ),
    "service rollback with shared files": f"edit uploads path; up; {NEXT}; up; service-rollback web; service-rollback web",
    "service rollback after scaling another": f"edit uploads path; up; {NEXT}; up; scale 2; service-rollback worker",
    "rejected canary with shared files": (
        f"edit uploads path; edit canary yes; edit replicas 2; up; {NEXT}; detach; wait 35; service-rollback web"
    ),
    "rollback after a direct update": f"up; {NEXT}; undo-update web",
    "variables after the return to a direct update": "up; undo-update web; service-rollback web; variable apply 19",
    "service rollback to Swarm's rules": "edit uploads web; edit migrate none; stack-deploy; service-rollback web; up",
    "update_config with only a delay": "edit rollout delay; up; edit fault web-crash; up",
    "update_config that pauses": "edit rollout pause; up; edit fault web-crash; up",
    "read-only host path": (
        "edit storage readonly; edit uploads shared; edit copies 1; up; drain 0; heal; "
        "replace-node 2; shutdown 1 80; heal; down"
    ),
    "planned volume move": "edit uploads shared; up; edit storage database; planned-up",
    "planned dependent restart": "edit depends restart; up; edit dbenv next; planned-up",
    "down with a finished job": "edit job yes; up; down",
    "stops before resetting values": "up; " + "; ".join(f"variable apply {value}; rollback" for value in range(1, 6)),
    "stops before new volumes": "up; edit volume data2; push; edit uploads web; up; down; edit uploads path; up",
    "stored yes": "up; strict off; edit volume data2; up; variable apply 1; rollback; uncommitted env",
    "slow stops": "edit slow_stops yes; up; edit release next; up; edit release next; up; edit uploads shared; up; down",
    "uncommitted edits": "uncommitted env; uncommitted secret; rollback; heal",
    "overlapping deploys": "edit build yes; overlap commit; edit build no; edit uploads path; overlap edit",
    "renamed checkout": "rename-checkout host; rename-checkout directory; rollback; heal",
    "edits after a colleague's deploy": "checkouts none colleague 1; rollback; edit config next; edit secret next; up",
    "other checkouts": "checkouts local clone 1; checkouts imported colleague 2; checkouts imported followed 3",
    "project files while a migration is retried": f"edit job yes; edit uploads path; up; {FAILED_MIGRATION}; heal",
    "start while a dependency restarts": "up; stop migrate; crash db; start migrate",
    "reboots of the only manager": "up; shutdown-manager 0 30; shutdown-manager 1 30; shutdown-manager 2 30",
    "shutdown during a drain's handover": "up; drain 2; wait 0.5; shutdown 1 1",
    "rotations through a reference": "rotate-reference apply 1; rotate-reference up 2; rotate-reference down 3",
    "uploaded env files": "upload-env save utf-8 1; upload-env invalid utf-8 2; upload-env apply utf-16 3; rollback",
    "first commit after a value from the shell": "follow-shell-value 1; push",
    "variable after direct changes": "up; scale 3; service-update web env; variable apply 1; rollback; rollback-to 0",
    "variable after a new path was rolled back": "edit migrate none; up; edit uploads path; edit fault db-crash; up; variable apply 1",
    "rollback to two versions of a secret": "split-secret; rollback; rollback",
    "rotations": "rotate failure 1; rotate success 2; rotate canary 3",
    "rename on the laptop after a followed commit": "checkouts imported followed 1; edit web app; checkouts imported clone 2",
    "rotations with shared files": "edit uploads path; rotate failure 1; rotate canary 2; checkouts none followed 3",
    "imports": "edit fault web-crash; import 1 none 0; edit fault web-slow; import 1 INT 4; import 2 KILL 4; heal",
    "upgrades": f"install-older; up; variable apply 1; {NEXT}; up; upgrade; rollback; heal",
    "new volume that must join the database": (
        "edit migrate none; edit storage database; edit proxy proxy; up; edit replicas 2; edit uploads path; up"
    ),
    "import next to an earlier stack's volume": (
        "edit uploads web; up; down; edit volume data2; import 0 none 0; import 2 none 0"
    ),
    "import after an earlier stack's host path": (
        "edit uploads shared; edit storage host; up; down-volumes; import 0 none 0; down-volumes; import 1 LEADER 4; heal"
    ),
    "new database volume in a group": "edit uploads shared; edit storage database; up; edit volume data2; planned-up",
    "service rollback after an abandoned update's files": (
        f"edit uploads path; up; {NEXT}; interrupt KILL 0.2 up; edit undo all; up; service-rollback web"
    ),
    "push after a rollback to stack deploy": f"edit migrate none; stack-deploy; rollback; {NEXT}; push",
    "serving commit after a failed rename": f"push; edit web app; edit fault web-crash; push; {NEXT}; push",
    "repeated up": "up; edit fault web-hang; interrupt INT 4 up; up",
    "good up after a stop": "up; edit fault web-crash; up; stop all; edit undo all; up",
    "rollback to a partial revision": (
        f"up; edit fault worker-crash; up; edit fault none; {NEXT}; partial web deps; up; rollback"
    ),
    "rollback to a partial revision after a direct update": (
        f"up; service-update web force; edit fault worker-crash; up; edit fault none; {NEXT}; partial web deps; up; rollback"
    ),
    "rollback after a restart": f"up; {NEXT}; up; crash worker; {NEXT}; up; rollback",
    "forced restart after a rollback": "edit depends restart; up; edit dbenv next; edit fault web-crash; up",
    "abandoned release": f"up; edit replicas 3; {FAILED_MIGRATION}; edit fault none; {NEXT}; up",
    "direct changes and releases": "spike release; spike rollback; rollback-to 1; scale 3; rollback-to 0",
    "direct changes and failed releases": "spike fail; spike meanwhile",
    "scale after a stop": "up; stop all; scale 2",
    "followed stack": f"edit uploads path; up; push; {NEXT}; push; edit fault web-crash; push; rollback; down; heal",
    "connecting a followed stack again": "rotate-token connect; change-branch connect next",
    "edits of a followed stack": "rotate-token page; change-branch cli next; rotate-token cli; change-branch page main",
    "webhook": "webhook; rotate-token cli; webhook",
    "upgrade of a service with data": "image-upgrade db up; image-upgrade db rollback; image-upgrade db same",
    "upgrade after a migration": "image-upgrade worker rollback; image-upgrade worker up",
    "canceled build": "cancel-build 1",
    "canceled build after a removed service had other storage": (
        "edit storage readonly; up; edit worker none; edit storage database; cancel-build 1"
    ),
    "rename after a commit from the same repository": f"clone; up; {NEXT}; push; edit web app; push; edit web web; up",
    "own secret after a commit's": "clone; up; edit secret next; push; edit secret next; up; overlap commit",
    "rename after a moved checkout": "up; rename-checkout directory; edit db store; up",
    "push during a build": f"push; {NEXT}; push-twice 1; {NEXT}; push-leader-kill 1",
    "start-first site behind a proxy": f"edit proxy proxy; edit rollout safe; up; {DRAIN_ALL}; {NEXT}; up; rollback",
    "site behind a proxy": f"edit proxy proxy; up; {NEXT}; planned-up; rollback; edit fault web-crash; up; {DRAIN_ALL}",
    "slow release": "edit uploads web; up; edit fault web-slow; up",
    "bad release while a slow site restarts": (
        "edit replicas 3; edit uploads shared; up; down; drain 1; variable apply 17; interrupt KILL 1 up; edit release next; "
        "variable apply 23; detach; variable apply 29; push; edit fault web-slow; up; variable apply 38; "
        "interrupt KILL 0.2 up; drain 2; edit fault web-unhealthy; push-leader-kill 8"
    ),
    "power cut before a new volume is reported": (
        "edit volume data2; up; drain 1; wait 35; edit volume data; interrupt INT 4 up; reboot 2 1"
    ),
    "deploy during a drain's handover": "edit migrate none; up; "
    + "; ".join(f"{NEXT}; drain {node}; up" for node in range(3)),
    "drain of an old task and its replacement": f"up; {NEXT}; partial web deps; reboot 0 80; scale 3; interrupt INT 1 rollback; drain 1",
    "rollback to fewer replicas": "edit replicas 2; up; crash web; scale 1; edit fault web-unhealthy; up",
    "drain during a canary": f"edit replicas 2; edit canary yes; up; edit env next; detach; {DRAIN_ALL}",
    "drain while an update removes a mount": (
        f"edit replicas 3; edit canary yes; edit uploads path; up; edit uploads none; detach; {DRAIN_ALL}"
    ),
    "paused update with a pending dependency": f"edit fault web-crash; up; {NEXT}; detach; stop all; start all; stop web",
    "drain of a superseded task during a failing update": (
        f"edit migrate none; edit canary yes; up; {NEXT}; interrupt INT 8 up; rollback; rollback; edit secret next; "
        "interrupt INT 0.2 up; drain 0; edit fault web-crash; interrupt INT 4 up; drain 2"
    ),
    "shared rollback of a stopped service": (
        "edit uploads path; edit depends no; up; down; edit fault web-crash; up; up; edit undo all; partial web deps; "
        f"{NEXT}; edit fault web-crash; interrupt INT 1 up; stop worker; start worker"
    ),
    "rollback with only a revision that never worked": (
        "edit rollout pause; edit fault web-hang; detach; edit fault none; up; rollback"
    ),
    "prune before a rollback": (
        "up; edit volume data2; edit network back; up; edit dbenv next; up; stop all; prune; rollback-to 0"
    ),
    "builds of other stacks and commits": "edit build yes; staging-build no-build; staging-build run; abandoned-build",
    "build through a manager of another platform": "edit build yes; up; arm-manager-up",
    "compose push": "edit build yes; foreign-build publish; staging-build publish",
    "built images": f"edit build yes; up; {NEXT}; planned-up; rollback; heal; {NEXT}; push",
    "plan of reverted code after a failed release": (
        f"edit build yes; up; {NEXT}; edit fault web-crash; detach; edit undo all; planned-up"
    ),
    "plan of reverted code after a leader change": (
        f"edit build yes; up; {NEXT}; edit fault worker-crash; leader-kill 5; edit undo all; planned-up"
    ),
    "plan of reverted code after a rejected canary": "edit build yes; rotate canary 753; edit undo all; planned-up",
    "service rollback to a slow starter": "up; edit fault web-slow; up; edit fault none; up; service-rollback web",
    "scale-down that removes the canary": (
        "edit migrate none; edit canary yes; edit replicas 2; edit storage database; up; edit env next; up; drain 2; "
        "service-rollback web; drain 1; edit replicas 3; edit fault worker-crash; up; rollback"
    ),
    "variables after a rolled back service was updated": (
        f"edit uploads path; up; {NEXT}; edit fault db-crash; up; service-update web env; variable apply 1"
    ),
    "variables after an update that reuses a rolled back version number": (
        f"edit uploads path; up; edit replicas 3; {NEXT}; edit fault db-crash; up; service-update web env; variable apply 1"
    ),
    "variables after an update that reuses a failed release's version number": (
        "edit job yes; up; edit port 80; edit fault migrate-crash; interrupt KILL 1 up; edit fault none; planned-up; "
        "interrupt LEADER 1 rollback; emergency update apply; rollback-to 7; rollback"
    ),
    "scaling after a rollback to a Swarm stack": (
        "edit migrate none; edit canary yes; up; stack-deploy; emergency scale restart; rollback; emergency scale run"
    ),
    "spike after a service rollback to an earlier one": "spike rollback; "
    + "service-rollback web; " * 3
    + "spike fail",
    "variables after an undone rollback and an update": (
        f"up; {NEXT}; up; service-rollback web; service-rollback web; service-update web env; variable apply 1"
    ),
    "variables after a rename was rolled back": (
        f"edit web app; edit uploads path; up; {NEXT}; edit web web; edit fault worker-crash; detach; variable apply 48"
    ),
    "failed rename to a name that an earlier service had": (
        "edit migrate none; up; edit web app; edit fault migrate-crash; recreate; rollback; edit migrate setup; planned-up; up"
    ),
    "variables after a failed deploy has removed a dependency": (
        f"edit migrate migrate; up; {NEXT}; edit migrate none; edit fault db-crash; up; variable apply 29; edit fault none; up"
    ),
    "canary while the stable tasks wait for their volume": (
        "edit canary yes; edit uploads path; edit job yes; up; edit replicas 3; edit uploads shared; planned-up; "
        "service-rollback web; drain 1; detach"
    ),
    "variables without a removed dependency": (
        f"up; edit migrate none; {NEXT}; up; service-rollback web; variable apply 1; heal; rollback"
    ),
    "update without a removed dependency": "up; edit migrate none; edit fault web-crash; up; wait 35; service-update web env",
    "remote watch": "watch nothing; watch scale; watch constrain",
    "stale confirmations": (
        "stale-confirmation edit deploy; stale-confirmation edit variable; stale-confirmation apply variable; "
        "stale-confirmation apply deploy; stale-confirmation rollback deploy; stale-confirmation update deploy"
    ),
    "dashboard edit": "edit uploads path; dashboard-edit 2; rollback; heal",
    "hold after a rolled-back update": "up; emergency scale restart; edit fault web-crash; up; docker-stop web",
    "rename in a clone after an older release's commit": (
        "clone; install-older; up; edit db store; push; upgrade; up; edit worker jobs; up"
    ),
    "return to the version that ran during an upgrade": (
        "edit proxy proxy; edit health no; install-older; up; upgrade; service-update web env; up"
    ),
    "rollback to a version that never reported its ports": (
        f"edit proxy proxy; edit health no; install-older; up; {NEXT}; up; upgrade; rollback"
    ),
    "reboot of the only node that can run the replacements": (
        "edit env next; edit db db; edit replicas 2; edit canary yes; edit health yes; edit copies 1; "
        "edit port 80; edit route app; edit volume data; edit uploads path; edit network back; edit job no; "
        "install-older; up; restart web; variable apply 15; edit env next; edit fault migrate-crash; up; "
        "edit fault none; edit env next; up; upgrade; edit config next; edit fault worker-crash; up; move 0; "
        "variable apply 27; restart worker; variable apply 29; move 0; variable apply 31; reboot 2 1; restart web; "
        "service-rollback web; emergency update run; variable apply 36; emergency update apply; variable apply 38; "
        "shutdown 1 80"
    ),
    "stopped containers": "up; docker-stop web; docker-stop db",
    "repeated drain": "up; drain 2; drain 0; drain 2; drain 1; drain 2",
    "rollback to an unmigrated revision": f"edit fault migrate-crash; interrupt KILL 1 up; {NEXT}; up; rollback",
    "no dependencies after a failed migration": f"up; {FAILED_MIGRATION}; edit fault none; partial web no-deps",
    "rename with newly shared uploads": f"edit uploads web; up; edit uploads shared; edit web app; {FAILED_MIGRATION}",
    "project files after a failed migration": f"edit uploads path; up; {FAILED_MIGRATION}; crash worker; heal; rollback",
    "project files after a failed site": f"edit uploads path; up; {NEXT}; edit fault web-hang; up; crash worker; heal",
    "project files after a failed worker": f"edit uploads path; up; {NEXT}; edit fault worker-crash; up; wait 35; heal",
    "failed worker next to a site that has just mounted its files": (
        f"up; edit uploads path; edit fault web-crash; up; {NEXT}; edit fault worker-crash; up"
    ),
    "failed worker next to a site that is stable with the new files": (
        f"edit uploads path; edit depends no; up; {NEXT}; interrupt KILL 2 up; stop worker; wait 35; "
        "edit env next; edit fault worker-crash; up"
    ),
    "retried migration job after a stop": (
        "edit job yes; up; stop all; edit fault migrate-crash; interrupt INT 0.2 up; stop all; start all"
    ),
    "push with a stopped migration": "push; stop migrate; edit secret next; push",
    "replaced before its failure": "edit depends no; up; edit fault migrate-crash; twice 1",
    "canary of an unmigrated release": f"edit canary yes; edit replicas 2; {FAILED_MIGRATION}; {FAILED_MIGRATION}",
    "drain of a slow starter": f"up; edit fault web-slow; up; {DRAIN_ALL}",
    "rollback to an unhealthy task": "edit canary yes; edit fault web-unhealthy; detach; edit env next; up",
    "removal of a volume's node": "data-up; lose-node scheduled; lose-node plain; lose-node swarm; data-up",
    "scheduled job in a failed release": "scheduled-release migrate; scheduled-release server",
    "restore": "up; backup; wait 5; interrupt KILL 0.2 restore",
    "rollback after an interrupted rerun": "edit depends no; up; twice 0.2; rollback",
    "restore during a rename": "up; edit db store; up; interrupt INT 0.2 rollback; interrupt KILL 1 restore",
    "shared files after an unapproved canary": (
        f"edit canary yes; edit uploads path; edit replicas 3; up; {NEXT}; detach; {NEXT}; edit fault worker-crash; up"
    ),
    "single replica before a canary with shared files": (
        f"edit replicas 2; edit canary yes; edit uploads path; up; {NEXT}; interrupt KILL 1 up; scale 1"
    ),
    "single replica during a canary with shared files": (
        f"edit replicas 2; edit canary yes; edit uploads path; up; {NEXT}; detach; wait 35; scale 1"
    ),
    "rollback to a partial deploy's files": f"edit uploads path; up; {NEXT}; partial web no-deps; up; rollback",
    "configured rollback after a stop": "edit canary yes; up; stop all; edit fault web-crash; up; start all",
    "broken release after a stopped canary": (
        f"edit replicas 3; edit canary yes; up; {NEXT}; detach; stop all; edit fault web-crash; up; start all"
    ),
    "rollback to a migration's files": f"edit uploads path; up; {NEXT}; partial migrate no-deps; {NEXT}; up; rollback",
    "rename before the volume is reported": "up; drain 2; move 1; scale 1; switch; interrupt INT 4 up; edit db store; up",
    "drain of a slow starter during a rollback": (
        "up; edit replicas 2; edit fault web-slow; up; drain 2; edit config next; edit fault db-crash; detach; rollback; "
        "drain 1; interrupt KILL 2 rollback; recreate"
    ),
    "second deploy during a rename": "edit web app; edit uploads shared; up; edit web web; twice 5",
    "rollback to a revision that an unchanged up has awaited": f"detach; up; {NEXT}; up; rollback",
    "moves": "up; interrupt KILL 1 move 1; crash db; drain 0; crash db; drain 1; crash db; move 0",
}


def parse_jobs_as_deployed(definitions, services):
    return {name: job._replace(is_scheduled=True) for name, job in parse_jobs(definitions, services).items()}


INJECTED_BUGS = {  # the invariant, a sequence, and the function to replace
    "rollback mounts no later volume": (
        "written-data-is-visible",
        "rollbacks after new paths",
        ("manager.stacks.paths.project_paths.with_nested_volumes", lambda view, spec, *_: spec),
    ),
    "restored service inherits nothing": (
        "written-data-is-visible",
        "restored image volume",
        ("manager.stacks.services.services.find_former_services", lambda *_: []),
    ),
    "second data store starts": (
        "second-data-store-is-refused",
        "second stack, and down with a dropped volume",
        ("manager.stacks.deploys.planner.check_no_second_data_store", lambda *_: None),
    ),
    "up runs a manual job": (
        "only-run-starts-manual-job",
        "manual and scheduled jobs",
        ("common.composefile.load.parse_jobs", parse_jobs_as_deployed),
    ),
    "hook inherits nothing": (
        "hook-inherits-settings",
        "inheriting hook",
        ("common.composefile.pre_start._INHERITED_KEYS", ("image",)),
    ),
    "monitors are placed separately": (
        "monitors-share-a-node",
        "host monitors",
        ("manager.scheduling.scheduler.pins.is_host_monitor", lambda service: False),
    ),
    "VIP holds nothing": (
        "clients-wait",
        "site behind a proxy",
        ("manager.state.services.holds.is_in_update_gap", lambda *_: False),
    ),
    "failed update restores a revoked value": (
        "rollback-keeps-rotation",
        "rotations",
        ("manager.loops.updates.rollback.with_rollback_fallback", lambda before, stable, attempt: stable),
    ),
    "exit code ignores the rollback": (
        "bad-up-fails",
        "repeated up",
        (RevisionConvergence, "_assess_failure", lambda self, health, progress: health),
    ),
    "service rollback keeps the files": (
        "files-match-release",
        "service rollback with shared files",
        ("manager.loops.updates.rollback._find_restored_images", lambda *_: ()),
    ),
    "shared rollback is not recorded": (
        "rollback-is-recorded",
        "service rollback with shared files",
        ("manager.loops.updates.rollback._RollbackPlanner._record_progress", lambda self, stack: stack),
    ),
    "rollback skips the current revision": (
        "rollback-undoes-update",
        "rollback after a direct update",
        ("manager.api.stacks.stacks.find_directly_updated_services", lambda *_: set()),
    ),
    "plan hides a volume move": (
        "no-unplanned-(restart|move)",
        "planned volume move",
        ("manager.stacks.deploys.side_effects._find_volume_moves", lambda *_: ()),
    ),
    "clone silently drops variables": (
        "checkouts-agree",
        "other checkouts",
        ("cli.stack.pipeline.Deploy.confirm", lambda *_, **__: None),
    ),
    "only a terminal stops": (
        "terminal-and-script-agree",
        "stops before resetting values",
        (ROLLBACK_CONSENT, lambda harms, yes: require_consent(harms, yes=yes or not is_interactive())),
    ),
    "only a script stops": (
        "terminal-and-script-agree",
        "stops before resetting values",
        (ROLLBACK_CONSENT, lambda harms, yes: require_consent(harms, yes=yes or is_interactive())),
    ),
    "every rollback stops": (
        "harmless-command-does-not-stop",
        "rollback past a migration",
        (ROLLBACK_CONSENT, lambda harms, yes: require_consent([RESET_VALUES], yes=yes)),
    ),
    "stale revision is accepted": (
        "overtaken-deploy-is-checked",
        "overlapping deploys",
        ("manager.api.stacks.deploy_checks.check_deploy_is_current", lambda *_: None),
    ),
    "rollback reruns migrations": (
        "rollback-runs-no-migration",
        "rollback past a migration",
        (planner, "find_migrations", lambda *_: set()),
    ),
    "partial revision has one version of a secret": (
        "rollback-to-is-exact",
        "rollback to two versions of a secret",
        (partial_deploy, "list_file_versions", lambda deployment, services: {}),
    ),
    "partial revision keeps a failed definition": (
        "rollback-picks-last-good",
        "rollback to a partial revision after a direct update",  # otherwise, the next entry's invariant fails first
        (partial_deploy, "find_running_revision", lambda stack, service: stack.current_revision),
    ),
    "automatic rollback counts as a direct change": (
        "undone-changes-are-real",
        "rollback to a partial revision",
        (partial_deploy, "find_running_revision", lambda stack, service: stack.current_revision),
    ),
    "each task delivers its own project files": (
        "files-match-release",
        "project files after a failed migration",
        (path_files, "find_task_generations", lambda *_: None),
    ),
    "older build is not canceled": (
        "newest-commit-wins",
        "push during a build",
        (builds, "cancel_build", lambda stack, *_: stack),
    ),
    "poll repeats a canceled build": (
        "canceled-build-is-not-repeated",
        "canceled build",
        (builds, "_needs_build", lambda stack, commit, retry: commit != stack.commit),
    ),
    "last commit counts as serving": (
        "serving-commit-is-true",
        "followed stack",
        ("manager.stacks.history.serving.find_running_revision", lambda stack, _: stack.current_revision),
    ),
    "prune ignores revisions": (
        "prune-keeps-needed-data",
        "prune before a rollback",
        ("manager.state.references._referencing_stacks", lambda *_: ()),
    ),
    "update stops first": (
        "no-downtime",
        "rollback after a restart",
        (updater, "starts_replacement_first", lambda *_, **__: False),
    ),
    "manager does not wait for its tasks to move": (
        "no-downtime",
        "reboots of the only manager",
        ("manager.scheduling.scheduler.evacuation._is_task_leaving", lambda *_: False),
    ),
    "slow task is killed": (
        "good-up-succeeds",
        "slow release",
        ("manager.state.services.task_condition.slow_start_deadline", lambda *_: None),
    ),
    "slow stable version counts as unhealthy": (
        "site-stays-up",
        "bad release while a slow site restarts",
        ("manager.state.services.stable_version.slow_start_deadline", lambda *_: None),
    ),
    "unreported volume counts as missing": (
        "data-is-kept",
        "power cut before a new volume is reported",
        ("manager.state.volumes.volumes._may_have_unreported_data", lambda *_: False),
    ),
    "stable version waits for a failed migration": (
        "site-stays-up",
        "start after a failed migration",
        (dependencies, "is_marked_stable", lambda *_: False),
    ),
    "deploy without files reruns every job": (
        "finished-job-stays-finished",
        "finished and canceled jobs",
        (planner, "find_jobs_to_skip", lambda *_, **__: {}),
    ),
    "every service is covered": (
        "other-files-services-stay",
        "second files",
        ("manager.api.stacks.selection.select_by_files", lambda *_: Selection()),
    ),
    "named stop is not recorded": (
        "finished-job-stays-finished",
        "finished and canceled jobs",
        ("manager.api.services.start_stop._mark_canceled", lambda _, service: service),
    ),
    "sharer stays when its owner moves": (
        "sharer-runs-with-owner",
        "sidecar group",
        ("manager.loops.tasks.sidecar_groups._has_owner_left", lambda *_: False),
    ),
    "stop without a reason": (
        "stop-has-reason",
        "restore",
        ("manager.state.tasks.slots._stop_task", lambda task, state, _: PutObject(replace(task, desired_state=state))),
    ),
    "restore leaves the database running": (
        "one-writer",
        "restore",
        (volume_restore, "mark_stopped_in_order", lambda *_: []),
    ),
    "replication sends no data": (
        "data-is-kept",
        "moves",
        (
            volumes,
            "NodeData",
            lambda epoch, version, taken_at=None: NodeData(epoch, 0 if taken_at else version, taken_at),
        ),
    ),
}


@pytest.mark.parametrize("name", SEQUENCES)
def test_known_sequence_keeps_all_invariants(name: str) -> None:
    run_steps(SEQUENCES[name].split("; "), log=print)


@pytest.mark.parametrize("seed", range(8))
def test_random_sequence_keeps_all_invariants(seed: int) -> None:
    run_steps(generate_steps(seed, 25), log=print)


@pytest.mark.parametrize("name", INJECTED_BUGS)
def test_invariant_catches_an_injected_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    invariant, sequence, replacement = INJECTED_BUGS[name]
    monkeypatch.setattr(*replacement)
    with pytest.raises(Violation, match=f"^{invariant}:"):
        run_steps(SEQUENCES[sequence].split("; "), log=print)
