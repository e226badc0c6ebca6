"""Changes the hosts' firewalls before anything is installed, so that the network can then be checked."""

from __future__ import annotations

from dataclasses import replace

from cli.api.errors import CliError
from cli.provision import firewall
from cli.provision.facts import HostFacts
from cli.provision.progress import HostProgress, Report, map_concurrently
from cli.provision.survey import JoinRequest, Survey, survey_hosts


def configure_firewalls(request: JoinRequest, survey: Survey) -> Survey:
    """Apply the firewall plans, and return a survey whose network checks have passed.

    Raises CliError, after removing the rules from the new hosts that had none.
    """
    new_hosts = [plan.facts for plan in survey.plans if not plan.facts.is_in_cluster]
    if not request.manages_firewalls:
        map_concurrently(lambda facts: firewall.opt_out(survey.hosts[facts.name], facts), new_hosts)
    if not survey.firewalls:
        return survey

    def add_rules(facts: HostFacts, report: Report) -> None:
        firewall.add_rules(survey.hosts[facts.name], facts, survey.firewalls[facts.name], report)

    changed = {plan.facts.name: plan.facts for plan in survey.plans if plan.facts.name in survey.firewalls}
    try:
        with HostProgress(changed) as progress:
            progress.run_on_each(changed, add_rules, outcome="")
        if survey.has_provisional_addresses:
            return survey_hosts(replace(request, manages_firewalls=False), outcome="")
    except CliError as error:
        reverted = [facts for facts in new_hosts if facts.name in changed and survey.firewalls[facts.name].is_new]
        raise CliError(f"{error.message.rstrip()}\n{_remove_rules(survey, reverted)}") from None
    return survey


def _remove_rules(survey: Survey, hosts: list[HostFacts]) -> str:
    """Return the outcome for the user."""
    failed = []
    for facts in hosts:
        try:
            firewall.remove_rules(survey.hosts[facts.name], facts)
        except CliError:
            failed.append(facts.name)
    if failed:
        return f"Shoal was not installed. New firewall rules may remain on {', '.join(failed)}."
    return "Shoal was not installed." + (" The new firewall rules were removed." if hosts else "")
