"""Reads, extracts, writes and decompresses tar archives as streams, with support for whiteouts and sparse files."""
