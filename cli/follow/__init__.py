"""Deploys the checkout of a followed repository on the leader's node, and shows such builds to users."""
