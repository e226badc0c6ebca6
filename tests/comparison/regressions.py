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

GUESSING_RELEASE = "7591a1625"  # 0.7.0
_SECOND_UP = "compose -f compose.monitoring.yaml up -d"
_JOB = "edit mount db /data data; edit seed data tools"
SECOND_FILE_ERRORS = {  # with the aspect that differed
    f"compose up -d; write; edit split web; {_SECOND_UP}": "state",
    f"edit rename-main docker-compose.yml; compose up -d; write; edit rename-main compose.yaml; {_SECOND_UP}": "state",
    f"edit copy web; compose up -d; write; compose -f compose.monitoring.yaml down; {_SECOND_UP}": "state",
    f"{_JOB}; edit password seed; compose up -d seed; compose up -d; write; apply": "intact data",
    "edit mount db /data data; edit seed data; edit split seed; edit drop-second monitor; "
    f"{_SECOND_UP}; compose up -d; write; compose -p @ restart": "job that is not due",
    "edit profile db debug; compose --profile debug up -d; write; compose stop db; compose restart": "state",
    f"edit publish web 0; edit publish monitor 0; compose up -d; write; {_SECOND_UP}": "state",
    f"edit secret web; edit secret monitor; compose up -d; write; {_SECOND_UP}; edit env web 1; compose up -d; "
    "rollback": "secrets",
    f"{_JOB}; compose --profile tools up -d; write; edit reader db; compose up -d; compose down -v": "stored data",
}

LINKING_RELEASE = "ead2a403c"  # 0.8.0
_BOTH_UP = f"compose up -d; {_SECOND_UP}; write"
_SECOND = "compose -f compose.monitoring.yaml"
COVERAGE_ERRORS = {  # with the aspect that differed
    f"edit copy web; compose up -d; write; {_SECOND_UP}": "state",
    f"edit include db; compose up -d; write; {_SECOND_UP}": "state",
    f"edit publish web 0; edit publish monitor 0; compose up -d; write; {_SECOND_UP}": "state",
    "edit depend web db; compose up -d; write; compose down db": "state",
    "edit drop web; compose -f compose.yaml -f compose.test.yaml up -d; write; compose up -d": "state",
    "edit mount db /data data; edit seed data; edit restore-file db; edit drop web; compose up -d; "
    "compose -f restore.yaml up -d; write; compose -p @ start": "job of a restore file",
}
