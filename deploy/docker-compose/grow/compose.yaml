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

services:
  node-a:
    <<: *node
    hostname: node-a
    environment:
      CODEQ_HTTP_DIALECT: native
      CODEQ_BOOTSTRAP: "true"
      CODEQ_RAFT_ADDR: :7000
      CODEQ_PUBLIC_URL: http://localhost:8380
    ports: ["8380:8080"]
    volumes: ["node-a-data:/var/lib/codeq"]
  node-b:
    <<: *node
    profiles: [more]
    hostname: node-b
    environment:
      CODEQ_HTTP_DIALECT: native
      CODEQ_JOIN: node-a
      CODEQ_RAFT_ADDR: :7000
      CODEQ_PUBLIC_URL: http://localhost:8381
    ports: ["8381:8080"]
    volumes: ["node-b-data:/var/lib/codeq"]
  node-c:
    <<: *node
    profiles: [more]
    hostname: node-c
    environment:
      CODEQ_HTTP_DIALECT: native
      CODEQ_JOIN: node-a
      CODEQ_RAFT_ADDR: :7000
      CODEQ_PUBLIC_URL: http://localhost:8382
    ports: ["8382:8080"]
    volumes: ["node-c-data:/var/lib/codeq"]

networks:
  grow:

volumes:
  node-a-data:
  node-b-data:
  node-c-data:
