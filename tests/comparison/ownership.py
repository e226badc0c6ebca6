"""Decides how a deployed service relates to a command's files, from the manual's rules and the recorded deploys alone."""

from tests.comparison.history import NodeHistory
from tests.comparison.project import MAIN_FILE


def is_orphan(service: str, node: NodeHistory) -> bool:
    """Return whether neither the command's files nor those that last deployed the service declare it."""
    return node.command.is_undeclared(service) and not _find_declaring_files(service, node)


def is_inactive(service: str, node: NodeHistory) -> bool:
    """Return whether the command's own files declare the service, in a profile that it does not enable."""
    return service in node.command.defined - node.command.active and not node.command.ignores_files


def is_in_other_project(service: str, node: NodeHistory) -> bool:
    """Return whether a file that deployed the service still exists, and nothing links its files to the command's."""
    command = node.command
    if command.ignores_files or not command.is_undeclared(service):
        return False
    files = _find_files(service, node)
    return not files.isdisjoint(command.declarations) and files.isdisjoint(_find_linked_files(node))


def has_running_project(service: str, node: NodeHistory) -> bool:
    """Return whether a service from the same files, or from files deployed with them, runs or publishes a port."""
    files = _add_files_deployed_together(set(_find_files(service, node)), node)
    published = {each for each in node.enabled if node.before.ports.get(each)}
    running = filter(node.command.is_in_project, {*node.before.running, *node.now.running, *published})
    return any(files & _find_files(each, node) for each in running)


def list_main_project(service: str, node: NodeHistory) -> set[str]:
    """Return the services of the service's project, if that has the default file or is the stack's only one."""
    files = _add_files_deployed_together(set(_find_files(service, node)), node)
    deployed = set(filter(node.command.is_in_project, node.deploys))
    members = {each for each in deployed if files & _find_files(each, node)}
    return members if MAIN_FILE in files or members == deployed else set()


def _find_files(service: str, node: NodeHistory) -> frozenset[str]:
    deploy = node.deploys.get(service)
    return deploy.files if deploy else frozenset()


def _find_declaring_files(service: str, node: NodeHistory) -> set[str]:
    return {file for file in _find_files(service, node) if service in node.command.declarations.get(file, ())}


def _find_linked_files(node: NodeHistory) -> set[str]:
    """A service that two files declare links them. One that has moved does not."""
    shared = [_find_declaring_files(service, node) for service in node.command.defined]
    return _add_files_deployed_together(node.command.files.union(*shared), node)


def _add_files_deployed_together(files: set[str], node: NodeHistory) -> set[str]:
    groups = [deploy.files for service, deploy in node.deploys.items() if node.command.is_in_project(service)]
    return files.union(*(group for group in groups if group & files))
