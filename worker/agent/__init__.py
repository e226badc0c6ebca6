"""Implements the node agent, which runs the tasks that managers assign and reports their status.

`ManagerSession` keeps a connection to one manager. `AssignmentProcessor` persists incoming assignments, so that the node keeps working
without managers, and passes them to networking, volumes and the `TaskAgent`.

The agent feeds a pure `TaskReconciler`, which compares the assigned tasks with the observed containers and returns actions. The
`TaskActionExecutor` performs them through a `TaskContainerHost`, and status changes go back to the manager through the
`TaskStatusOutbox`.
"""
