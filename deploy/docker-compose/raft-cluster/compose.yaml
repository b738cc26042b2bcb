# Three nodes on one machine:   docker compose up -d --wait
# The variables are the same as in codeQ's compose file. Ports: node-a 8080, node-b 8081, node-c 8082.
# For clients of codeQ, set CODEQ_HTTP_DIALECT to codeq.
# The token is public: use it for development only. For production, delete ENV, CODEQ_TOKEN and the four *_AUTH_* variables, and
# add an env_file from `codeq credentials create --format env`.

x-node: &node
  image: ${CODEQ_IMAGE:-codeq:latest}
  build:
    context: ../../..
    dockerfile: ${CODEQ_DOCKERFILE:-deploy/Dockerfile}
  networks: [raft]
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: ${CODEQ_MEMORY:-1g}
  pids_limit: 256
  stop_grace_period: 15s

x-environment: &environment
  CODEQ_HTTP_DIALECT: native
  ENV: dev
  PORT: "8080"
  LOG_LEVEL: warn
  PERSISTENCE_PROVIDER: sqlite
  PERSISTENCE_CONFIG: '{"path":"/var/lib/codeq/pebble","numShards":${CODEQ_SHARDS:-1},"fsyncOnCommit":${CODEQ_FSYNC:-true}}'
  # As in codeQ, each queue uses all shards.
  CODEQ_SPREAD_QUEUES: ${CODEQ_SPREAD_QUEUES:-true}
  RAFT_ENABLED: "true"
  RAFT_MUX_ENABLED: "true"
  RAFT_PEERS: node-a=node-a:7000,node-b=node-b:7000,node-c=node-c:7000
  RAFT_PEER_HTTP_ADDRS: node-a=http://node-a:8080,node-b=http://node-b:8080,node-c=http://node-c:8080
  PRODUCER_AUTH_PROVIDER: static
  PRODUCER_AUTH_CONFIG: '{"token":"dev-token","subject":"dev-producer","raw":{"tenantId":"dev-tenant","role":"ADMIN","clusterRole":"admin"}}'
  WORKER_AUTH_PROVIDER: static
  WORKER_AUTH_CONFIG: '{"token":"dev-token","subject":"dev-worker","scopes":["codeq:claim","codeq:heartbeat","codeq:abandon","codeq:nack","codeq:result","codeq:subscribe"],"eventTypes":["*"],"raw":{"tenantId":"dev-tenant"}}'
  # For commands in the containers, such as `docker compose exec node-a codeq queue list`.
  CODEQ_TOKEN: dev-token

services:
  node-a:
    <<: *node
    hostname: node-a
    environment:
      <<: *environment
      RAFT_SELF_ID: node-a
      RAFT_BIND_ADDR: 0.0.0.0:7000
      RAFT_BOOTSTRAP: "true"
      CODEQ_PUBLIC_URL: http://localhost:8080
    ports: ["127.0.0.1:8080:8080"]
    volumes:
      - node-a-data:/var/lib/codeq/pebble
      - node-a-art:/var/lib/codeq/artifacts
  node-b:
    <<: *node
    hostname: node-b
    depends_on: [node-a]
    environment:
      <<: *environment
      RAFT_SELF_ID: node-b
      RAFT_BIND_ADDR: 0.0.0.0:7000
      CODEQ_PUBLIC_URL: http://localhost:8081
    ports: ["127.0.0.1:8081:8080"]
    volumes:
      - node-b-data:/var/lib/codeq/pebble
      - node-b-art:/var/lib/codeq/artifacts
  node-c:
    <<: *node
    hostname: node-c
    depends_on: [node-a]
    environment:
      <<: *environment
      RAFT_SELF_ID: node-c
      RAFT_BIND_ADDR: 0.0.0.0:7000
      CODEQ_PUBLIC_URL: http://localhost:8082
    ports: ["127.0.0.1:8082:8080"]
    volumes:
      - node-c-data:/var/lib/codeq/pebble
      - node-c-art:/var/lib/codeq/artifacts

networks:
  raft:
    name: raft

volumes:
  node-a-data:
  node-a-art:
  node-b-data:
  node-b-art:
  node-c-data:
  node-c-art:
