"""The demos: `make demo` fails a site over in a three-node cluster, and `make demo-single` replaces a container on one node.

failover.py contains the steps of the cluster demo, console.py prints them, and guestbook/ is the project that it deploys.
__main__.py creates and removes the lab. If this machine cannot host a lab, it runs the script `single` instead.
"""
