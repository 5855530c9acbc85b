# Three lockcluster nodes on one machine, each with its own volume.
#
#   docker-compose -f deploy/compose/docker-compose.yml up -d --build
#   docker-compose -f deploy/compose/docker-compose.yml exec n1 lockcluster cluster status
#
# Without a registry to fetch a Go image from, make the image as
# prebuilt.Dockerfile says, and leave out --build.
#
# ("docker compose" does as well; this file is for Compose 1.29 and for v2,
# which says that it does not need "version".)
#
# The nodes encrypt everything, and want to know who sends requests. The first start makes their cluster key, in a
# volume of its own; whoever has it may do everything (docs/SECURITY.md). In a node's container the command line has it.
# An Atlantis needs a user, and the certificates by which it knows the nodes:
#
#   (umask 077; docker-compose -f deploy/compose/docker-compose.yml exec -T n1 lockcluster user add atlantis --role client > atlantis.token)
#   mkdir ca && docker-compose -f deploy/compose/docker-compose.yml exec -T n1 lockcluster tls ca --name locks,localhost > ca/ca.pem
#   export SSL_CERT_DIR=$PWD/ca ATLANTIS_REDIS_PASSWORD="$(cat atlantis.token)"
#
# In the network below the name "locks" has the addresses of all nodes, so that Atlantis goes on when one dies. On this
# machine it uses one node:
#   in the network below:   --locking-db-type=redis --redis-tls-enabled --redis-host=locks
#   on this machine:        --locking-db-type=redis --redis-tls-enabled --redis-host=localhost
#
# Set in the environment or in a file .env beside this one, if need be:
#   NODE_IMAGE          the image to build and run   (lockcluster:local)
#   PUBLISH_ADDR        address of published ports   (127.0.0.1)
#   N1_REDIS_PORT ...   published ports, see below
#   ELECTION_TIMEOUT    how long to do without a sign of the leader before electing another; longer if this machine is busy (500ms)

version: "3.8"

x-image: &image
  image: ${NODE_IMAGE:-lockcluster:local}
  build:
    context: ../..
    dockerfile: deploy/compose/Dockerfile

x-node: &node
  <<: *image
  depends_on:
    key: {condition: service_completed_successfully}
  restart: unless-stopped
  # Time to drain and to hand leadership over.
  stop_grace_period: 30s
  init: true
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  networks:
    lockcluster: {aliases: [locks]}
  healthcheck:
    # The node is asked about the cluster: it is healthy while it has a leader to
    # work with.
    test: ["CMD", "/usr/local/bin/lockcluster", "cluster", "status", "--timeout", "3s"]
    interval: 5s
    timeout: 4s
    start_period: 30s
    retries: 3
  logging:
    driver: json-file
    options:
      max-size: 10m
      max-file: "3"

# Every setting is also a flag of "lockcluster server". A node tells its own
# name to the others and to clients: it is the host in its entry of the list.
x-settings: &settings
  LOCKCLUSTER_INITIAL_CLUSTER: n1=n1:7000,n2=n2:7000,n3=n3:7000
  LOCKCLUSTER_RAFT_ADDR: 0.0.0.0:7000
  LOCKCLUSTER_GRPC_ADDR: 0.0.0.0:7100
  LOCKCLUSTER_HTTP_ADDR: 0.0.0.0:7200
  LOCKCLUSTER_RESP_ADDR: 0.0.0.0:6379
  LOCKCLUSTER_CLUSTER_KEY_FILE: /etc/lockcluster/cluster.key
  LOCKCLUSTER_TLS_NAMES: locks
  LOCKCLUSTER_ELECTION_TIMEOUT: ${ELECTION_TIMEOUT:-}

services:
  # Makes the cluster key, once.
  key:
    <<: *image
    command: [keygen, --if-missing, /var/lib/lockcluster/cluster.key]
    healthcheck: {disable: true}
    network_mode: none
    volumes: ["key:/var/lib/lockcluster"]

  n1:
    <<: *node
    hostname: n1
    environment:
      <<: *settings
      LOCKCLUSTER_NODE_ID: n1
    volumes: ["n1-data:/var/lib/lockcluster", "key:/etc/lockcluster:ro"]
    ports:
      - "${PUBLISH_ADDR:-127.0.0.1}:${N1_REDIS_PORT:-6379}:6379"
      - "${PUBLISH_ADDR:-127.0.0.1}:${N1_GRPC_PORT:-7101}:7100"
      - "${PUBLISH_ADDR:-127.0.0.1}:${N1_HTTP_PORT:-7201}:7200"

  n2:
    <<: *node
    hostname: n2
    environment:
      <<: *settings
      LOCKCLUSTER_NODE_ID: n2
    volumes: ["n2-data:/var/lib/lockcluster", "key:/etc/lockcluster:ro"]
    ports:
      - "${PUBLISH_ADDR:-127.0.0.1}:${N2_REDIS_PORT:-6380}:6379"
      - "${PUBLISH_ADDR:-127.0.0.1}:${N2_GRPC_PORT:-7102}:7100"
      - "${PUBLISH_ADDR:-127.0.0.1}:${N2_HTTP_PORT:-7202}:7200"

  n3:
    <<: *node
    hostname: n3
    environment:
      <<: *settings
      LOCKCLUSTER_NODE_ID: n3
    volumes: ["n3-data:/var/lib/lockcluster", "key:/etc/lockcluster:ro"]
    ports:
      - "${PUBLISH_ADDR:-127.0.0.1}:${N3_REDIS_PORT:-6381}:6379"
      - "${PUBLISH_ADDR:-127.0.0.1}:${N3_GRPC_PORT:-7103}:7100"
      - "${PUBLISH_ADDR:-127.0.0.1}:${N3_HTTP_PORT:-7203}:7200"

networks:
  lockcluster: {}

volumes:
  key: {}
  n1-data: {}
  n2-data: {}
  n3-data: {}
