"""File system helpers: durable writes, text decoding, sparse files, inotify, and build context sources."""
