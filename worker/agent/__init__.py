"""Implements the node agent, which runs the tasks that managers assign and reports their status.

`ManagerSession` keeps a connection to one manager. `AssignmentProcessor` persists the assignments that arrive on it, so the node
keeps working without managers, and passes them to networking, volumes and the `Agent`.

The agent feeds a pure `Reconciler`, which compares the assigned tasks with the observed containers and returns actions. The
`Executor` performs them through a `TaskContainerHost`, and status changes go back to the manager through the `TaskStatusOutbox`.
"""
