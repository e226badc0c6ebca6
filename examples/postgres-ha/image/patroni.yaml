# The member's name, addresses and passwords come from bin/start-member.
scope: main
etcd3: {hosts: "1.etcd:2379,2.etcd:2379,3.etcd:2379"}
restapi: {listen: "0.0.0.0:8008"}

bootstrap:
  method: initialize
  initialize: {command: initialize-data, no_params: true, keep_existing_recovery_conf: true}
  post_bootstrap: create-app-database
  # These apply once. Change them later with `patronictl edit-config`.
  dcs:
    synchronous_mode: quorum
    synchronous_mode_strict: true # without a standby, commits wait instead of becoming asynchronous
    failsafe_mode: true # the primary survives an outage of etcd while it reaches both standbys
    loop_wait: 5
    postgresql: {use_pg_rewind: true}

postgresql:
  listen: "0.0.0.0:5432"
  data_dir: /var/lib/postgresql/data
  pgpass: /dev/shm/pgpass
  use_unix_socket: true
  remove_data_directory_on_rewind_failure: true
  basebackup: {checkpoint: fast}
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  pg_hba:
    - local all postgres peer
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
  parameters:
    unix_socket_directories: /var/run/postgresql
    archive_mode: "on"
    archive_command: pgbackrest archive-push %p
    archive_timeout: 60s
  recovery_conf:
    restore_command: pgbackrest --io-timeout=3 archive-get %f %p
