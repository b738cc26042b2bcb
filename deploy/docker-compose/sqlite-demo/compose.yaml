# Three nodes, each with its state in its own SQLite file:
#   docker compose up -d --wait
#   curl -w ' %{http_code}' localhost:3001/cluster/leader-check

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
  networks: [orchnet]

x-environment: &environment
  # A demonstration: no tokens and no cluster secret. In production, use an env_file from `codeq credentials create --format env`.
  CODEQ_INSECURE: "true"
  CODEQ_HTTP_DIALECT: native
  PORT: "3000"
  RAFT_NODES: '"codeq1","codeq2","codeq3"'

services:
  codeq1:
    <<: *node
    container_name: codeq1
    hostname: codeq1
    environment:
      <<: *environment
      BIND: codeq1
      CODEQ_PUBLIC_URL: http://localhost:3001
    ports: ["127.0.0.1:3001:3000"]
    volumes: ["codeq1-data:/var/lib/codeq"]
  codeq2:
    <<: *node
    container_name: codeq2
    hostname: codeq2
    environment:
      <<: *environment
      BIND: codeq2
      CODEQ_PUBLIC_URL: http://localhost:3002
    ports: ["127.0.0.1:3002:3000"]
    volumes: ["codeq2-data:/var/lib/codeq"]
  codeq3:
    <<: *node
    container_name: codeq3
    hostname: codeq3
    environment:
      <<: *environment
      BIND: codeq3
      CODEQ_PUBLIC_URL: http://localhost:3003
    ports: ["127.0.0.1:3003:3000"]
    volumes: ["codeq3-data:/var/lib/codeq"]

networks:
  orchnet:

volumes:
  codeq1-data:
  codeq2-data:
  codeq3-data:
