"""Adds sequences of `docker stack` and `docker service` commands, which run on a Docker Swarm and on Shoal, each with one node.

In a step, an image is written as `public:TAG` or `private:TAG`, and means the service's own repository in that registry.
The results must not depend on timing, so services share no images, and updates replace all replicas together.
Tasks use the host's network, because Swarm's virtual IPs need IPVS, and overlay networks would dominate the cost of a step.
"""
