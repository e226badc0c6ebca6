"""Records a week of resource usage for services and nodes, and of requests for routes.

Each manager stores the reports of the nodes connected to it in local files, outside the replicated store.
"""
