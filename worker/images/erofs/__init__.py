"""Layers as EROFS images: the plain tar is the data area, metadata that points into it is appended. No file is extracted.

`tree` is what the archive's entries come to, `pack` how the kernel reads that, `image` the way from a stream to a file. Runs in
child processes; the format is Documentation/filesystems/erofs.rst and fs/erofs/erofs_fs.h of the kernel.
"""

FORMAT_FILES, FORMAT_EROFS = "files", "erofs"  # a layer's forms: extracted, or an image
EROFS_FILENAME = "layer.erofs"
