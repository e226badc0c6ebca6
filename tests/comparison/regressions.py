"""Sequences in which a release harmed what Docker leaves alone, or kept an image that Swarm replaces."""

LOSSY_RELEASE = "e7cec61f"  # 0.5.0
DATA_LOSSES = (
    "edit mount db /data data; compose up -d; write; compose -f compose.test.yaml down -v --remove-orphans",
    "edit mount db /data data; edit profile db debug; compose --profile debug up -d; write; compose down -v",
    "compose up -d; write; edit image db moved; compose up -d; compose down -v",
)
STALE_IMAGE = (
    "login; stack deploy --with-registry-auth; push web private:prod; service update web --force --image private:prod"
)

WHOLE_STACK_RELEASE = "8e72853b"  # 0.6.0
_RESTORE = "edit mount db /data data; edit seed data tools; compose --profile tools up -d; write"
_INACTIVE_STORE = "edit profile db debug; compose --profile debug up -d; write; compose down"
SELECTION_ERRORS = {  # with the aspect that differed
    f"{_RESTORE}; compose restart; compose down -v": "intact data",
    "compose up -d; write; compose -f compose.monitoring.yaml up -d; compose -f compose.monitoring.yaml down -v": "state",
    f"{_INACTIVE_STORE}; prune; compose --profile debug up -d": "stored data",
    "compose up -d; write; edit drop db; compose up -d; compose down; prune; edit restore; compose up -d": "stored data",
    "compose up -d db; switch; edit mount db /data data; compose up -d db; write; compose down; compose down -v": "stored data",
}
