"""Connects the user's terminal to a container's streams: demultiplexing, raw mode, resizing and detach keys."""
