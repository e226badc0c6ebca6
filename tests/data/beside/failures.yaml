# Each of the `after-` services has a dependency that cannot be met.
x-base: &base {image: busybox, init: true, command: sleep 1000}
services:
  fails: {<<: *base, command: "false"}
  exits: {<<: *base, command: "true", healthcheck: {test: "false", interval: 1h}}
  tool: {<<: *base, profiles: [tools]}
  after-failure: {<<: *base, depends_on: {fails: {condition: service_completed_successfully}}}
  after-exit: {<<: *base, depends_on: {exits: {condition: service_healthy}}}
  after-tool: {<<: *base, depends_on: [tool], profiles: [reports]}
