"""Extends click with Docker's command-line conventions, and declares the options that commands share."""
