# The blue-green cutover from an atlantis.db. It extends docker-compose.yml and replicas.yml; docs/COMPOSE.md has the commands.
# DATA_DIR is the data directory of the stopped Atlantis on this machine. It is only read.

version: "3.8"

services:
  # Copies atlantis.db to n1, and the clones and plans to replica a, once. The last step marks the copy as complete.
  copy:
    build:
      context: .
      dockerfile: replica.Dockerfile
      args: [NODE_IMAGE, ATLANTIS_IMAGE]
    user: root
    entrypoint: [sh, -ec]
    command:
      - |
        [ ! -e /legacy/atlantis.db ] || exit 0
        [ -f /old/atlantis.db ] || { echo "DATA_DIR has no atlantis.db: set it to Atlantis's data directory" >&2; exit 1; }
        exec 9</old/atlantis.db
        flock -n 9 || { echo "atlantis.db is in use: stop Atlantis first" >&2; exit 1; }
        cp -a /old/. /new/
        mv /new/atlantis.db /legacy/copy.db
        chown -hR atlantis /new
        chown -R 65532:65532 /legacy
        sync
        mv /legacy/copy.db /legacy/atlantis.db
    healthcheck: {disable: true}
    network_mode: none
    volumes: ["${DATA_DIR:?set it to the data directory of Atlantis}:/old:ro", "a-data:/new", "legacy:/legacy"]

  n1:
    depends_on:
      copy: {condition: service_completed_successfully}
    environment:
      LOCKCLUSTER_LEGACY_BOLTDB: /legacy/atlantis.db
    volumes: ["legacy:/legacy"]

  atlantis-a:
    command: [lockcluster, agent, --adopt, --, atlantis, server]

  # b must not take a pull request before a has adopted it.
  atlantis-b:
    depends_on:
      atlantis-a: {condition: service_healthy}

volumes:
  legacy: {}
