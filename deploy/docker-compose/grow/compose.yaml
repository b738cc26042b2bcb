# A single node that grows to a cluster of three without downtime:
#   docker compose up -d --wait
#   docker compose --profile more up -d --wait

x-node: &node
  image: ${CODEQ_IMAGE:-codeq:latest}
  build:
    context: ../../..
    dockerfile: ${CODEQ_DOCKERFILE:-deploy/Dockerfile}
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: ${CODEQ_MEMORY:-1g}
  pids_limit: 256
  stop_grace_period: 15s
  networks: [grow]

x-environment: &environment
  # A demonstration: no tokens and no cluster secret. In production, use an env_file from `codeq credentials create --format env`.
  CODEQ_INSECURE: "true"
  CODEQ_HTTP_DIALECT: native
  CODEQ_RAFT_ADDR: :7000

services:
  node-a:
    <<: *node
    hostname: node-a
    environment:
      <<: *environment
      CODEQ_BOOTSTRAP: "true"
      CODEQ_PUBLIC_URL: http://localhost:8380
    ports: ["127.0.0.1:8380:8080"]
    volumes: ["node-a-data:/var/lib/codeq"]
  node-b:
    <<: *node
    profiles: [more]
    hostname: node-b
    environment:
      <<: *environment
      CODEQ_JOIN: node-a
      CODEQ_PUBLIC_URL: http://localhost:8381
    ports: ["127.0.0.1:8381:8080"]
    volumes: ["node-b-data:/var/lib/codeq"]
  node-c:
    <<: *node
    profiles: [more]
    hostname: node-c
    environment:
      <<: *environment
      CODEQ_JOIN: node-a
      CODEQ_PUBLIC_URL: http://localhost:8382
    ports: ["127.0.0.1:8382:8080"]
    volumes: ["node-c-data:/var/lib/codeq"]

networks:
  grow:

volumes:
  node-a-data:
  node-b-data:
  node-c-data:
