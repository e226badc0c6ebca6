"""Finds out when Shoal first took each action during a failure, and compares that with the table."""

import time
from collections.abc import Collection, Iterator, Sequence

from examples.lab.host import Host
from examples.lab.processes import load_factor
from manager.dispatcher.heartbeat_acks import CONFIRM_INTERVAL
from manager.dispatcher.liveness import MIN_HEARTBEAT_INTERVAL
from tests.databases.life.disturbances.recording import Instance, Sample
from tests.databases.life.disturbances.site import DATABASE, JOB, DisturbedSite
from tests.databases.life.site import POLL_INTERVAL, log, retry
from tests.databases.predictions.table import Action, Prediction, Workload

TIMER_SLACK = 15  # seconds by which an action may be late, for polls, elections and disk probes
START_SLACK = 5  # seconds that a task may take to start, on an idle machine
MAX_ACK_LAG = (
    2 * CONFIRM_INTERVAL
)  # seconds from the last acknowledged heartbeat, which starts a lease, to the last one sent


class Timeline:
    """Is created just before the failure. Like the table, it counts from the last heartbeat before it."""

    def __init__(self, site: DisturbedSite, samples: Sequence[Sample], powered_off: Collection[Host]) -> None:
        self._site = site
        self._samples = samples
        self._powered_off = powered_off
        self._originals = samples[0].instances
        self._runs = self._read_active_runs()
        self._run_failed_at: float | None = None
        self._origin = time.monotonic() - MIN_HEARTBEAT_INTERVAL

    @property
    def elapsed(self) -> float:
        return time.monotonic() - self._origin

    def check_failure(self, predictions: Sequence[Prediction], min_duration: float) -> None:
        """Let the failure last until every predicted action is due, and at least `min_duration` seconds. Then check the actions."""
        for prediction in predictions:
            if prediction.moves:
                self._require_timely(prediction, Action.START_ELSEWHERE, earliest=0, latest=self.elapsed)

        while self.elapsed < min_duration or any(map(self._is_waiting_for, predictions)):
            time.sleep(POLL_INTERVAL)
            if any(Action.FAIL_RUN in prediction.delays for prediction in predictions):
                self._poll_runs()

        for prediction in predictions:
            for action, delay in prediction.delays.items():
                earliest = delay - MAX_ACK_LAG if action in (Action.PAUSE, Action.STOP) else delay
                self._require_timely(prediction, action, earliest, latest=delay + _slack())
        for workload in {prediction.workload for prediction in predictions}:
            self._require_no_other_action(workload, predictions)
        self.check_survival(predictions)

    def check_survival(self, predictions: Sequence[Prediction]) -> None:
        for prediction in predictions:
            if prediction.survives:
                at = self._find_first(prediction.workload, Action.STOP)
                assert at is None, f"{prediction.workload} stop after {at:.1f} s, but the table says: {prediction.text}"

    def _is_waiting_for(self, prediction: Prediction) -> bool:
        return any(
            self._find_first(prediction.workload, action) is None and self.elapsed < delay + _slack()
            for action, delay in prediction.delays.items()
        )

    def _require_timely(self, prediction: Prediction, action: Action, earliest: float, latest: float) -> None:
        at = self._find_first(prediction.workload, action)
        claim = f"the table says: {prediction.text}"
        assert at is not None, f"no {prediction.workload} {action} within {self.elapsed:.0f} s, but {claim}"

        observation = f"{prediction.workload} {action} after {at:.1f} s"
        log(f"  {observation}")
        assert earliest <= at <= latest, f"{observation}, but {claim}"

    def _require_no_other_action(self, workload: Workload, predictions: Sequence[Prediction]) -> None:
        own = [prediction for prediction in predictions if prediction.workload == workload]
        predicted = {action for prediction in own for action in prediction.delays}
        if any(prediction.moves for prediction in own):
            predicted.add(Action.START_ELSEWHERE)

        for action in {Action.START_ELSEWHERE, Action.PAUSE} - predicted:
            at = self._find_first(workload, action)
            assert at is None, f"{workload} {action} after {at:.1f} s, but the table says: {own[0].text}"

    # -- observations

    def _find_first(self, workload: Workload, action: Action) -> float | None:
        """Return the seconds until the action was first observed, or None."""
        if action == Action.FAIL_RUN:
            return self._run_failed_at
        times = (sample.at - self._origin for sample in self._samples if self._shows(sample, workload, action))
        return next(times, None)

    def _shows(self, sample: Sample, workload: Workload, action: Action) -> bool:
        if action == Action.PAUSE:
            return workload == Workload.VOLUME and sample.is_frozen
        if action == Action.STOP:
            stopped = self._select(workload, self._originals - sample.instances)
            return any(instance.host not in self._powered_off for instance in stopped)

        new = self._select(workload, sample.instances - self._originals)
        if workload == Workload.VOLUME:  # a database can also crash and restart on its primary
            [original] = self._select(workload, self._originals)
            return any(instance.host is not original.host for instance in new)
        return any(new)

    def _select(self, workload: Workload, instances: Collection[Instance]) -> Iterator[Instance]:
        return (instance for instance in instances if self._classify(instance.service) == workload)

    def _classify(self, service: str) -> Workload:
        if service == DATABASE:
            return Workload.VOLUME
        if service in self._site.stateless_services:
            return Workload.STATELESS
        return Workload.OTHER

    def _poll_runs(self) -> None:
        if self._run_failed_at is None and not self._runs <= self._read_active_runs():
            self._run_failed_at = self.elapsed

    def _read_active_runs(self) -> set[str]:
        tasks = retry(lambda: self._site.call("/tasks", filters={"service": [JOB]}))
        return {
            task["ID"] for task in tasks if task["DesiredState"] == "complete" and task["Status"]["State"] != "failed"
        }


def _slack() -> float:
    return TIMER_SLACK + START_SLACK * load_factor()
