"""Runs lab hosts as QEMU virtual machines, with Debian's cloud kernel, cgroup v2 and a root file system of Debian packages.

image.py builds and caches the boot image, accelerator.py chooses between KVM and emulation, and tree.py packs the source tree for
each boot. machine.py builds QEMU's command line, and host.py adapts a machine to the lab's `Host`. guest/ holds the files that
run inside.
"""
