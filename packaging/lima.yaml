# A Lima virtual machine for a local Shoal node on macOS. See docs/reference/platforms.md.
#
#   limactl start --name shoal packaging/lima.yaml
#
# The template installs nothing: `shoal cluster create` then installs the client's own version over SSH.

minimumLimaVersion: 2.0.0

base:
  - template:_images/debian-13

# The same path on both sides, so that bind mounts of project directories work.
mounts:
  - location: "~"
    writable: true

containerd:
  system: false
  user: false

message: |
  To install Shoal in this virtual machine, add this line at the top of ~/.ssh/config:

      Include {{.Dir}}/ssh.config

  Then run:

      shoal cluster create --dev lima-{{.Name}}
