# Two Atlantis replicas under agents, behind one port. It extends docker-compose.yml; docs/COMPOSE.md has the commands.
# Atlantis's settings are ATLANTIS_* variables in a file atlantis.env beside this one.
#
# Set in the environment or in .env, if need be:
#   ATLANTIS_IMAGE   needs sh, curl and a user "atlantis"   (ghcr.io/runatlantis/atlantis:v0.47.1)
#                    Tested version. Upstream lists security fixes in v0.49 and v0.50: see docs/ATLANTIS-VERSIONS.md.
#   PROXY_IMAGE      HAProxy                                (haproxy:2.6-alpine)
#   PROXY_PORT       the published port                     (4141)
#   DATA_DIR         Atlantis's data directory              (/home/atlantis/.atlantis)

version: "3.8"

x-image: &image
  build:
    context: .
    dockerfile: replica.Dockerfile
    args: [NODE_IMAGE, ATLANTIS_IMAGE]

x-logging: &logging
  driver: json-file
  options:
    max-size: 10m
    max-file: "3"

# A replica publishes no port: Atlantis's own must stay unreachable.
x-replica: &replica
  <<: *image
  command: [lockcluster, agent, --, atlantis, server]
  env_file: [atlantis.env]
  environment:
    ATLANTIS_DATA_DIR: ${DATA_DIR:-/home/atlantis/.atlantis}
    LOCKCLUSTER_ENDPOINTS: n1:7100,n2:7100,n3:7100
    LOCKCLUSTER_TOKEN_FILE: /etc/agent/token
    LOCKCLUSTER_CA_FILE: /etc/agent/ca.pem
  depends_on:
    setup: {condition: service_completed_successfully}
  restart: unless-stopped
  # Longer than the agent's --stop-timeout, so that a running apply finishes.
  stop_grace_period: 65m
  networks: [lockcluster]
  healthcheck:
    test: [CMD, curl, -fsS, "http://127.0.0.1:4141/readyz"]
    interval: 5s
    timeout: 4s
    start_period: 60s
    retries: 3
  logging: *logging

services:
  # Creates the agents' token, once. The replicas run code from pull requests, so they never see the cluster key.
  setup:
    <<: *image
    user: root
    entrypoint: [sh, -ec]
    command:
      - |
        [ -s /etc/agent/token ] || lockcluster user add agents --role client --out /etc/agent/token
        lockcluster tls ca > /etc/agent/ca.pem
        chown atlantis /etc/agent/token /data/a /data/b
    environment:
      LOCKCLUSTER_ENDPOINTS: n1:7100,n2:7100,n3:7100
      LOCKCLUSTER_CLUSTER_KEY_FILE: /etc/lockcluster/cluster.key
    depends_on:
      n1: {condition: service_healthy}
    healthcheck: {disable: true}
    networks: [lockcluster]
    volumes: ["key:/etc/lockcluster:ro", "agent:/etc/agent", "a-data:/data/a", "b-data:/data/b"]

  atlantis-a:
    <<: *replica
    hostname: a
    volumes: ["a-data:${DATA_DIR:-/home/atlantis/.atlantis}", "agent:/etc/agent:ro"]

  atlantis-b:
    <<: *replica
    hostname: b
    volumes: ["b-data:${DATA_DIR:-/home/atlantis/.atlantis}", "agent:/etc/agent:ro"]

  proxy:
    image: ${PROXY_IMAGE:-haproxy:2.6-alpine}
    command: [haproxy, -f, /etc/haproxy.cfg]
    restart: unless-stopped
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    networks: [lockcluster]
    volumes: ["./haproxy.cfg:/etc/haproxy.cfg:ro"]
    ports: ["${PUBLISH_ADDR:-127.0.0.1}:${PROXY_PORT:-4141}:4141"]
    logging: *logging

volumes:
  agent: {}
  a-data: {}
  b-data: {}
