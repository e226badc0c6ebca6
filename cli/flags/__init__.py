"""Declares commands and options, and parses valid command lines without importing click."""
