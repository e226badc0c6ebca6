"""Manages each network's bridge and the VXLAN tunnels that connect the bridges of an overlay network across nodes."""
