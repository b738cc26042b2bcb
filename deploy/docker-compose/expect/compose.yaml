# Three nodes with the same settings. They form a cluster when all three have found each other.
#   docker compose up -d --wait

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
  networks:
    peers:
      # This name resolves to all three nodes.
      aliases: [codeq]

x-environment: &environment
  # A demonstration: no tokens and no cluster secret. In production, use an env_file from `codeq credentials create --format env`.
  CODEQ_INSECURE: "true"
  CODEQ_HTTP_DIALECT: native
  CODEQ_BOOTSTRAP_EXPECT: "3"
  CODEQ_JOIN: codeq

services:
  node-a:
    <<: *node
    hostname: node-a
    environment:
      <<: *environment
      CODEQ_PUBLIC_URL: http://localhost:8280
    ports: ["127.0.0.1:8280:8080"]
    volumes: ["node-a-data:/var/lib/codeq"]
  node-b:
    <<: *node
    hostname: node-b
    environment:
      <<: *environment
      CODEQ_PUBLIC_URL: http://localhost:8281
    ports: ["127.0.0.1:8281:8080"]
    volumes: ["node-b-data:/var/lib/codeq"]
  node-c:
    <<: *node
    hostname: node-c
    environment:
      <<: *environment
      CODEQ_PUBLIC_URL: http://localhost:8282
    ports: ["127.0.0.1:8282:8080"]
    volumes: ["node-c-data:/var/lib/codeq"]

networks:
  peers:

volumes:
  node-a-data:
  node-b-data:
  node-c-data:
