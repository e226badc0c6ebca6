"""Lists the actions of the dashboard's setup forms, each with its command and the requests that the page sends for it.

The deploy user has the stacks `shop` and `site`, which follows a repository, but not `blog`.
"""

from base64 import b64encode
from typing import NamedTuple

CLUSTER = "/shoal/v1/cluster"
STACK = f"{CLUSTER}/stacks/{{name}}"
TARGETS = "/shoal/v1/volumes/targets"
CLOSED_PORT = "127.0.0.1:9"  # in the node's own network namespace
REPOSITORY = f"http://{CLOSED_PORT}/site.git"
ENV_FILE = b"COLOR=blue\n"

_CONTENT = b64encode(ENV_FILE).decode()
_BACKUP_URL = f"rest:http://{CLOSED_PORT}/"


class FormRequest(NamedTuple):
    """Describes a request. `route` is a key of the route policy, with an optional query, and `name` fills its parameter."""

    route: str
    body: object = None
    name: str = "site"


class FormAction(NamedTuple):
    """Pairs a command with a form's requests. `roles` are those that are allowed besides admin."""

    command: str
    requests: list[FormRequest]
    roles: tuple[str, ...] = ()


def _variable_actions(stack: str, *writers: str) -> dict[str, FormAction]:
    upload = {"Content": _CONTENT, "FileName": ".env"}
    dry_runs = ("true", "false")
    return {
        f"list-variables-of-{stack}": FormAction(
            f"env ls -p {stack}", [FormRequest(f"GET {STACK}/variables", name=stack)], (*writers, "view")
        ),
        f"set-variable-of-{stack}": FormAction(
            f"env set -p {stack} SIZE=1",
            [FormRequest(f"POST {STACK}/variables", {"Set": {"SIZE": "1"}}, stack)],
            writers,
        ),
        f"import-env-file-of-{stack}": FormAction(
            f"env import -p {stack} .env",
            [
                FormRequest(f"POST {STACK}/variables/import?dry-run={dry_run}&unique=1", upload, stack)
                for dry_run in dry_runs
            ],
            writers,
        ),
        f"apply-variables-of-{stack}": FormAction(
            f"env apply -p {stack} --detach",
            [FormRequest(f"POST {STACK}/variables/apply?dry-run={dry_run}", {}, stack) for dry_run in dry_runs],
            writers,
        ),
    }


def _follow_action(flags: str, *extra_steps: str, **settings: str) -> FormAction:
    body = {"Settings": {"URL": REPOSITORY, **settings}}
    steps = ("name?variables=1", "settings?dry-run=1", "settings", *extra_steps)
    requests = [FormRequest(f"POST {STACK}/follow/{step}", body) for step in steps]
    return FormAction(f"stack follow -p site {flags} {REPOSITORY}", requests)


FORM_ACTIONS = {
    "connect-repository": _follow_action("--user deploy", "connect?dry-run=1", "connect", User="deploy"),
    "change-branch": _follow_action("--branch next", Branch="next"),
    "rotate-git-token": _follow_action("--secret git-token", Secret="git-token"),
    "store-git-token": FormAction(
        "secret create site-git-token .env",
        [FormRequest("POST /secrets/create", {"Name": "site-git-token", "Data": _CONTENT})],
    ),
    "discard-git-token": FormAction("secret rm git-token", [FormRequest("DELETE /secrets/{id}", name="git-token")]),
    "make-strict": FormAction("stack strict on shop", [FormRequest(f"POST {STACK}/strict", name="shop")], ("deploy",)),
    "stop-following": FormAction("stack follow --stop site", [FormRequest(f"DELETE {STACK}/follow")]),
    "show-webhook": FormAction("stack webhook show site", [FormRequest(f"GET {STACK}/follow/webhook")]),
    "create-webhook": FormAction("stack webhook create site", [FormRequest(f"POST {STACK}/follow/webhook")]),
    "rotate-webhook": FormAction("stack webhook rotate site", [FormRequest(f"POST {STACK}/follow/webhook/rotate")]),
    "remove-webhook": FormAction("stack webhook rm site", [FormRequest(f"DELETE {STACK}/follow/webhook")]),
    **_variable_actions("shop", "deploy"),
    **_variable_actions("blog"),
    "list-users": FormAction("user ls", [FormRequest(f"GET {CLUSTER}/users")]),
    "add-user": FormAction(
        "user create bob --role view --token",
        [
            FormRequest(f"POST {CLUSTER}/users", {"Name": "bob", "Role": "view"}),
            FormRequest(f"GET {CLUSTER}/api?user=bob"),
        ],
    ),
    "edit-user": FormAction(
        "user update view --role admin",
        [FormRequest(f"POST {CLUSTER}/users/{{name}}/update", {"Role": "admin"}, "view")],
    ),
    "replace-token": FormAction(
        "user renew view --token", [FormRequest(f"POST {CLUSTER}/users/{{name}}/renew", {}, "view")]
    ),
    "remove-user": FormAction("user rm view", [FormRequest(f"DELETE {CLUSTER}/users/{{name}}", name="view")]),
    "enable-remote-access": FormAction(
        "cluster api enable", [FormRequest(f"GET {CLUSTER}/api"), FormRequest(f"POST {CLUSTER}/api", {"Port": 2376})]
    ),
    "list-targets": FormAction("volume target ls", [FormRequest(f"GET {TARGETS}")]),
    "add-target": FormAction(
        f"volume target add offsite {_BACKUP_URL}",
        [
            FormRequest(f"POST {TARGETS}/credentials", {"Repository": _BACKUP_URL, "Text": "RESTIC_REST_USERNAME=a"}),
            FormRequest(f"POST {TARGETS}", {"Name": "offsite", "Repository": _BACKUP_URL, "Verify": True}),
        ],
    ),
    "show-target-key": FormAction(
        "volume target key offsite", [FormRequest(f"POST {TARGETS}/key", {"Name": "offsite"})]
    ),
    "verify-target": FormAction(
        "volume check offsite", [FormRequest("POST /shoal/v1/volumes/check", {"Target": "offsite"})]
    ),
    "list-backup-files": FormAction(
        "volume files site_data --from offsite",
        [FormRequest("POST /shoal/v1/volumes/files", {"Volume": "site_data", "Target": "offsite"})],
    ),
    "download-backup-file": FormAction(
        "volume download site_data note note",
        [
            FormRequest("POST /shoal/v1/volumes/download", {"Volume": "site_data", "Path": "note"}),
            FormRequest("GET /shoal/v1/volumes/download?volume=site_data&path=note"),
        ],
    ),
    "show-backup-schedule": FormAction("cluster backup-schedule show", [FormRequest(f"GET {CLUSTER}/backup/schedule")]),
    "set-backup-schedule": FormAction(
        "cluster backup-schedule set offsite",
        [FormRequest(f"POST {CLUSTER}/backup/schedule/update", {"To": "offsite"})],
    ),
    "list-receivers": FormAction("notify ls", [FormRequest(f"GET {CLUSTER}/receivers")]),
    "announce-deploys": FormAction(
        f"notify add chat http://{CLOSED_PORT}/ --only deployed",
        [
            FormRequest(
                f"POST {CLUSTER}/receivers", {"Name": "chat", "URL": f"http://{CLOSED_PORT}/", "Topics": ["deployed"]}
            )
        ],
    ),
}
