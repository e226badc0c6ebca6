"""Stores layers as EROFS images without extracting files.

An image is the uncompressed tar, followed by metadata that points to the file data in the tar.

`tree` builds the file tree from the archive's entries, `pack` encodes it in the kernel's format, and `image` writes the file. Runs in
child processes. The format is specified in the kernel's Documentation/filesystems/erofs.rst and fs/erofs/erofs_fs.h.
"""

FORMAT_FILES, FORMAT_EROFS = "files", "erofs"  # layer formats: extracted files or an image
EROFS_FILENAME = "layer.erofs"
